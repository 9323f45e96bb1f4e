"""Locks, semaphores and elections of both clients, over real sockets."""

import pytest

from raftcache.client import RequestError
from raftcache.client.locks import lease_queue
from raftcache.client.recipes import Held, LeaseLost
from tests.support.fake_node import Request
from tests.support.waiting import BOUND_S


def test_a_block_holds_a_lock(client, store):
    lock = client.recipe("Lock", "l")
    with lock as held:
        assert store.values.keys() == {held.fence.key}
        assert not held.at_risk
        assert 0 < held.remaining <= 600
        held.check()
        assert lock.acquire(timeout=0) is None
    assert store.values == {}


def test_semaphore_admits_only_its_number_of_holders(client):
    places = client.recipe("Semaphore", "s", 2)
    first, second, third = (places.acquire(timeout=0) for _ in range(3))
    assert third is None
    places.release(first)
    assert places.acquire(timeout=0) is not None
    places.release(second)


def test_election_returns_the_label_of_the_leader(client):
    election = client.recipe("Election", "e", "ada")
    assert election.leader() is None
    with election:
        assert election.leader() == b"ada"


@pytest.mark.parametrize("variant", ["plain"])
def test_on_risk_is_called_when_keepalives_go_unanswered(connect, store):
    seen = []
    store.follows_real_time = False
    client = connect(session_ttl=0.5)
    store.receives_keepalives = False
    lock = client.recipe("Lock", "l", on_risk=seen.append)
    held = lock.acquire()
    client.until(lambda: held.lost and bool(seen))

    assert {id(one) for one in seen} == {id(held)}
    assert held.remaining == 0
    with pytest.raises(LeaseLost, match="another client may hold it"):
        held.check()
    store.receives_keepalives = True


def test_unnoticed_lock_loss_raises_at_the_end_of_the_block(client):
    lock = client.recipe("Lock", "l")
    held = lock.__enter__()
    assert not held.at_risk
    held.session.ended = True

    with pytest.raises(LeaseLost, match="another client may hold it"):
        lock.__exit__(None, None, None)


def _checks(held: Held) -> bool:
    with pytest.raises(LeaseLost):
        held.check()
    return True


@pytest.mark.parametrize(
    "look",
    [lambda held: held.at_risk, lambda held: held.lost, lambda held: not held.remaining, _checks],
)
def test_noticed_lock_loss_does_not_raise_at_the_end_of_the_block(client, look, store):
    election = client.recipe("Election", "e")
    for _ in range(2):
        with election as held:
            held.session.ended = True
            store.expire(held.session.id)
            assert look(held)


def test_a_lock_is_acquired_after_the_cluster_has_ended_the_session(client, store):
    lock = client.recipe("Lock", "l")
    for _ in range(3):
        store.expire(client.session().id)

        held = lock.acquire(timeout=BOUND_S)

        assert held is not None
        assert held.fence.key in store.values
        lock.release()
        assert store.values == {}


def test_a_waiter_notices_that_the_cluster_was_replaced_by_an_empty_one(client, store, monkeypatch):
    """There is no event for that."""
    monkeypatch.setattr(lease_queue, "LOOK_S", 0.01)

    def wipe(request: Request) -> None:
        if request["op"] == "watch":
            for key in store.values:
                store.keyspace.table.remove(key)

    lock = client.recipe("Lock", "l")
    lock.acquire()
    store.refuse = wipe

    held = lock.acquire()

    assert set(store.values) == {held.fence.key}


def test_lock_loss_after_an_earlier_risk_still_raises(client):
    lock = client.recipe("Lock", "l")
    held = lock.__enter__()
    session = held.session
    since_ms, session.renewed_ms = session.renewed_ms, session.renewed_ms - 500_000
    assert held.at_risk
    session.renewed_ms = since_ms
    assert not held.at_risk
    session.ended = True

    with pytest.raises(LeaseLost):
        lock.__exit__(None, None, None)


@pytest.mark.slow
def test_acquire_times_out_and_leaves_no_key_if_no_reply_arrives(connect, store):
    client = connect(timeout=100_000)
    client.session()
    made = client.recipe("Lock", "l")
    store.trouble = lambda _node, _request: True
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lease_queue, "_REPLY_S", 0.02)
        with pytest.raises(RequestError):
            made.acquire(timeout=0)
    store.trouble = lambda _node, _request: False

    assert made.acquire(timeout=BOUND_S) is not None
    assert len(store.values) == 1


@pytest.mark.parametrize("variant", ["plain"])
def test_entering_a_block_fails_within_the_client_timeout(connect, store):
    client = connect(timeout=0.05)
    store.trouble = lambda _node, _request: True
    with (
        pytest.raises(RequestError),
        client.recipe("Lock", "l"),
    ):
        raise AssertionError("it can't be entered")
    store.trouble = lambda _node, _request: False


def test_an_error_of_the_block_is_not_hidden_by_a_lost_lock(client):
    lock = client.recipe("Lock", "l")
    lock.__enter__().session.ended = True

    lock.__exit__(ZeroDivisionError, ZeroDivisionError(), None)


@pytest.mark.parametrize("is_released", [True, False])
def test_only_a_release_spares_the_next_holder_the_delay(client, store, is_released):
    with client.recipe("Lock", "l", delay=600) as held:
        if not is_released:
            store.expire(held.session.id)
            client.set("k", "v")  # in a new session
            assert held.lost
    client.set("k", "v")

    assert (client._prefix + b"lock-held/l" in store.values) != is_released
