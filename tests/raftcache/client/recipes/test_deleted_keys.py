"""Holders and waiters whose keys somebody has deleted."""

import threading

import pytest

from raftcache.client.locks.lease_queue import Limits, Queue
from raftcache.client.recipes import LeaseLost
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.steps import Pause
from tests.support.fake_node import refusal
from tests.support.waiting import BOUND_S

from .actor import Actor

PLAIN = pytest.mark.parametrize("variant", ["plain"])


@pytest.fixture(autouse=True)
def _frequent_renewals(monkeypatch):
    monkeypatch.setattr(Session, "renew_at_ms", lambda self: self.renewed_ms + 200)


def checks(node):
    """Return the number of keys in each request that has checked some."""
    batches = [request["ops"] for request in list(node.requests) if request["op"] == "batch"]
    return [len(ops) for ops in batches if ops[0]["op"] == "range"]


@pytest.mark.slow
def test_each_holder_of_a_deleted_key_learns_of_it_once(client, node):
    seen, kinds = [], [("Lock", "l"), ("Semaphore", "s", 2), ("Election", "e")]
    kept = client.recipe("Lock", "kept", on_risk=seen.append).acquire()
    places = [client.recipe(*kind, on_risk=seen.append).acquire() for kind in kinds]
    for prefix in ("lock/l/", "semaphore/", "election/"):
        client.delete_range(prefix)

    client.until(lambda: len(seen) == 3)
    for held in places:
        assert (held.lost, held.at_risk, held.remaining) == (True, True, 0)
        with pytest.raises(LeaseLost, match="its key was deleted"):
            held.check()
    client.until(lambda: checks(node)[-3:] == [1, 1, 1])
    assert sorted(map(id, seen)) == sorted(map(id, places))
    kept.check()


@PLAIN
def test_block_ends_with_an_error_although_the_key_was_written_again(client):
    lock = client.recipe("Lock", "l")
    held = lock.__enter__()
    client.delete(held.fence.key)
    client.set(held.fence.key, "")
    client.until(lambda: "lost" in repr(held))
    with pytest.raises(LeaseLost, match="its key was deleted"):
        lock.__exit__(None, None, None)


@PLAIN
def test_one_request_checks_all_holders_and_their_listeners_keep_no_thread(client, node):
    seen = []
    places = [client.recipe("Lock", str(n), on_risk=seen.append).acquire() for n in range(50)]
    client.until(lambda: checks(node)[-1:] == [50])

    node.edit = lambda request, reply: (
        refusal("too_large") if len(request.get("ops", ())) > 20 else reply
    )
    assert client.delete_range("") == 50
    client.until(lambda: len(seen) == 50 and all(held.lost for held in places))
    client.until(lambda: all(one.name != "raftcache-listener" for one in threading.enumerate()))


@pytest.mark.parametrize(("kind", "variant"), [("sync", "plain")])
@pytest.mark.parametrize("places", [1, 2])
def test_waiters_join_again_when_all_keys_are_deleted(client, places):
    semaphore, got = client.recipe("Semaphore", "s", places), []
    for _ in range(places):
        semaphore.acquire()

    def wait():
        held = semaphore.acquire(BOUND_S)
        got.append(client.set("k", "v", fence=held.fence))
        semaphore.release(held)

    waiters = [threading.Thread(target=wait) for _ in range(3)]
    for waiter in waiters:
        waiter.start()
    client.until(lambda: len(semaphore.contenders().waiters) == 3)
    client.delete_range("")
    for waiter in waiters:
        waiter.join()
    assert len(got) == 3


def test_waiter_joins_again_if_its_key_is_deleted_during_the_delay(store):
    store.set(b"lock-held/l", b"lock/l/1-1")
    actor = Actor(store, lambda: Queue("lock", "l", delay=5).enter([], Limits(None, 5)))
    while not isinstance(actor._next, Pause):
        actor.step()
    [key] = store.bound
    store.delete(key)

    assert [actor.run().fence.key] == list(store.bound) != [key]


@pytest.mark.parametrize(("kind", "variant"), [("sync", "plain")])
def test_deletion_of_an_abandoned_place_is_no_risk(client):
    seen = []
    lock = client.recipe("Lock", "l", on_risk=seen.append)
    abandoned = lock.acquire()
    lock._abandon([abandoned])  # as if `acquire` were interrupted
    client.until(lambda: abandoned.bound.is_deleted)
    other = client.recipe("Lock", "other", on_risk=seen.append).acquire()
    client.delete(other.fence.key)
    client.until(lambda: other in seen)
    assert seen == [other]
