"""The model of ``claim_job``: what it does to the keys of a job, and which job it must choose.

A claim is rewritten as a transaction on the data, the state and the claim of its job. Possible side
effects on other jobs are modelled as operations with an unknown outcome. The queue may set jobs
aside, end their delays, and remove the claim and the error of a job whose data was deleted.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from .history import Arguments, Compare, Operation, Part, Result, Text, executed, text
from .model import bytes_of
from .projection import is_within
from .revisions import Breach, breach, returned

_DATA: Final = b"data/%019d~pinned"
_STATE: Final = b"state/jobs/%019d~pinned"
_CLAIM: Final = b"state/claims/%019d"
_ERROR: Final = b"errors/%019d~pinned"
_JOB_KEY: Final = re.compile(rb"(.*/)(?:data|state/jobs|state/claims)/([0-9]{19})(?:~pinned)?")
_DIGITS: Final = 6
"""A state has this many digits of attempts, and then the end of a delay as white space."""
_DUE: Final = "\t".rjust(22)
"""The end of a delay that has passed."""
_NEW_STATES: Final = frozenset({"000000", "000000".ljust(_DIGITS + len(_DUE)), "000000" + _DUE})
"""The states of a job without attempts and without a delay."""


@dataclass(slots=True)
class _Job:
    """The keys of a job, and the operations other than claims that may have changed them."""

    queue: bytes
    id: int
    writes: list[Operation] = field(default_factory=list)

    def key(self, form: bytes) -> Text:
        return text(self.queue + form % self.id)

    def sets(self, form: bytes) -> list[Operation]:
        return [write for write in self.writes if (write.op, write.key) == ("set", self.key(form))]


class _Queue:
    """A work queue's jobs by ID, and the claims that succeeded or have an unknown outcome."""

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.claims: list[Operation] = []
        self.jobs: dict[int, _Job] = {}

    def job(self, job_id: int) -> _Job:
        return self.jobs.setdefault(job_id, _Job(self.prefix, job_id))


def rewrite_claims(operations: Sequence[Operation]) -> Iterator[Operation]:
    """Translate each ``claim_job`` in a history into equivalent operations on keys."""
    for queue in _queues(operations):
        for claim in queue.claims:
            if claim.outcome == "unknown":
                for job in queue.jobs.values():
                    yield from _possible_claim(claim, job)
            elif claim.result.job is not None:
                yield _answered_claim(claim, queue.job(claim.result.job))
        first = min(queue.claims, key=lambda claim: claim.call_ns)
        for job in queue.jobs.values():
            yield from _side_effects(first, job)


def check_claims(operations: Sequence[Operation]) -> Iterator[Breach]:
    """Yield the claims that exceed their attempts, or skip a job that was certainly free."""
    for queue in _queues(operations):
        answered = [claim for claim in queue.claims if claim.outcome == "ok"]
        takers: dict[int | None, list[Operation]] = defaultdict(list)
        for claim in answered:
            takers[claim.result.job].append(claim)
            if (claim.result.attempt or 0) > (claim.args.max_attempts or 0):
                sentence = f"job {claim.result.job} was claimed after its last attempt"
                yield breach(sentence, claim, key=text(queue.prefix))
        unknown = [claim for claim in queue.claims if claim.outcome == "unknown"]
        for job in queue.jobs.values():
            yield from _passed(job, answered, [*unknown, *takers[job.id]])


def _queues(operations: Sequence[Operation]) -> list[_Queue]:
    queues: dict[bytes, _Queue] = {}
    for claim in operations:
        if claim.op == "claim_job" and claim.outcome != "failed":
            prefix = bytes_of(claim.args.prefix)
            queues.setdefault(prefix, _Queue(prefix)).claims.append(claim)
    if not queues:
        return []
    writes = [part for whole in operations for part in executed(whole) if part.mutates]
    for write in writes:
        for key in (write.key, write.args.target):
            if (match := _JOB_KEY.fullmatch(bytes_of(key))) and match[1] in queues:
                queues[match[1]].job(int(match[2])).writes.append(write)
    ranges = [write for write in writes if write.op == "delete_range"]
    for job in (job for queue in queues.values() for job in queue.jobs.values()):
        keys = [job.key(form) for form in (_DATA, _STATE)]
        job.writes += [
            replace(span, op="delete", key=key)
            for span in ranges
            for key in keys
            if is_within(key, span.args)
        ]
    return list(queues.values())


def _answered_claim(claim: Operation, job: _Job) -> Operation:
    """Rewrite a successful claim as a transaction.

    It requires that the job had data, no claim, and one attempt fewer. The length of the job's
    state does not change.
    """
    attempt = claim.result.attempt or 0
    rev = claim.result.create_rev
    key = job.key(_STATE)
    digits = f"{attempt:0{_DIGITS}}"
    lengths = {len(bytes_of(write.args.value)) for write in job.sets(_STATE)}
    state = Part(op="copy", key=key)  # writes an unknown value
    if len(lengths) == 1:
        state = Part(op="set", key=key, args=Arguments(value=digits.ljust(lengths.pop())))
    attempts_before = (
        Compare(key=key, field="value", cmp="<", to=digits),
        Compare(key=key, field="value", cmp=">", to=f"{attempt - 2:0{_DIGITS}}~"),
    )
    parts = (
        Part(op="expire", key=job.key(_DATA)),
        state,
        Part(op="set", key=job.key(_CLAIM), args=_bound_token(claim)),
    )
    results = (Result(found=True), Result(created=False), Result(mod_rev=rev, created=True))
    return replace(
        claim,
        op="txn",
        args=Arguments(compare=attempts_before, then=parts),
        result=Result(succeeded=True, results=results),
    )


def _possible_claim(claim: Operation, job: _Job) -> Iterator[Operation]:
    yield _possibly(claim, "set", job.key(_CLAIM), _bound_token(claim))
    yield _possibly(claim, "append", job.key(_STATE), Arguments(value="?"))  # an unknown value


def _bound_token(claim: Operation) -> Arguments:
    return Arguments(value=claim.args.value, if_mod_rev=0, session=claim.args.session or 0)


def _side_effects(first_claim: Operation, job: _Job) -> Iterator[Operation]:
    for write in job.sets(_STATE):
        cause = max(write, first_claim, key=lambda operation: operation.call_ns)
        yield _possibly(cause, "delete", write.key, Arguments())
        state = write.args.value
        if isinstance(state, str) and state[_DIGITS:].strip(" ") and state[_DIGITS:] != _DUE:
            due = Arguments(value=state[:_DIGITS] + _DUE, if_value=state)
            yield _possibly(cause, "set", write.key, due)
    for write in job.writes:
        if write.op != "set" and write.key == job.key(_DATA):
            for form in (_CLAIM, _ERROR):
                yield _possibly(write, "delete", job.key(form), Arguments())


def _possibly(cause: Operation, op: Any, key: Text, args: Arguments) -> Operation:
    """Return an operation with an unknown outcome, which models a side effect of ``cause``.

    It may take effect at any time after ``cause`` was sent.
    """
    return replace(cause, op=op, key=key, args=args, outcome="unknown", result=Result())


def _passed(job: _Job, answered: list[Operation], takers: list[Operation]) -> Iterator[Breach]:
    """Yield a breach for each claim that skipped this job while it was free.

    A new job is free from its creation until any other operation may have changed it.
    """
    added = [min(job.sets(form), key=returned, default=None) for form in (_DATA, _STATE)]
    data, state = added
    if data is None or state is None or state.args.value not in _NEW_STATES:
        return
    if {data.outcome, state.outcome} != {"ok"}:
        return
    changes = [write for write in job.writes if write not in added] + takers
    changed_ns = min((change.call_ns for change in changes), default=None)
    for claim in answered:
        result = claim.result
        has_passed = result.more is False if result.job is None else result.job > job.id
        is_after = claim.call_ns > max(returned(data), returned(state))
        if has_passed and is_after and (changed_ns is None or returned(claim) < changed_ns):
            yield breach(
                f"a claim passed job {job.id}, which was free", state, claim, key=state.key
            )
