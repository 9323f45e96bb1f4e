"""The steps of locks, semaphores and elections in any order, against a fake store."""

import random

import pytest

from raftcache.client import Fenced, OverQuota, Timeout, Unreachable
from raftcache.client.locks.lease_queue import STALLED_S, Held, LeaseLost, Limits, Queue
from raftcache.client.requests import clock, wire_format
from raftcache.client.requests.response_times import RoundTrip
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.steps import NeedSession, Steps, Within
from tests.support.effort import scaled
from tests.support.fake_node import Request
from tests.support.memory_store import MemoryStore

from ..recipes.actor import Actor


def enter(store: MemoryStore, queue: Queue, timeout: float | None = None) -> Actor:
    return Actor(store, lambda: acquire(queue, timeout))


def acquire(queue: Queue, timeout: float | None) -> Steps[Held | None]:
    """Take a place, or leave the queue, as the recipes do."""
    begun = []
    held = yield from queue.enter(begun, Limits(timeout, patience=5))
    if held is None:
        yield from queue.leave(begun[-1])
    return held


def test_free_lock_is_acquired_and_released(store):
    queue = Queue("lock", "l")
    actor = enter(store, queue)

    held = actor.run()

    assert held.fence.key in store.values
    assert store.bound[held.fence.key] == actor.session.id
    held.check()
    actor.begin_again(lambda: queue.leave(held)).run()
    assert store.values == {}
    assert (held.lost, held.at_risk, held.remaining) == (True, True, 0.0)
    with pytest.raises(LeaseLost, match="it was released"):
        held.check()


def test_a_place_whose_key_was_not_deleted_is_not_taken_as_gone(store):
    queue = Queue("lock", "l")
    held = enter(store, queue).run()
    steps = queue.leave(held)
    next(steps)

    with pytest.raises(OverQuota):
        steps.send([OverQuota("refused")])

    assert (held.given_back, held.is_gone) == (True, False)


def test_the_next_holder_is_reported_if_the_first_leaves_while_it_is_read(store):
    holder, waiter = (Queue("lock", "l", label=label) for label in (b"a", b"b"))
    first = enter(store, holder)
    held = first.run()
    enter(store, waiter).run()
    reader = Actor(store, holder.first)
    reader.step()

    first.begin_again(lambda: holder.leave(held)).run()

    assert reader.run() == b"b"


def test_names_with_slashes_are_different_locks(store):
    names = ["a", "a/b", "a/b/c", "a/", "/a", "/", "//", "a%2Fb", "/a%2Fb", "a%252Fb", "%"]
    queues = [Queue("lock", name, delay=1) for name in names]

    held = [enter(store, queue, timeout=0).run() for queue in queues]

    assert None not in held
    assert [enter(store, queue, timeout=0).run() for queue in queues] == [None] * len(names)


def test_a_name_without_a_slash_keeps_the_keys_of_earlier_versions(store):
    assert Queue("lock", "a%b").prefix == b"lock/a%b/"


def test_timed_out_acquire_leaves_no_key(store):
    queue = Queue("lock", "l")
    held = enter(store, queue).run()

    assert enter(store, queue, timeout=0).run() is None
    assert set(store.values) == {held.fence.key}


def test_waiters_acquire_in_fifo_order(store):
    queue = Queue("lock", "l")
    first = enter(store, queue)
    held = first.run()
    second = enter(store, queue)
    assert second.run() is None
    assert enter(store, queue, timeout=0).run() is None

    first.begin_again(lambda: queue.leave(held)).run()

    assert enter(store, queue, timeout=0).run() is None
    assert second.run() is not None


def test_lock_passes_to_the_next_waiter_when_the_holders_session_expires(store):
    queue = Queue("lock", "l")
    first = enter(store, queue)
    held = first.run()
    second = enter(store, queue)
    second.run()

    store.expire(first.session.id)

    assert isinstance(second.run(), Held)
    with pytest.raises(Fenced):
        raise wire_format.error_of(store.ask(**_write("k", held)))
    assert store.ask(**_write("k", second.result))["mod_rev"] > 0


def test_a_lock_is_not_granted_if_its_session_has_ended_before_the_last_reply(store):
    queue = Queue("lock", "l")
    session = Actor(store, queue.first).session
    steps = acquire(queue, timeout=None)
    next(steps)
    creation = steps.send(session).spec
    store.set(creation.fields["key"], b"")
    listing = steps.send(store.rev).spec
    page = listing.read(store.ask(listing.op, **listing.fields))

    session.renewed_ms -= session.ttl_ms

    assert steps.send(page).spec.op == "batch", "it leaves the queue"
    assert isinstance(steps.send([True]), NeedSession)


def _write(key: str, held: Held) -> Request:
    fence = {"key": held.fence.key, "create_rev": held.fence.create_rev}
    return {"op": "set", "key": key.encode(), "value": b"v", "fence": fence}


def test_a_waiter_whose_session_ends_waits_again_at_the_end_of_the_queue(store):
    queue = Queue("lock", "l")
    first = enter(store, queue)
    held = first.run()
    second = enter(store, queue)
    second.run()
    third = enter(store, queue)
    third.run()

    store.expire(second.session.id)
    second.session = Actor(store, queue.first).session
    second.step()
    assert second.run() is None
    assert third.run() is None, "the holder is still there"

    first.begin_again(lambda: queue.leave(held)).run()
    assert second.run() is None
    held = third.run()
    assert held is not None
    third.begin_again(lambda: queue.leave(held)).run()
    assert second.run() is not None


def test_lock_delay_applies_only_after_a_holder_did_not_release(store):
    queue = Queue("lock", "l", delay=15)
    dies = enter(store, queue)
    dies.run()
    store.expire(dies.session.id)

    second = enter(store, queue)
    held = second.run()
    assert second.paused == [15]
    second.begin_again(lambda: queue.leave(held)).run()

    third = enter(store, queue)
    third.run()
    assert third.paused == []


def test_election_returns_the_label_of_the_first_candidate(store):
    queue = Queue("election", "e", label="ada")

    assert Actor(store, queue.first).run() is None
    enter(store, queue).run()
    enter(store, Queue("election", "e", label="bob")).run()

    assert Actor(store, queue.first).run() == b"ada"


def test_an_empty_name_is_refused():
    with pytest.raises(ValueError, match="the name is empty"):
        Queue("lock", "")


@pytest.mark.parametrize("places", [0, "2"])
def test_an_impossible_number_of_places_is_refused(places):
    with pytest.raises(ValueError, match="at least 1"):
        Queue("semaphore", "s", places=places)


@pytest.mark.parametrize("places", [1, 3])
@pytest.mark.parametrize("seed", range(scaled(60)))
def test_semaphore_is_safe_and_live_under_any_interleaving(places, seed, store):
    """Some of the holders die instead of releasing their place."""
    chance = random.Random(seed)
    queue = Queue("semaphore", "s", places=places)
    actors = [enter(store, queue) for _ in range(12)]
    holders = {}
    served = []
    dead = set()

    while able := [
        actor for actor in actors if actor not in dead and (actor in holders or actor.may_go_on)
    ]:
        actor = chance.choice(able)
        if actor not in holders and actor.may_go_on:
            actor.step()
            if actor.done and isinstance(actor.result, Held) and actor.result is not None:
                holders[actor] = actor.result
                served.append(actor.result.fence.create_rev)
                actor.result = None
        elif chance.random() < 0.3:
            held = holders.pop(actor)
            if chance.random() < 0.3:
                dead.add(actor)
                store.expire(actor.session.id)
            else:
                leaving = held
                actor.begin_again(lambda leaving=leaving: queue.leave(leaving)).run()
        assert len(holders) <= places

    assert len(served) == 12
    if places == 1:
        assert served == sorted(served)
    assert store.bound == {}


@pytest.mark.parametrize("delay", [-1.0, float("nan"), float("inf")])
def test_invalid_delay_is_refused(delay):
    with pytest.raises(ValueError, match="delay"):
        Queue("lock", "l", delay=delay)


def limits_of_the_first_requests(timeout, round_trip=None):
    steps = Queue("lock", "l").enter([], Limits(timeout, 5, round_trip))
    first, second = next(steps), steps.send(Session(7, 1e15, 0))
    assert (type(first), type(second)) == (NeedSession, Within)
    return first.seconds, second.seconds


@pytest.mark.parametrize(("timeout", "most"), [(3, 3), (0, 1)])
def test_requests_of_a_short_acquire_share_one_deadline(timeout, most):
    first, second = limits_of_the_first_requests(timeout)
    assert most >= first > second > 0


@pytest.mark.parametrize("timeout", [None, 100])
def test_each_request_of_a_long_acquire_has_the_timeout_of_the_client(timeout):
    assert limits_of_the_first_requests(timeout) == (5, 5)


def test_requests_of_a_short_acquire_get_more_time_on_a_slow_link():
    assert limits_of_the_first_requests(0, RoundTrip(5_000, last_ms=2_000)) == (5, 5)


def test_trying_once_fails_within_the_timeout_of_the_client(monkeypatch):
    limits = Limits(0, 5, RoundTrip(5_000))
    steps = Queue("lock", "l").try_once([], limits)
    next(steps)
    later_ms = clock.now_ms() + 1_000
    monkeypatch.setattr(clock, "now_s", lambda: later_ms / 1_000)

    probe = steps.throw(Unreachable("no connection in time"))

    assert probe.seconds <= 4
    with pytest.raises(Unreachable, match="no connection in time"):
        steps.throw(Timeout("no answer"))


def steps_of_a_crowd(store, places):
    """Let 60 clients hold a place in turn, and return the number of their steps."""
    queue = Queue("semaphore", "s", places=places)
    actors = [enter(store, queue) for _ in range(60)]
    for actor in actors:
        actor.run()
    for position, holder in enumerate(actors):
        holder.begin_again(lambda held=holder.result: queue.leave(held)).run()
        for actor in actors[position + 1 :]:
            actor.run()
        assert all(actor.done for actor in actors[position : position + places + 1])
    return sum(actor.steps_taken for actor in actors)


@pytest.mark.slow
@pytest.mark.parametrize("places", [2, 5, 20])
def test_a_semaphore_needs_at_most_twice_the_requests_of_a_lock(places):
    assert steps_of_a_crowd(MemoryStore(), places) < 2 * steps_of_a_crowd(MemoryStore(), 1)


@pytest.mark.parametrize("seed", range(scaled(30)))
def test_free_permits_are_reassigned_whichever_holders_and_waiters_leave(store, seed):
    chance, queue = random.Random(seed), Queue("semaphore", "s", places=3)
    actors = [enter(store, queue) for _ in range(15)]
    for actor in actors:
        actor.step()
        actor.step()  # its key exists
    while actors:
        for _ in range(chance.randrange(40)):
            if (actor := chance.choice(actors)).may_go_on:
                actor.step()
        store.expire(actors.pop(chance.randrange(len(actors))).session.id)
        if chance.random() < 0.5:
            while able := [actor for actor in actors if actor.may_go_on]:
                chance.choice(able).step()
            assert [actor.done for actor in actors] == [n < 3 for n in range(len(actors))]


def two_free_places(store):
    """Return the two waiters of a semaphore whose holders have just left."""
    actors = [enter(store, Queue("semaphore", "s", places=2)) for _ in range(4)]
    for actor in actors:
        actor.run()
    for holder in actors[:2]:
        store.expire(holder.session.id)
    return actors[2:]


def test_stalled_waiter_does_not_block_the_next_from_a_free_permit(store):
    _stopped, second = two_free_places(store)
    assert second._next.seconds == STALLED_S

    second.step()  # its watch ends without an event

    assert isinstance(second.run(), Held)


def test_waiter_gets_its_permit_although_it_cannot_wake_the_next_one(store):
    first, _ = two_free_places(store)
    first.fails = lambda request: OverQuota("as scripted") if request["op"] == "set" else None

    assert isinstance(first.run(), Held)


def test_waiter_whose_key_is_deleted_during_acquire_queues_again(store):
    first, _ = two_free_places(store)
    first.step()
    first.step()  # it has read the queue
    [key] = [key for key, session in store.bound.items() if session == first.session.id]
    store.delete(key)

    assert first.run().fence.key != key
    assert key not in store.values
