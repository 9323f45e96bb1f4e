"""Cluster time and expiry in the state machine."""

import pytest

from raftcache.store.machine import EXPIRED_MAX, StateDiverged, StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    Batch,
    CheckDigest,
    Command,
    Delete,
    Expire,
    Get,
    Incr,
    IncrExpiring,
    RaiseVersion,
    Set,
    SetExpiring,
    UnknownCommands,
)
from raftcache.store.model.records import NEVER
from raftcache.store.model.results import ExpireResult, GetResult, SetResult

from .snapshots import at, keys


def test_key_expires_with_the_first_entry_at_its_deadline() -> None:
    machine = StateMachine()
    at(machine, 1_000, SetExpiring(b"a", b"1", 500))

    at(machine, 1_499)
    assert machine.read(Get(b"a")) == GetResult(True, b"1", 1, 1, 1, 1)
    at(machine, 1_500)
    assert machine.read(Get(b"a")) == GetResult()
    assert machine.next_deadline_ms == NEVER


def test_expiry_runs_before_the_commands_of_the_entry() -> None:
    machine = StateMachine()
    at(machine, 0, SetExpiring(b"lock", b"first", 10))

    [taken] = at(machine, 10, Set(b"lock", b"second", if_mod_rev=0))

    assert taken == SetResult(3, True)


def test_keys_expire_in_order_of_deadline_and_key() -> None:
    machine = StateMachine()
    at(machine, 0, *[SetExpiring(key, b"", ttl) for key, ttl in [(b"c", 5), (b"b", 5), (b"z", 4)]])

    at(machine, 9)

    assert [keys(machine, at_rev=rev) for rev in (3, 4, 5, 6)] == [
        [b"b", b"c", b"z"],
        [b"b", b"c"],
        [b"c"],
        [],
    ]


def test_expiry_deletes_at_most_1000_keys_per_entry() -> None:
    machine = StateMachine()
    for first in range(0, EXPIRED_MAX + 3, 500):
        names = [b"%05d" % n for n in range(first, min(first + 500, EXPIRED_MAX + 3))]
        at(machine, 0, *[SetExpiring(name, b"", 7) for name in names])

    at(machine, 7)
    assert keys(machine) == [b"01000", b"01001", b"01002"]
    assert machine.next_deadline_ms == 7
    at(machine, 7)
    assert keys(machine) == []


@pytest.mark.parametrize(
    ("command", "ttl_ms"),
    [
        pytest.param(Set(b"a", b"2"), None, id="a plain set makes it stay"),
        pytest.param(SetExpiring(b"a", b"2", 9), 9, id="a set with a time to live begins anew"),
        pytest.param(Incr(b"a"), 50, id="incr leaves it as it is"),
        pytest.param(IncrExpiring(b"a", 1, 9), 50, id="incr's own is for a key that it creates"),
        pytest.param(Expire(b"a", 9), 9, id="expire gives it another"),
        pytest.param(Expire(b"a", None), None, id="expire takes it away"),
        pytest.param(Set(b"a", b"2", if_mod_rev=9), 50, id="what fails changes nothing"),
        pytest.param(Batch((Expire(b"a", 8), Expire(b"a", 7))), 7, id="the last one counts"),
    ],
)
def test_each_command_keeps_replaces_or_clears_the_ttl(
    command: Command, ttl_ms: int | None
) -> None:
    machine = StateMachine()
    at(machine, 0, SetExpiring(b"a", b"1", 60))

    at(machine, 10, command)

    found = machine.read(Get(b"a"))
    assert isinstance(found, GetResult)
    assert found.ttl_ms == ttl_ms


def test_a_key_that_incr_creates_expires() -> None:
    machine = StateMachine()
    at(machine, 100, IncrExpiring(b"hits", 1, 50), Incr(b"hits"))

    at(machine, 149)
    assert machine.read(Get(b"hits")) == GetResult(True, b"2", 2, 1, 2, 1)
    at(machine, 150)
    assert machine.read(Get(b"hits")) == GetResult()


def test_expire_takes_no_revision() -> None:
    machine = StateMachine()
    at(machine, 0, Set(b"a", b"1"))
    digest = machine.digest()

    results = at(machine, 0, Expire(b"a", 9), Expire(b"missing", 9))

    assert results == [ExpireResult(found=True), ExpireResult(found=False)]
    assert machine.store_rev == 1
    assert machine.digest() != digest, "the states differ, though their revisions do not"
    at(machine, 0, Expire(b"a", None))
    assert machine.digest() == digest


def test_read_computes_ttl_from_the_latest_known_cluster_time() -> None:
    machine = StateMachine()
    at(machine, 1_000, SetExpiring(b"a", b"1", 500))

    for heard_ms, left_ms in ((0, 500), (1_200, 300), (9_000, 0)):
        machine.latest_time_ms = heard_ms
        found = machine.read(Get(b"a"))
        assert isinstance(found, GetResult)
        assert (found.found, found.ttl_ms) == (True, left_ms)


def test_applied_entry_computes_ttl_from_its_own_timestamp() -> None:
    machine = StateMachine()
    machine.latest_time_ms = 9_000

    [result] = at(machine, 100, Batch((SetExpiring(b"a", b"1", 500), Get(b"a"))))

    assert result.results[1] == GetResult(True, b"1", 1, 1, 1, 500)


def test_a_deleted_key_leaves_no_deadline_behind() -> None:
    machine = StateMachine()
    at(machine, 0, SetExpiring(b"a", b"1", 5), Delete(b"a"), Set(b"a", b"2"))

    at(machine, 50)

    assert machine.read(Get(b"a")) == GetResult(True, b"2", 3, 3, 1)


def test_digest_depends_on_cluster_time() -> None:
    early, late = StateMachine(), StateMachine()
    at(early, 1, Set(b"a", b"1"))
    at(late, 2, Set(b"a", b"1"))

    assert early.digest() != late.digest()


def test_the_version_rises_and_never_falls() -> None:
    machine = StateMachine()
    assert machine.command_version == 1
    digest = machine.digest()

    at(machine, 0, RaiseVersion(COMMAND_VERSION), RaiseVersion(1))

    assert machine.command_version == COMMAND_VERSION
    assert machine.digest() != digest


def test_a_server_that_does_not_know_the_next_version_stops() -> None:
    machine = StateMachine()

    with pytest.raises(UnknownCommands, match="run a newer release on this node"):
        at(machine, 0, RaiseVersion(COMMAND_VERSION + 1))


def test_digest_check_passes_if_the_digest_matches_or_is_no_longer_kept() -> None:
    machine = StateMachine()
    at(machine, 0, Set(b"a", b"1"))
    right = machine.digest()

    at(machine, 0, Set(b"a", b"2"), CheckDigest(1, right))
    for _ in range(1_100):
        at(machine, 0)
    at(machine, 0, CheckDigest(1, right ^ 1))


def test_a_server_whose_state_had_another_digest_stops() -> None:
    machine = StateMachine()
    at(machine, 0, Set(b"a", b"1"))
    wrong = machine.digest() ^ 1

    with pytest.raises(StateDiverged, match="after entry 1"):
        at(machine, 0, CheckDigest(1, wrong))


@pytest.mark.parametrize(("version", "is_created"), [(9, False), (10, True)])
def test_overdue_redis_key_expires_before_its_write(version: int, *, is_created: bool) -> None:
    machine = StateMachine()
    names = [b"redis/0/%05d" % n for n in range(EXPIRED_MAX + 2)]
    at(machine, 0, RaiseVersion(version), *[SetExpiring(name, b"", 7) for name in names])

    [result] = at(machine, 7, Set(names[-1], b"new"))

    assert result == SetResult(machine.store_rev, is_created)
    assert keys(machine) == names[-2:]
