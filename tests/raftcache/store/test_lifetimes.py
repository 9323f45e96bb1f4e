"""Keys with a deadline are equal on all replicas, and an ended session frees its space."""

from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import IncrExpiring, SetExpiring
from raftcache.store.state.sessions import Sessions

from .snapshots import at, keys, restored, slices_of


def test_replicas_agree_on_keys_with_a_deadline():
    first, second = StateMachine(), StateMachine()
    for machine in (first, second):
        at(machine, 1_000, *(IncrExpiring(b"%d" % number, 1, 500) for number in range(200)))

    assert first.digest() == second.digest()


def test_restored_key_expires_at_its_deadline():
    machine = StateMachine()
    at(machine, 1_000, SetExpiring(b"a", b"1", 500))
    copy = restored(slices_of(machine))

    at(copy, 1_499)
    assert keys(copy) == [b"a"]
    at(copy, 1_500)
    assert keys(copy) == []


def test_ended_session_takes_no_space_in_the_table():
    table = Sessions()
    table.end(table.begin(100, 0))

    assert table.size_bytes == 0
