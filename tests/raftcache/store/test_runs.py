"""A run of mutations with consecutive sequence numbers equals the single mutations."""

from contextlib import nullcontext
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.store.apply import exactly_once
from raftcache.store.apply.context import StoreLimits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Command,
    Delete,
    IdempotentBatch,
    IdempotentCommand,
    Incr,
    OpenSession,
    RaiseVersion,
    Set,
    encode_commands,
    version_of,
)
from raftcache.store.model.records import NEVER, pack_digests
from raftcache.store.model.results import (
    BatchResult,
    Failure,
    IncrResult,
    ReplyNotKept,
    Result,
    SetResult,
    SingleResult,
)
from raftcache.store.snapshots.format import CorruptSnapshot, SessionRows
from raftcache.store.snapshots.sessions import SessionLoader, SessionSnapshot
from raftcache.store.state import reply_cache
from raftcache.store.state.sessions import SESSION_BYTES, WINDOW, SessionLimits, Sessions

from .snapshots import refuse, restored, slices_of


class Log:
    """A machine with one session."""

    def __init__(self, limits: StoreLimits | None = None) -> None:
        self.machine = StateMachine(limits)
        self.apply(RaiseVersion(3), OpenSession(100))

    def apply(self, *commands: Command) -> list[Result]:
        data = encode_commands(list(commands), 0)
        return self.machine.apply(self.machine.last_applied + 1, data)

    def one(self, command: Command) -> Any:
        return self.apply(command)[0]


def run_of(first_seq: int, *ops: Any, ack: int = 0, session: int = 1) -> IdempotentBatch:
    """Return a run with dummy digests."""
    digests = pack_digests([len(str(op)) for op in ops])
    return IdempotentBatch(session, first_seq, ack, digests, ops)


OP = st.one_of(
    st.builds(Incr, st.sampled_from([b"n", b"m"]), st.integers(1, 3)),
    st.builds(Set, st.sampled_from([b"n", b"k"]), st.sampled_from([b"1", b"x"])),
    st.builds(Set, st.just(b"k"), st.just(b"y"), st.integers(0, 9), st.none(), st.booleans()),
    st.builds(Delete, st.sampled_from([b"n", b"k"])),
)
SEQ = st.integers(1, 30) | st.sampled_from([WINDOW - 1, WINDOW, WINDOW + 3])
STEP = st.tuples(
    st.integers(1, 2), SEQ, st.integers(0, 12), st.lists(OP, min_size=1, max_size=6), st.booleans()
)


@given(st.lists(STEP, max_size=25))
def test_run_equals_its_operations_applied_one_by_one(steps: list[Any]) -> None:
    together, apart = Log(), Log()

    for session, first_seq, ack, ops, is_run in steps:
        run = run_of(first_seq, *ops, ack=min(ack, first_seq - 1), session=session)
        sent: Command = run if is_run else run.unrolled()

        assert together.one(sent) == apart.one(run.unrolled())

    assert together.machine.store_rev == apart.machine.store_rev
    again = restored(slices_of(together.machine))
    assert again.digest() == together.machine.digest()
    for session, first_seq, ack, ops, _ in steps:
        run = run_of(first_seq, *ops, ack=min(ack, first_seq - 1), session=session)
        result = apart.one(run.unrolled())
        data = encode_commands([run], 0)
        assert again.apply(again.last_applied + 1, data) == [result]


def test_a_number_of_a_run_may_be_sent_again_alone() -> None:
    log = Log()
    first = log.one(run_of(1, Incr(b"n"), Incr(b"n", 5), Incr(b"n")))

    again = log.one(IdempotentCommand(1, 2, 1, len(str(Incr(b"n", 5))), Incr(b"n", 5)))
    settled = log.one(IdempotentCommand(1, 1, 1, len(str(Incr(b"n"))), Incr(b"n")))
    other = log.one(IdempotentCommand(1, 3, 1, 1, Incr(b"n", 9)))

    assert again == first.results[1] == IncrResult(6, 2)
    assert settled.error == "stale_seq"
    assert other.error == "bad_request"
    assert log.machine.store_rev == 3


def test_a_run_is_forgotten_once_its_last_number_is_settled() -> None:
    table = Sessions()
    table.begin(100, 0)
    empty = table.digest()
    assert table.admits_run(1, 1, 3, 0)
    table.record_run(1, 1, pack_digests([7, 8, 9]), [SetResult(1, created=True)] * 3)
    full = table.size_bytes

    assert table.look_up(1, 3, 2, 9) == SetResult(1, created=True)
    assert table.size_bytes == full
    assert table.look_up(1, 4, 3, 1) is None

    assert table.size_bytes == SESSION_BYTES
    assert table.digest() != empty, "the ack has risen"


def test_replies_of_a_run_are_kept_within_the_session_budget() -> None:
    table = Sessions(SessionLimits(reply_cache_bytes=60))
    table.begin(100, 0)
    conflict = Failure("conflict", "no", value=b"x" * 90)
    results: list[SingleResult] = [
        SetResult(1, created=True),
        SetResult(1, True, b"x" * 90, True),
        conflict,
    ]
    assert table.admits_run(1, 1, 3, 0)

    table.record_run(1, 1, pack_digests([7, 8, 9]), results)

    assert table.look_up(1, 1, 0, 7) == results[0]
    assert table.look_up(1, 2, 0, 8) == ReplyNotKept()
    assert table.look_up(1, 3, 0, 9) == msgspec.structs.replace(
        conflict, value=None, value_omitted=True
    )


def test_a_full_table_takes_no_run() -> None:
    table = Sessions(SessionLimits(table_bytes=SESSION_BYTES))
    table.begin(100, 0)

    assert not table.admits_run(1, 1, 2, 0)


def test_a_run_is_of_version_3_and_survives_the_log() -> None:
    log = Log()
    run = run_of(1, Set(b"k", b"v"), Delete(b"k"))

    assert version_of(run) == 3
    assert isinstance(log.one(run), BatchResult)


ANSWERS = msgspec.msgpack.encode([ReplyNotKept(), ReplyNotKept()])
RUN: list[Any] = [1, 50, 2, 10, [10, 13], [b"x" * 16, 8], [ANSWERS, b""]]


@pytest.mark.parametrize(
    ("row", "complaint"),
    [
        (RUN, None),
        ([*RUN[:4], [9, 13], *RUN[5:]], "outside"),
        ([*RUN[:4], [10, 11], *RUN[5:]], "not in order"),
        ([*RUN[:4], [10 + WINDOW, 11 + WINDOW], *RUN[5:]], "outside"),
        ([*RUN[:5], [b"x" * 24, 8], RUN[6]], "unreadable"),
        ([*RUN[:5], [b"x" * 17, 8], RUN[6]], "unreadable"),
        ([*RUN[:6], [b"", b""]], "unreadable"),
    ],
)
def test_a_damaged_run_is_refused(row: list[Any], complaint: str | None) -> None:
    made = msgspec.convert([10, 3, 5, 3, [row]], SessionRows)

    with pytest.raises(CorruptSnapshot, match=complaint) if complaint else nullcontext():
        SessionLoader(Sessions(), refuse).feed(made, b"", 10)


@given(st.lists(st.tuples(st.integers(1, 8), st.integers(0, 3)), max_size=12), st.integers(0, 60))
def test_runs_survive_a_snapshot_with_any_slice_size(counts: list[Any], ack: int) -> None:
    table = Sessions()
    table.begin(100, 0)
    seq = 1
    for count, gap in counts:
        assert table.admits_run(1, seq, count, 0)
        table.record_run(1, seq, pack_digests([5] * count), [SetResult(seq, created=True)] * count)
        seq += count + gap
    table.look_up(1, seq, min(ack, seq - 1), 1)
    walk, loaded = SessionSnapshot(table), Sessions()
    loader = SessionLoader(loaded, refuse)

    for room in (200, 5_000):
        walk, loaded = SessionSnapshot(table), Sessions()
        loader = SessionLoader(loaded, refuse)
        while not walk.is_over:
            parts = b""
            while (part := walk.next_part(room)) is not None:
                parts += part
            rows = walk.next_rows(room)
            made = SessionRows(0, walk.last_id, walk.floor_ms, rows)
            loader.feed(made, parts, NEVER)
        walk.end()

        assert loaded.digest() == table.digest()
        assert loaded.size_bytes == table.size_bytes


def test_the_answers_of_a_repeated_run_are_decoded_once(monkeypatch: pytest.MonkeyPatch) -> None:
    log = Log()
    ops = [Incr(b"n")] * 200
    first = log.one(run_of(1, *ops))
    decoded = []
    decode_run = reply_cache.decode_run

    def count(answer: bytes) -> list[SingleResult]:
        decoded.append(answer)
        return decode_run(answer)

    monkeypatch.setattr(reply_cache, "decode_run", count)
    monkeypatch.setattr(exactly_once, "decode_run", count)

    assert log.one(run_of(1, *ops)) == first
    assert log.one(run_of(11, *ops[10:], ack=10)).results == first.results[10:]
    assert len(decoded) == 2


def test_a_repeated_run_raises_ack_and_answers_no_more_than_a_reply_holds() -> None:
    together, apart = Log(StoreLimits(reply_bytes=50)), Log(StoreLimits(reply_bytes=50))
    run = run_of(5, *[Incr(b"n")] * 20)
    for log in (together, apart):
        log.one(run_of(1, *[Incr(b"m")] * 4))
        log.one(run)
    again = run_of(5, *[Incr(b"n")] * 20, ack=4)

    result = together.one(again)

    assert result == apart.one(again.unrolled())
    assert ReplyNotKept() in result.results
    assert together.machine.digest() == apart.machine.digest()
