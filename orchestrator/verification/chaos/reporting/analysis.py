"""Judges a run, and finds the times in which no write was acknowledged, with their causes.

The verdict is from the checked history, the states of the nodes, and the recovery. ``violated``
needs a proof. A check that could not be completed makes the verdict ``unknown``.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

import msgspec

from raftcache.client import Client, RequestError
from raftcache.common.names import join_names
from raftcache.monitoring.narration.elections import Election

from ....display import counted, shorten
from ....progress import polling
from ...checker.check import Judgement as Verified
from ...checker.history import UNCHANGING, Operation
from ...checker.linearizability import Verdict
from ...checker.summary import Summary
from ...report.report import Expectation
from ..injection.faults import Fault
from ..jobs.job_load import JobVerdict
from ..jobs.queue_load import QueueVerdict
from ..load.near_load import NearVerdict
from ..scenario import LINK_FAULTS, Limits

WINDOW_MS_MIN = 100.0
"""Shorter gaps between acknowledged writes are not reported."""
UNEXPLAINED_MS_MIN = 250.0
"""Gaps without a fault near them must be this long: a busy host causes shorter ones, too."""
GAPS_PER_WINDOW = 10
"""Gaps are only reported if they are this many times longer than the median gap."""
_CAUSE_BEFORE_MS = 1_000.0
"""A fault this long before the last acknowledgement may still be the cause of a gap."""
LATER_FAULTS_NAMED = 8
_ANSWERS = frozenset({"conflict", "fenced", "aborted", "wrong_type"})
"""Errors that are the answer to a condition, and no failure of the request."""


class Window(msgspec.Struct, frozen=True, kw_only=True):
    """A time in which no write was acknowledged. Times count from the start of the load."""

    begin_s: float
    end_s: float | None
    """None: until the end of the load."""
    ms: float
    cause: str
    """The fault that began it and the faults that followed, in words; empty if there is none."""
    fault: int | None
    """The number of the first fault."""
    elected_ms: float | None
    """From the first fault to the next leader, if there was an election in between."""
    last_election_s: float | None = None
    """When the last election of this time was won."""


def longest_gap_ms(operations: Iterable[Operation], began_ms: float, ended_ms: float) -> float:
    """Return the longest time without an acknowledged write."""
    return round(max(end - start for start, end in gaps_ms(operations, began_ms, ended_ms)), 1)


def gaps_ms(
    operations: Iterable[Operation], began_ms: float, ended_ms: float
) -> list[tuple[float, float]]:
    """Return the times between acknowledged writes."""
    times = sorted(
        (operation.return_ns or 0) / 1e6
        for operation in operations
        if operation.outcome == "ok" and operation.op not in UNCHANGING
    )
    within = [at_ms for at_ms in times if began_ms < at_ms < ended_ms]
    return list(pairwise([began_ms, *within, ended_ms]))


def find_windows(
    operations: Iterable[Operation],
    faults: Sequence[Fault],
    elections: Sequence[Election],
    *,
    began_ms: float,
    ended_ms: float,
) -> list[Window]:
    """Return the times without an acknowledged write, each with the fault that caused it.

    ``began_ms`` and ``ended_ms`` are the start and the end of the load (CLOCK_MONOTONIC).
    """
    gaps = gaps_ms(operations, began_ms, ended_ms)
    lengths = sorted(end - start for start, end in gaps)
    usual_ms = lengths[len(lengths) // 2] if len(lengths) > GAPS_PER_WINDOW else 0.0
    least_ms = max(WINDOW_MS_MIN, usual_ms * GAPS_PER_WINDOW)
    windows = []
    for before, after in gaps:
        if after - before < least_ms:
            continue
        fault, moment_ms, cause, explained = _cause(faults, before, after)
        if not explained and after - before < UNEXPLAINED_MS_MIN:
            continue
        since_ms = max(before, moment_ms)
        won = [
            election.won_ms
            for election in elections
            if since_ms <= election.won_ms <= after + WINDOW_MS_MIN
        ]
        windows.append(
            Window(
                begin_s=round((before - began_ms) / 1_000, 3),
                end_s=None if after == gaps[-1][1] else round((after - began_ms) / 1_000, 3),
                ms=round(after - before, 1),
                cause=cause + _later_faults(faults, fault, before, after),
                fault=None if fault is None else fault.number,
                elected_ms=round(min(won) - moment_ms, 1) if fault is not None and won else None,
                last_election_s=round((max(won) - began_ms) / 1_000, 3) if won else None,
            )
        )
    return windows


def _cause(
    faults: Sequence[Fault], begin_ms: float, end_ms: float
) -> tuple[Fault | None, float, str, bool]:
    """Return the fault of a gap, its time, its description, and whether it began or ended then.

    That is the fault injected nearest to the start of the gap, else the fault undone nearest to it,
    else a fault that disturbed the links or changed the members, else the first fault in the gap.
    """
    injected = [fault for fault in faults if not fault.skipped]
    starts = [(fault.at_ms, fault, describe(fault)) for fault in injected]
    early_starts = [start for start in starts if start[0] <= begin_ms + _CAUSE_BEFORE_MS]
    undos = [
        (fault.undone_ms, fault, f"{_relation(fault.undone_ms, begin_ms)}: {describe(fault)}")
        for fault in injected
        if fault.undone_ms is not None and fault.at_ms < begin_ms
    ]
    lasting = [
        (begin_ms, fault, f"during: {describe(fault)}")
        for fault in injected
        if (fault.action in LINK_FAULTS or fault.done_ms)
        and fault.at_ms < begin_ms < (fault.undone_ms or fault.done_ms or float("inf"))
    ]
    for moments in (early_starts, undos, lasting, starts):
        near = [
            (abs(at_ms - begin_ms), fault.number, at_ms, fault, words)
            for at_ms, fault, words in moments
            if begin_ms - _CAUSE_BEFORE_MS <= at_ms <= end_ms
        ]
        if near:
            _, _, at_ms, fault, words = min(near, key=lambda item: item[:2])
            return fault, at_ms, words, moments is not lasting
    return None, begin_ms, "", False


def _relation(undone_ms: float, begin_ms: float) -> str:
    """Say whether a gap began during a fault. Its last write may precede it by a moment."""
    return "during" if undone_ms > begin_ms + WINDOW_MS_MIN else "after the end of"


def _later_faults(
    faults: Sequence[Fault], first: Fault | None, begin_ms: float, end_ms: float
) -> str:
    """Name the other faults that were injected during a gap, which may have prolonged it."""
    later = [
        describe(fault)
        for fault in faults
        if fault is not first and not fault.skipped and begin_ms <= fault.at_ms < end_ms
    ]
    if len(later) > LATER_FAULTS_NAMED:
        later[LATER_FAULTS_NAMED:] = [counted(len(later) - LATER_FAULTS_NAMED, "more fault")]
    return "".join(f"; then {words}" for words in later)


def describe(fault: Fault) -> str:
    """Return a fault in words: the action, the nodes, and which of them was the leader."""
    if fault.skipped:
        return f"{fault.action} {fault.selector}: skipped, {fault.skipped}"
    if fault.action == "run":
        return f"run {shorten(fault.selector)}"
    targets = ", ".join(fault.targets) or "no node"
    if fault.action == "transfer":
        return f"transfer from {fault.leader} to {targets}"
    role = ""
    if fault.leader in fault.targets:
        leader = "the leader" if len(fault.targets) == 1 else f"{fault.leader} was the leader"
        role = f" ({leader} of term {fault.term})"
    if fault.action == "link":
        return f"link {fault.words}"
    return f"{fault.action} {fault.words or targets}{role}"


def describe_end(fault: Fault) -> str:
    """Return the end of a fault in words."""
    if fault.action == "isolate":
        return f"healed: the links of {', '.join(fault.targets)}"
    if fault.action in LINK_FAULTS:
        return f"healed: {fault.words.partition(':')[0]}"
    has_single_target = len(fault.targets) == 1
    if fault.action == "pause":
        return f"{join_names(fault.targets)} {'continues' if has_single_target else 'continue'}"
    return f"{join_names(fault.targets)} {'is' if has_single_target else 'are'} started again"


STATES_SECONDS_MAX = 5.0
_POLL_SECONDS = 0.05


class States(msgspec.Struct, frozen=True):
    """Whether all nodes have the same state; None if they could not be compared."""

    equal: bool | None
    note: str


class Judgement(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict and its reasons."""

    verdict: str
    """``ok``, ``violated`` or ``unknown``."""
    violations: list[str]
    doubts: list[str]
    """Checks that could not be completed."""
    linearizable: str
    """``valid``, ``invalid`` or ``unknown``."""
    operations: int
    keys: int
    states: States
    near_reads: int = 0
    """The number of reads through near caches."""
    near_hits: int = 0
    """How many of them were answered from memory."""
    jobs_done: int = 0
    jobs_set_aside: int = 0
    elements: int = 0
    """How many elements of ``load.redis_jobs`` were delivered, like ``messages``."""
    messages: int = 0
    large_transactions: int = 0

    @property
    def sentence(self) -> str:
        """The verdict in words."""
        if self.violations:
            return f"VIOLATED: {'; '.join(self.violations)}."
        if self.doubts:
            return f"UNKNOWN: {'; '.join(self.doubts)}. No violation was found."
        near = (
            f" All {self.near_reads:,} reads of near caches, {self.near_hits:,} of them from"
            " memory, kept their guarantees."
        )
        jobs = (
            f" No job was lost: {self.jobs_done:,} wrote their result exactly once, and"
            f" {self.jobs_set_aside:,} were set aside after real attempts."
        )
        redis_jobs = (
            f" All {self.elements:,} elements were delivered, and subscribers got"
            f" {self.messages:,} messages once and in order. Each of"
            f" {self.large_transactions:,} large transactions was applied once or not at all."
        )
        return (
            "No acknowledged write was lost, none was applied twice, and all "
            f"{self.operations:,} operations are linearizable.{near if self.near_reads else ''}"
            f"{jobs if self.jobs_done else ''}{redis_jobs if self.elements else ''}"
        )


def judge(
    verified: Verified,
    states: States,
    *,
    heal_failure: str = "",
    near: NearVerdict | None = None,
    jobs: QueueVerdict | None = None,
    redis_jobs: JobVerdict | None = None,
) -> Judgement:
    """Judge a run by its checked history, the states of its nodes, and its recovery."""
    checked = verified.check
    writes = verified.summary.writes
    near = near or NearVerdict()
    jobs = jobs or QueueVerdict()
    redis_jobs = redis_jobs or JobVerdict()
    invalid = sum(fault.verdict is Verdict.INVALID for fault in checked.faults)
    violations = [
        *_wrong_counts(verified.summary),
        *([heal_failure] if heal_failure else []),
        *([f"the nodes' states differ: {states.note}"] if states.equal is False else []),
        *(f"not linearizable: {violation.sentence}" for violation in verified.violations),
        *near.violations,
        *jobs.violations,
        *redis_jobs.violations,
    ]
    if invalid > len(verified.violations):
        more = invalid - len(verified.violations)
        violations.append(f"{more} more keys are not linearizable")
    doubts = [*near.doubts, *jobs.doubts, *redis_jobs.doubts]
    if len(checked.faults) > invalid:
        undecided = len(checked.faults) - invalid
        doubts.append(f"the check of {undecided} keys took too long and was given up")
    if writes.unread:
        doubts.append(f"{writes.unread} keys could not be read at the end")
    if states.equal is None and not heal_failure:
        doubts.append(f"the nodes' states could not be compared: {states.note}")
    if not writes.acknowledged:
        doubts.append("no write was acknowledged, so none could be lost")
    return Judgement(
        verdict="violated" if violations else "unknown" if doubts else "ok",
        violations=violations,
        doubts=doubts,
        linearizable=checked.verdict.value,
        operations=checked.operations,
        keys=checked.keys,
        states=states,
        near_reads=near.reads,
        near_hits=near.hits,
        jobs_done=jobs.done,
        jobs_set_aside=jobs.set_aside,
        elements=redis_jobs.elements,
        messages=redis_jobs.messages,
        large_transactions=redis_jobs.transactions,
    )


def _wrong_counts(summary: Summary) -> list[str]:
    found = []
    writes = summary.writes
    keys = [str(key) for key in summary.lost_keys]
    if writes.lost:
        shown = f"{', '.join(keys[:3])}{' and more' if len(keys) > 3 else ''}"
        plural = "writes were" if writes.lost > 1 else "write was"
        found.append(f"{writes.lost:,} acknowledged {plural} lost ({shown})")
    if writes.twice:
        plural = "writes were" if writes.twice > 1 else "write was"
        found.append(f"{writes.twice:,} {plural} applied twice")
    return found


def compare_states(endpoints: Mapping[str, str]) -> States:
    """Compare the digests of all nodes' states, once they are at the same index."""
    with Client(list(endpoints.values()), key="") as client:
        for _ in polling(STATES_SECONDS_MAX, _POLL_SECONDS):
            digests = {node: _digest(client, place) for node, place in endpoints.items()}
            known = [digest for digest in digests.values() if digest is not None]
            if len(known) == len(digests) and len(set(known)) == 1:
                return States(True, f"the same on {join_names(digests)}, at index {known[0][0]:,}")
    shown = ", ".join(
        f"{node} {'does not answer' if digest is None else f'{digest[1]} at {digest[0]}'}"
        for node, digest in digests.items()
    )
    at_one_index = len(known) == len(digests) and len({digest[0] for digest in known}) == 1
    return States(False if at_one_index else None, shown)


def _digest(client: Client, endpoint: str) -> tuple[int, str] | None:
    try:
        reply = client.hash(endpoint, timeout=0.5)
    except RequestError:
        return None
    return int(reply["at"]), str(reply["digest"])


def compare(
    limits: Limits,
    elections: int,
    unavailable_ms: float | None = None,
    failed_requests: int | None = None,
) -> list[Expectation]:
    """Return an expectation for each limit whose figure was measured."""
    figures = (
        ("the longest unavailability", limits.max_unavailable_ms, unavailable_ms, " ms"),
        ("the number of elections", limits.max_elections, elections, ""),
        ("the number of failed requests", limits.max_failed_requests, failed_requests, ""),
    )
    return [
        Expectation(name, f"{limit:,}{unit}", f"{round(value):,}{unit}", round(value) <= limit)
        for name, limit, value, unit in figures
        if limit is not None and value is not None
    ]


def count_failed(operations: Iterable[Operation]) -> int:
    """Count the requests that were refused or got no answer. Closing a session awaits none."""
    return sum(
        operation.outcome != "ok"
        and operation.error not in _ANSWERS
        and operation.op != "session_close"
        for operation in operations
    )


def describe_expectation(expectation: Expectation) -> str:
    """Return an expectation as a sentence."""
    word = "Met" if expectation.met else "MISSED"
    measured = f"{expectation.name} was {expectation.measured}"
    return f"{word}: {measured}, and the limit is {expectation.limit}."
