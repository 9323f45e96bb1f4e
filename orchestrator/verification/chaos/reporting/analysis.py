"""Judges a run, and compares it with the expectations of its scenario.

The verdict is from the checked history, the states of the nodes, and the recovery. ``violated``
needs a proof. A check that could not be completed makes the verdict ``unknown``, and so
does a run in which no fault could be injected.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from raftcache.client import Client, RequestError
from raftcache.common.text.names import join_names

from ....display import counted
from ....progress import polling
from ...checker.check import Judgement as Verified
from ...checker.history import ANSWERS, Operation
from ...checker.linearizability import Verdict
from ...checker.summary import Summary
from ...report.report import Expectation
from ..injection.record import Fault
from ..jobs.job_load import JobVerdict
from ..jobs.queue_load import QueueVerdict
from ..load.near_load import NearVerdict
from ..scenario import ACTIONS, ADMIN_ACTIONS, FAULTS, Limits, ScheduledStep
from .descriptions import name_step

STATES_SECONDS_MAX = 5.0
_POLL_SECONDS = 0.05


class States(msgspec.Struct, frozen=True):
    """Whether all nodes have the same state; None if they could not be compared."""

    equal: bool | None
    note: str


class Coverage(msgspec.Struct, frozen=True):
    """How much of its scenario a run has carried out."""

    steps: int = 0
    """The number of steps whose time has come."""
    skipped: int = 0
    doubt: str = ""
    """Why the run has tested nothing; empty if it has, or if the scenario has no steps."""
    injected: int = 0
    """The number of faults and of changes of the members or the leader."""
    failures: tuple[str, ...] = ()
    """The steps that have ended their sequences early, each with its reason."""

    @property
    def failure_sentence(self) -> str:
        """The failed steps in words; empty if there are none."""
        return f"FAILED: {'; '.join(self.failures)}." if self.failures else ""

    @property
    def sentence(self) -> str:
        """The skipped steps in words; empty if there are none."""
        verb = "was" if self.skipped == 1 else "were"
        skipped = f"{self.skipped:,} of {counted(self.steps, 'step')} {verb} skipped."
        return skipped if self.skipped else ""


def coverage_of(planned: Sequence[ScheduledStep], faults: Sequence[Fault], run: str) -> Coverage:
    """Compare the executed steps with the plan. ``run`` names what may have ended too early.

    A run needs one of its faults. If the scenario has none, it needs one of its changes of the
    members or the leader, or else any step but `heal`, which is executed even without a fault.
    """
    doubt = ""
    for actions in (FAULTS, ADMIN_ACTIONS, set(ACTIONS) - {"heal", "sleep"}):
        first = next((due for due in planned if due.step.action in actions), None)
        if first is None:
            continue
        tried = [fault for fault in faults if fault.action in actions]
        if all(fault.skipped for fault in tried):
            what = "step" if first is planned[0] else "fault"
            early = f"{run} ended before the first {what}, at {first.at_ms / 1_000:g} s"
            doubt = f"no fault was injected: {'all were skipped' if tried else early}"
        elif all(fault.skipped or fault.is_redundant for fault in tried):
            doubt = "no fault was injected: all were skipped or changed nothing"
        break
    skipped = sum(bool(fault.skipped) for fault in faults)
    failures = tuple(f"{name_step(fault)}: {fault.failure}" for fault in faults if fault.failure)
    doubt = "" if failures else doubt  # A failure explains why no fault has followed.
    return Coverage(len(faults), skipped, doubt, count_injected(faults), failures)


def count_injected(faults: Iterable[Fault]) -> int:
    """Return how many steps have injected a fault, or changed the members or the leader."""
    executed = [fault for fault in faults if not (fault.skipped or fault.is_redundant)]
    return sum(fault.action in {*FAULTS, *ADMIN_ACTIONS} for fault in executed)


class Judgement(msgspec.Struct, frozen=True, kw_only=True):
    """The verdict and its reasons."""

    verdict: str
    """``ok``, ``violated`` or ``unknown``. A failed step counts as ``violated``."""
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
    stream_entries: int = 0
    coverage: Coverage = Coverage()
    unrecorded_s: float = 0.0
    """How long the load ran without being recorded, because a step waited."""

    @property
    def sentence(self) -> str:
        """The verdict in words, with what it does not cover."""
        parts = [self._findings(), self.coverage.sentence]
        if self.unrecorded_s:
            waits = f"{self.unrecorded_s:,.1f} s of waits"
            parts.insert(1, f"This excludes {waits}, in which the load was not recorded.")
        return " ".join(filter(None, [self.coverage.failure_sentence, *parts]))

    def excluding(self, pauses_ms: Iterable[tuple[float, float]]) -> "Judgement":
        """Return the judgement of a load that was not recorded in these periods."""
        seconds = sum(end - start for start, end in pauses_ms) / 1_000
        return msgspec.structs.replace(self, unrecorded_s=round(seconds, 3))

    def with_doubts(self, doubts: Sequence[str]) -> "Judgement":
        """Return the judgement after further checks could not be completed."""
        verdict = "unknown" if doubts and self.verdict == "ok" else self.verdict
        return msgspec.structs.replace(self, verdict=verdict, doubts=[*doubts, *self.doubts])

    def _findings(self) -> str:
        if self.violations:
            return f"VIOLATED: {'; '.join(self.violations)}."
        if self.doubts:
            return f"UNKNOWN: {'; '.join(self.doubts)}. No violation was found."
        if not self.operations:
            outcome = "The scenario itself injected no fault."
            if self.coverage.injected:
                outcome = "The cluster has recovered."
            return f"{outcome} There was no load, so no write was checked."
        near = (
            f" All {self.near_reads:,} reads of near caches, {self.near_hits:,} of them from"
            " memory, kept their guarantees."
        )
        jobs = (
            f" No job was lost: {self.jobs_done:,} wrote their result exactly once, and"
            f" {self.jobs_set_aside:,} were marked as failed after real attempts."
        )
        redis_jobs = (
            f" All {self.elements:,} elements were delivered, and subscribers got"
            f" {self.messages:,} messages once and in order. Each of"
            f" {self.large_transactions:,} large transactions was applied once or not at all."
            f" A consumer group processed {self.stream_entries:,} entries, got no new entry twice,"
            " and lost no pending entry and no acknowledgement."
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
    coverage: Coverage | None = None,
    has_load: bool = True,
) -> Judgement:
    """Judge a run by its checked history, the states of its nodes, and its recovery."""
    checked = verified.check
    writes = verified.summary.writes
    near = near or NearVerdict()
    jobs = jobs or QueueVerdict()
    redis_jobs = redis_jobs or JobVerdict()
    coverage = coverage or Coverage()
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
    if coverage.doubt:
        doubts.append(coverage.doubt)
    if len(checked.faults) > invalid:
        undecided = len(checked.faults) - invalid
        doubts.append(f"the check of {undecided} keys took too long and was given up")
    if writes.unread:
        doubts.append(f"{writes.unread} keys could not be read at the end")
    if states.equal is None and not heal_failure:
        doubts.append(f"the nodes' states could not be compared: {states.note}")
    if has_load and not writes.acknowledged:
        doubts.append("no write was acknowledged, so none could be lost")
    return Judgement(
        verdict="violated" if violations or coverage.failures else "unknown" if doubts else "ok",
        violations=violations,
        doubts=doubts,
        linearizable=(checked.verdict if has_load else Verdict.UNKNOWN).value,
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
        stream_entries=redis_jobs.stream_entries,
        coverage=coverage,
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


def compare_states(endpoints: Mapping[str, str], key_file: str = "") -> States:
    """Compare the digests of all nodes' states at the same index."""
    with Client(list(endpoints.values()), key=key_file) as client:
        for _ in polling(STATES_SECONDS_MAX, _POLL_SECONDS):
            digests = {node: _digest(client, place) for node, place in endpoints.items()}
            indexes = {digest[0] for digest in digests.values() if digest is not None}
            if len(indexes) > 1:  # Other clients may never stop writing.
                at = max(indexes)
                digests = {node: _digest(client, place, at) for node, place in endpoints.items()}
            known = [digest for digest in digests.values() if digest is not None]
            if len(known) == len(digests) and len(set(known)) == 1:
                return States(True, f"the same on {join_names(digests)}, at index {known[0][0]:,}")
    shown = ", ".join(
        f"{node} {'does not answer' if digest is None else f'{digest[1]} at {digest[0]}'}"
        for node, digest in digests.items()
    )
    at_one_index = len(known) == len(digests) and len({digest[0] for digest in known}) == 1
    return States(False if at_one_index else None, shown)


def _digest(client: Client, endpoint: str, at: int | None = None) -> tuple[int, str] | None:
    try:
        reply = client.hash(endpoint, at=at, timeout=0.5)
    except RequestError:
        return None
    return int(reply["at"]), str(reply["digest"])


def compare(
    limits: Limits,
    elections: int,
    unavailable_ms: float | None = None,
    failed_requests: int | None = None,
    skipped_steps: int | None = None,
) -> list[Expectation]:
    """Return an expectation for each limit whose figure was measured."""
    figures = (
        ("the longest unavailability", limits.max_unavailable_ms, unavailable_ms, " ms"),
        ("the number of elections", limits.max_elections, elections, ""),
        ("the number of failed requests", limits.max_failed_requests, failed_requests, ""),
        ("the number of skipped steps", limits.max_skipped_steps, skipped_steps, ""),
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
        and operation.error not in ANSWERS
        and operation.op != "session_close"
        for operation in operations
    )


def describe_expectation(expectation: Expectation) -> str:
    """Return an expectation as a sentence."""
    word = "Met" if expectation.met else "MISSED"
    measured = f"{expectation.name} was {expectation.measured}"
    return f"{word}: {measured}, and the limit is {expectation.limit}."


def quote_output(expectation: Expectation) -> list[str]:
    """Return the last lines of a failed command, as they are shown below its expectation."""
    return [f"  | {line}".rstrip() for line in expectation.output.splitlines()]
