"""The steps of ``@cached`` in any order, against a fake store."""

import math
import random
from typing import Any

import pytest

from raftcache.client import Client
from raftcache.client.recipes import outages
from raftcache.client.recipes.caching import Caching, Found, cached
from raftcache.client.recipes.claims import OpenClaims
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.errors import NoSpace, OutcomeUnknown, OverQuota, TooLarge, Unreachable
from tests.support.effort import scaled
from tests.support.fake_node import FakeNode, refusal
from tests.support.memory_store import MemoryStore, refusing
from tests.support.waiting import BOUND_S

from .actor import Actor

ATTEMPTS = 2


class NoCluster:
    """A client that only records what it should delete in the background."""

    _routing = None

    def __init__(self) -> None:
        self.cleared: list[bytes] = []

    def _cached_slots(self) -> None:
        return None

    def _delete_later(self, _session: Session, spec: RequestSpec[Any]) -> None:
        *_, delete = spec.fields["ops"]
        self.cleared.append(delete["if_value"])


class KnownOutage(outages.Outage):
    """An outage that never ends, because it does not probe the cluster."""

    def __init__(self) -> None:
        super().__init__(["tcp://127.0.0.1:1"])
        self.silent_s = math.inf

    def expect_answer(self, _attempt: outages.Attempt) -> None:
        pass

    def begin(self, _patience: float = 0) -> None:
        self.is_known = True


@pytest.fixture(autouse=True)
def no_deletion_at_exit(monkeypatch):
    monkeypatch.setattr(OpenClaims, "add", lambda *_: None)


def slow(x: int) -> int:
    return x


def caching(function: Any = slow, **options: Any) -> Caching:
    with Client("tcp://127.0.0.1:1") as client:
        made = {"ttl": 60, "stale": 0, "wait": 30, "patience": 900, "key": None, **options}
        cache = Caching(client, function, **made)
    cache._client, cache._outage = NoCluster(), KnownOutage()
    outages._by_client[cache._client] = cache._outage
    return cache


def test_one_caller_computes_while_the_others_wait_for_its_result(store):
    cache = caching()
    key = cache.key_of((1,), {})
    first = Actor(store, lambda: cache.look_up(key, []))
    second = Actor(store, lambda: cache.look_up(key, []))
    found = first.run()
    assert found.value is None
    assert found.claim is not None
    assert second.run() is None

    first.begin_again(lambda: cache.end(found, key, cache.encode(5))).run()

    assert second.run() == Found(cache.encode(5))
    assert set(store.values) == {key}


@pytest.mark.parametrize("seed", range(scaled(60)))
def test_in_any_order_a_result_is_computed_once(seed, store):
    chance, cache = random.Random(seed), caching()
    computed = []
    actors = [Actor(store, lambda: cache.look_up(b"k", [])) for _ in range(5)]

    while able := [actor for actor in actors if actor.may_go_on]:
        actor = chance.choice(able)
        actor.step()
        found = actor.result
        if actor.done and isinstance(found, Found) and found.value is None:
            computed.append(actor)
            actor.result = None
            actor.begin_again(lambda found=found: cache.end(found, b"k", b"5"))

    assert len(computed) == 1
    assert all(actor.done and actor.error is None for actor in actors)
    assert set(store.values) == {b"k"}


def waiters(store, cache, count=3, key=b"k"):
    actors = [Actor(store, lambda: cache.look_up(key, [])) for _ in range(count)]
    assert [actor.run() for actor in actors] == [None] * count
    return actors


@pytest.mark.parametrize("end", ["interrupted", "dead", "invalidated"])
def test_one_waiter_takes_over_from_a_caller_that_did_not_finish(store, end):
    cache = caching()
    key = cache.key_of((1,), {})
    worker, found = claimed(store, cache, key)
    first, *others = waiters(store, cache, key=key)

    if end == "interrupted":
        worker.begin_again(lambda: cache.end(found, has_finished=False)).run()
    elif end == "dead":
        store.expire(worker.session.id)
    else:
        Actor(store, lambda: cache.invalidate((1,), {})).run()

    assert first.run().claim is not None
    assert [actor.run() for actor in others] == [None, None]


@pytest.mark.parametrize(("readable", "warnings"), [((), 1), (("get",), 0)])
def test_a_client_that_may_not_even_read_is_warned_once(readable, warnings, caplog):
    def answer(_node, request):
        if request["op"] in readable:
            return {"found": False, "store_rev": 1}
        return refusal("forbidden", message="the user ada has no access")

    with FakeNode(answer) as node, Client(node.endpoint) as client:
        function = cached(client, ttl=60, patience=BOUND_S)(slow)
        assert (function(1), function(2)) == (1, 2)

    assert caplog.text.count("the user ada has no access") == warnings


@pytest.mark.parametrize("error", [None, TooLarge, OverQuota, NoSpace])
def test_no_waiter_waits_again_after_an_exception_or_a_refused_result(store, error, caplog):
    cache = caching()
    worker, found = claimed(store, cache)
    first, *others = waiters(store, cache)
    store.refuse = refusing(
        store, lambda op: refusal(error.code) if (op["op"], op["key"]) == ("set", b"k") else None
    )

    worker.begin_again(lambda: cache.end(found, b"k", error and b"5")).run()

    assert first.run().claim is not None
    assert [actor.run() for actor in others] == [Found(None)] * 2
    assert ("slow was not stored" in caplog.text) == (error is not None)
    waiters(store, cache)  # later callers wait for the new claim


def test_a_waiter_notices_an_exception_between_its_watch_and_its_check(store):
    cache = caching()
    worker, found = claimed(store, cache)
    [waiter] = waiters(store, cache, 1)
    waiter.step()  # the watch ends without an event

    worker.begin_again(lambda: cache.end(found)).run()
    claimed(store, cache)

    assert waiter.run() == Found(None)


def test_a_waiter_continues_its_watch_after_the_history_was_compacted(store):
    cache = caching()
    worker, found = claimed(store, cache)
    [waiter] = waiters(store, cache, 1)
    store.set(b"other", b"v")
    store.compact()
    waiter.step()
    assert waiter.run() is None

    worker.begin_again(lambda: cache.end(found)).run()
    claimed(store, cache)

    assert waiter.run() == Found(None)


@pytest.mark.parametrize("timeouts", [ATTEMPTS - 1, ATTEMPTS])
@pytest.mark.parametrize("operation", ["get", "set", "batch"])
def test_a_timeout_while_other_calls_are_answered_is_no_outage(store, operation, timeouts):
    """Many threads that open their connections at once delay each other."""
    cache, errors = caching(), [Unreachable("as scripted")] * timeouts

    def fail(request):
        if request["op"] != operation or not errors:
            return None
        Actor(store, lambda: cache.look_up(b"other%d" % len(errors), [])).run()
        return errors.pop()

    worker = Actor(store, lambda: cache.look_up(b"k", []))
    worker.fails = fail
    found = worker.run()
    if found.claim is not None:
        worker.begin_again(lambda: cache.end(found, b"k", b"5")).run()

    assert (b"k" in store.values) == (timeouts < ATTEMPTS)
    assert not cache._outage.is_known


def test_a_waiter_keeps_waiting_while_other_calls_are_answered(store):
    cache = caching()
    claimed(store, cache)
    [waiter] = waiters(store, cache, 1)

    def fail(_request):
        Actor(store, lambda: cache.look_up(b"other", [])).run()
        return Unreachable("as scripted")

    waiter.fails = fail
    for _ in range(4 * ATTEMPTS):
        waiter.step()

    assert not waiter.done


def test_a_call_whose_own_read_was_answered_still_notices_an_outage(store):
    cache = caching()
    actor = Actor(store, lambda: cache.look_up(b"k", []))
    actor.step()
    cache._outage.answered_s[False] -= cache._patience
    actor.fails = lambda _request: Unreachable("as scripted")

    assert actor.run() == Found(None)
    assert cache._outage.is_known


@pytest.mark.parametrize("kept", [b"\xa3old", b"\xc1"])
def test_cached_value_of_another_type_is_recomputed(kept, store):
    cache = caching()
    store.set(b"k", kept)
    actor = Actor(store, lambda: cache.look_up(b"k", []))

    found = actor.run()
    assert found.value is None
    assert found.claim is not None
    actor.begin_again(lambda: cache.end(found, b"k", cache.encode(5))).run()
    assert Actor(store, lambda: cache.look_up(b"k", [])).run() == Found(cache.encode(5))


def test_a_coroutine_function_needs_the_other_decorator():
    async def awaited() -> int:
        return 1

    with Client("tcp://127.0.0.1:1") as client, pytest.raises(TypeError, match="async_cached"):
        cached(client, ttl=1)(awaited)


def test_a_result_that_is_being_computed_is_not_stored_after_an_invalidation(store):
    """It may have been computed from data that have changed since."""
    cache = caching()
    key = cache.key_of((1,), {})
    slow, next_one = (Actor(store, lambda: cache.look_up(key, [])) for _ in range(2))
    found = slow.run()
    assert next_one.run() is None

    Actor(store, lambda: cache.invalidate((1,), {})).run()

    slow.begin_again(lambda: cache.end(found, key, b"old")).run()
    assert key not in store.values
    assert next_one.run().claim is not None


def test_result_is_not_stored_after_the_claim_is_lost(store):
    cache = caching()
    slow = Actor(store, lambda: cache.look_up(b"k", []))
    found = slow.run()
    store.expire(slow.session.id)

    slow.begin_again(lambda: cache.end(found, b"k", b"old")).run()

    assert b"k" not in store.values


def test_failed_lookup_is_a_miss_without_a_claim(store):
    cache, other = caching(), caching()
    actor = Actor(store, lambda: cache.look_up(b"k", []))
    actor.fails = lambda _request: OutcomeUnknown("no answer")

    assert actor.run() == Found(None)
    assert Actor(store, lambda: other.look_up(b"k", [])).run().claim is not None


def test_an_old_result_is_used_while_one_worker_computes_the_next(store):
    cache = caching(ttl=60, stale=30)
    worker, found = claimed(store, cache)
    worker.begin_again(lambda: cache.end(found, b"k", b"5")).run()
    assert store.ask("get", key=b"k")["ttl_ms"] == 90_000

    def look_up() -> Found:
        found = worker.begin_again(lambda: cache.look_up(b"k", [])).run()
        assert isinstance(found, Found)
        return found

    store.ask("expire", key=b"k", ttl_ms=30_001)
    assert look_up() == Found(b"5")
    assert not [key for key in store.values if key.endswith(b"!")]
    store.ask("expire", key=b"k", ttl_ms=30_000)
    next_one = look_up()
    assert next_one.value is None
    assert next_one.claim is not None
    assert look_up() == Found(b"5"), "the others get the old one"
    worker.begin_again(lambda: cache.end(next_one, b"k", b"6")).run()
    assert look_up() == Found(b"6")
    assert cache._client.cleared == []


def test_no_requests_are_sent_during_a_known_outage(store):
    cache = caching()
    worker, found = claimed(store, cache)
    cache._outage.begin()
    asked = list(store.requests)

    worker.begin_again(lambda: cache.end(found, b"k", b"5")).run()
    assert worker.begin_again(lambda: cache.look_up(b"other", [])).run() == Found(None)

    assert store.requests == asked
    assert cache._client.cleared == [found.claim.token]


def test_waiter_stops_waiting_when_an_outage_begins(store):
    cache = caching()
    claimed(store, cache)
    waiting = Actor(store, lambda: cache.look_up(b"k", []))
    assert waiting.run() is None
    cache._outage.begin()
    waiting.fails = lambda request: pytest.fail(f"asks for {request}")

    while not waiting.done:
        waiting.step()

    assert waiting.result == Found(None)


@pytest.mark.parametrize("error", [TooLarge("as scripted"), Unreachable("as scripted")])
def test_only_a_cluster_that_does_not_answer_is_an_outage(error):
    store, cache = MemoryStore(), caching()
    actor = Actor(store, lambda: cache.look_up(b"k", []))
    actor.fails = lambda _request: error

    assert actor.run() == Found(None)
    assert cache._outage.is_known == isinstance(error, Unreachable)


def claimed(store: MemoryStore, cache: Caching, key: bytes = b"k") -> tuple[Actor, Found]:
    actor = Actor(store, lambda: cache.look_up(key, []))
    found = actor.run()
    assert found.claim is not None
    return actor, found


def test_oversized_result_releases_the_claim(store):
    cache = caching()
    worker, found = claimed(store, cache)
    worker.fails = lambda request: TooLarge("as scripted") if request["op"] == "batch" else None

    worker.begin_again(lambda: cache.end(found, b"k", b"5")).run()

    assert cache._client.cleared == [found.claim.token]
    assert not cache._outage.is_known


@pytest.mark.parametrize("recipe", ["keep", "release"])
@pytest.mark.parametrize(
    "error", [Unreachable("as scripted"), OutcomeUnknown("as scripted"), ValueError("closed")]
)
def test_claim_is_cleared_later_if_its_release_fails(recipe, error, store):
    """Otherwise the claim would last as long as the session, and delay every other caller."""
    cache = caching()
    worker, found = claimed(store, cache)
    worker.fails = lambda _request: error
    steps = cache.end(found, b"k", b"5") if recipe == "keep" else cache.end(found)
    worker.begin_again(lambda: steps).run()

    assert cache._client.cleared == [found.claim.token]


def test_claim_with_an_unknown_outcome_is_cleared(store):
    cache = caching()
    actor = Actor(store, lambda: cache.look_up(b"k", []))
    actor.fails = lambda request: OutcomeUnknown("as scripted") if request["op"] == "set" else None

    assert actor.run() == Found(None)
    assert len(cache._client.cleared) == 1


def test_claim_held_by_another_caller_is_not_cleared(store):
    cache, other = caching(wait=0), caching(wait=0)
    claimed(store, cache)

    for one in (cache, other):
        assert Actor(store, lambda one=one: one.look_up(b"k", [])).run() == Found(None)
        assert one._client.cleared == []


def test_claim_of_another_worker_is_never_released(store):
    cache = caching()
    worker, found = claimed(store, cache)
    store.expire(worker.session.id)
    _, newer = claimed(store, cache)
    assert newer.claim is not None

    worker.begin_again(lambda: cache.end(found, b"k", b"old")).run()
    assert store.values == {b"k!": newer.claim.token}
    worker.begin_again(lambda: cache.end(found)).run()
    assert store.values == {b"k!": newer.claim.token}


def test_invalid_cache_key_result_or_ttl_raises_type_error():
    with pytest.raises(TypeError, match="it must return a str"):
        caching(key=lambda x: x).key_of((7,), {})
    with pytest.raises(TypeError, match=r"the result of .*slow cannot be stored"):
        caching().encode(object())
    with pytest.raises(TypeError, match=r"cannot be stored: Expected `int`, got `str`"):
        caching().encode("not what it says")
    with pytest.raises(TypeError, match="ttl is '60': it must be a number of seconds"):
        caching(ttl="60")
