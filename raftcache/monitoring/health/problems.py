"""Says what the state of a cluster means for its users. Screens show this before the verdict."""

from collections.abc import Iterator

from ...alarms import DISK_FULL, DISK_IS_FULL, Alarm, memory_problem_of
from ...status import RECENT_MINUTES, Status
from .model import Verdict


def problems_of(verdict: Verdict, leader: Status) -> Iterator[str]:
    """Yield what fails for users. Only the leader's alarms count, because it admits the writes."""
    if verdict in {"no quorum", "down"}:
        yield "requests are not served"
    alarms = {Alarm.of(alarm): alarm for alarm in leader.alarms}
    if Alarm.SOLE_VOTER in alarms:
        yield "reads and writes wait for a second node"
    if DISK_FULL in leader.alarms:
        yield f"writes are refused: {DISK_IS_FULL}"
    if Alarm.OVER_QUOTA in alarms:
        yield f"writes are refused: {memory_problem_of(alarms[Alarm.OVER_QUOTA])}"
        alarms.pop(Alarm.JOBS_ALMOST_FULL, None)
    for kind in (Alarm.WORKERS_WAIT, Alarm.JOBS_ALMOST_FULL):
        if problem := memory_problem_of(alarms.get(kind, "")):
            yield problem


def evictions_of(leader: Status) -> str:
    """Return the recent evictions in words; empty if there were no evictions."""
    if not (count := leader.recent_evictions):
        return ""
    keys = "1 key" if count == 1 else f"{count:,} keys"
    return f"{keys} evicted in the last {RECENT_MINUTES} min"
