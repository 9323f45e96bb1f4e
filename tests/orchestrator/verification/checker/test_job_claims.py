"""Right and wrong answers to `claim_job`."""

import msgspec
import pytest

from orchestrator.verification.checker.check import judge
from orchestrator.verification.checker.history import (
    Fence,
    Header,
    History,
    HistoryError,
    Result,
    read_operations,
)
from orchestrator.verification.checker.linearizability import Verdict
from raftcache.common.formats.job_keys import CLAIMS, DATA, ERRORS, JOBS, encode_state, job_key

from .builders import MS, op

QUEUE = "queue/mail/"


def key(folder, job_id=1):
    return job_key(QUEUE.encode(), folder, job_id).decode()


def do(words, **fields):
    return op("c", words, 0, 0, **fields)


def state(attempts, due_ms=0):
    return encode_state(attempts, due_ms).decode()


def put(job_id=1, value=None):
    return [
        do("set job", key=key(DATA, job_id)),
        do(f"set {value or state(0)}", key=key(JOBS, job_id)),
    ]


def claim(job=1, attempt=1, rev=10, **fields):
    answer = {"more": False} | ({"job": job, "attempt": attempt, "create_rev": rev} if job else {})
    answer = {} if fields.keys() & {"unknown", "error"} else answer
    made = do("claim_job", key="", prefix=QUEUE, max_attempts=2, session=7, **answer | fields)
    return msgspec.structs.replace(made, args=msgspec.structs.replace(made.args, value="token"))


def get(folder, value):
    return do(f"get {value}", key=key(folder))


def fenced(create_rev):
    return do("set result", fence=Fence(key(CLAIMS), create_rev), rev=11)


OPEN = msgspec.structs.replace(do("session_open", key="", ttl_ms=999), result=Result(session=7))
CLAIMED = [*put(), claim()]
RELEASE = do("delete", key=key(CLAIMS))
CASES = {
    "no job": ([], claim(None), claim()),
    "free job": (put(), claim(), claim(None)),
    "more jobs": (put(), claim(None, more=True), claim(2)),
    "order": ([*put(2), *put(1)], claim(1), claim(2)),
    "no data": (put()[1:], claim(None), claim()),
    "first attempt": (put(), claim(), claim(attempt=2)),
    "one claim at a time": (CLAIMED, claim(None), claim(attempt=2, rev=12)),
    "next attempt": ([*CLAIMED, RELEASE], claim(attempt=2, rev=12), claim(rev=12)),
    "postponed": ([*CLAIMED, RELEASE, put()[1]], claim(rev=12), claim(attempt=2, rev=12)),
    "last attempt": (put(value=state(2)), claim(None), claim(attempt=3)),
    "set aside": ([*put(value=state(2)), claim(None)], get(JOBS, "-"), get(DATA, "-")),
    "state": (CLAIMED, get(JOBS, state(1)), get(JOBS, state(0))),
    "short state": ([*put(value="000000"), claim()], get(JOBS, "000001"), get(JOBS, state(1))),
    "token": (CLAIMED, get(CLAIMS, "token"), get(CLAIMS, "-")),
    "fence": (CLAIMED, fenced(10), fenced(9)),
    "delay": (
        [*put(value=state(0, 99)), claim(None)],
        get(JOBS, state(0, 1)),
        get(JOBS, state(1)),
    ),
    "deleted data": (
        [*CLAIMED, do("set x", key=key(ERRORS)), do("delete_range", key="", prefix=key(DATA))],
        get(ERRORS, "-"),
        get(DATA, "job"),
    ),
    "unknown": ([*put(), claim(unknown=True)], claim(None), get(CLAIMS, "other")),
    "unknown attempt": ([*put(), claim(unknown=True), RELEASE], claim(attempt=2), claim(2)),
    "refused": ([*put(), claim(error="over_quota")], claim(), claim(None)),
}
"""Each case has the preceding operations, a correct result and an incorrect result."""


def judged(*operations):
    timed = [
        msgspec.structs.replace(operation, call_ns=number * MS, return_ns=number * MS + 1)
        for number, operation in enumerate([OPEN, *operations])
    ]
    return judge(History(Header(), tuple(read_operations(map(msgspec.json.encode, timed)))))


@pytest.mark.parametrize("name", CASES)
def test_only_the_right_answer_is_accepted(name):
    before, right, wrong = CASES[name]

    accepted, refused = judged(*before, right), judged(*before, wrong)

    assert (accepted.verdict, accepted.summary.writes.lost) == (Verdict.VALID, 0)
    assert refused.verdict is Verdict.INVALID
    assert refused.violations


@pytest.mark.parametrize(
    ("operation", "missing"),
    [(do("claim_job"), "args.prefix"), (claim(more=None), "more"), (claim(rev=None), "create_rev")],
)
def test_incomplete_claim_is_refused(operation, missing):
    with pytest.raises(HistoryError, match=missing):
        judged(operation)
