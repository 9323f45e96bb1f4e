"""Keys that are bound to a session."""

from typing import Any

import pytest

from raftcache.store.machine import EXPIRED_MAX, StateMachine
from raftcache.store.model.commands import (
    CloseSession,
    Command,
    Delete,
    Get,
    Incr,
    OpenSession,
    RaiseVersion,
    Set,
    SetWithOptions,
    encode_commands,
)
from raftcache.store.model.records import DELETE, EXPIRE, SET
from raftcache.store.model.results import GetResult, Result

from .snapshots import assert_same, restored, slices_of


class Log:
    """A machine with two sessions, of 100 and of 1,000 ms."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.time_ms = 0
        self.apply(RaiseVersion(3), OpenSession(100), OpenSession(1_000))

    def apply(self, *commands: Command, after_ms: int = 0) -> list[Result]:
        """Apply an entry that is stamped so much later than the last."""
        self.time_ms += after_ms
        data = encode_commands(list(commands), self.time_ms)
        return self.machine.apply(self.machine.last_applied + 1, data)

    def session_of(self, key: bytes) -> Any:
        """Return the session of a key, or "gone" if it does not exist."""
        found = self.machine.read(Get(key))
        assert isinstance(found, GetResult)
        return found.session if found.found else "gone"

    def kinds(self) -> list[tuple[int, bytes]]:
        """Return what has happened to keys, in order."""
        return [(change.kind, change.key) for change in self.machine.keyspace.history.changes()]


def bound(key: bytes, session: int, ttl_ms: int | None = None) -> SetWithOptions:
    return SetWithOptions(key, b"v", ttl_ms, False, session)


@pytest.fixture
def log() -> Log:
    return Log()


def test_bound_key_is_deleted_when_its_session_is_closed(log: Log) -> None:
    log.apply(bound(b"b", 1), bound(b"a", 1), bound(b"c", 2), Set(b"d", b""))
    assert [log.session_of(key) for key in (b"a", b"c", b"d")] == [1, 2, None]

    log.apply(CloseSession(1))

    assert [log.session_of(key) for key in (b"a", b"b", b"c")] == ["gone", "gone", 2]
    assert log.kinds()[-2:] == [(DELETE, b"a"), (DELETE, b"b")]
    assert log.machine.store_rev == 6


def test_a_bound_key_expires_with_its_session(log: Log) -> None:
    log.apply(bound(b"b", 1), bound(b"a", 1), Incr(b"n"))

    log.apply(Set(b"a", b"new", 0), after_ms=100)

    assert log.kinds()[-3:] == [(EXPIRE, b"a"), (EXPIRE, b"b"), (SET, b"a")]
    assert log.session_of(b"a") is None
    assert log.session_of(b"n") is None


def test_session_expiry_deletes_all_bound_keys_in_one_entry(log: Log) -> None:
    count = EXPIRED_MAX * 2 // 3
    log.apply(OpenSession(100))
    for session in (1, 3):
        log.apply(*[bound(b"%d.%d" % (session, number), session) for number in range(count)])

    log.apply(after_ms=100)

    assert len(log.machine.keyspace.sessions) == 1
    assert log.machine.key_count == 0


def test_a_key_that_is_set_plainly_is_bound_no_longer(log: Log) -> None:
    log.apply(bound(b"a", 1), bound(b"b", 1), bound(b"c", 1), bound(b"n", 1))
    log.apply(Set(b"a", b"x"), bound(b"b", 2), Delete(b"c"), Set(b"n", b"1"))

    log.apply(CloseSession(1))

    keys = (b"a", b"b", b"c", b"n")
    assert [log.session_of(key) for key in keys] == [None, 2, "gone", None]


def test_an_increment_leaves_a_key_bound(log: Log) -> None:
    log.apply(SetWithOptions(b"n", b"1", None, False, 1), Incr(b"n"))
    assert log.session_of(b"n") == 1

    log.apply(CloseSession(1))

    assert log.session_of(b"n") == "gone"


def test_bound_key_expires_at_the_earlier_of_its_ttl_and_its_session(log: Log) -> None:
    log.apply(bound(b"a", 2, 50), bound(b"b", 2, 5_000))

    log.apply(after_ms=50)
    assert [log.session_of(key) for key in (b"a", b"b")] == ["gone", 2]

    log.apply(after_ms=950)
    assert log.session_of(b"b") == "gone"
    assert len(log.machine.keyspace.sessions) == 0


def test_binding_to_a_closed_session_fails(log: Log) -> None:
    log.apply(CloseSession(1))

    [result] = log.apply(bound(b"a", 1))

    assert result.error == "session_expired"
    assert log.session_of(b"a") == "gone"


def test_snapshot_preserves_session_bindings(log: Log) -> None:
    log.apply(*[bound(b"k%03d" % number, 1 + number % 2) for number in range(100)])
    before, log.machine = log.machine, restored(slices_of(log.machine, 512))
    assert_same(before, log.machine)

    log.apply(CloseSession(1))

    assert log.machine.key_count == 50
    assert log.session_of(b"k001") == 2
