"""A waiting call is woken by the event that it waits for, without relying on a timer.

The event happens either while the watch request is waiting at the node, or before that request
reaches the node.
"""

from contextlib import ExitStack

import pytest

from raftcache.client import AsyncNearCache, NearCache
from raftcache.client.locks import lease_queue
from tests.support.clients import connected
from tests.support.key_events import KEY_EVENTS
from tests.support.lost_requests import LONG_S, LossyNode

LEASES = {"Lock": [], "Semaphore": [2], "Election": []}


@pytest.fixture
def node():
    with LossyNode() as running:
        yield running


@pytest.fixture
def other(node):
    """Return a function that creates another blocking client."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(connected("sync", node, session_ttl=600))


@pytest.fixture
def client(kind, node, monkeypatch):
    monkeypatch.setattr(lease_queue, "LOOK_S", LONG_S)
    monkeypatch.setattr(lease_queue, "STALLED_S", LONG_S)
    with connected(kind, node, session_ttl=600) as made:
        yield made


@pytest.fixture(params=["held", "on its way"])
def wake(request, node, client):
    """Return a function that starts a call and triggers an event once the call is waiting.

    The function returns the result of the call.
    """

    def run(call, event):
        earlier = len(node.requests)
        if request.param == "on its way":
            node.loses = lambda sent: sent["op"] == "watch"
        future = client.begin(call)
        client.until(lambda: any(sent["op"] == "watch" for sent in node.requests[earlier:]))
        assert not future.done()
        event()
        node.deliver_late()
        return client.finish(future)

    return run


@pytest.mark.slow
@pytest.mark.parametrize("end", ["release", "close", "delete"])
@pytest.mark.parametrize(("name", "holder"), [*((name, 0) for name in LEASES), ("Semaphore", 1)])
def test_a_waiter_gets_the_place_of_a_holder(client, other, wake, name, holder, end):
    holders = [other() for _ in range(sum(LEASES[name]) or 1)]
    leases = [each.recipe(name, "name", *LEASES[name]) for each in holders]
    places = [lease.acquire() for lease in leases]
    ends = {
        "release": leases[holder].release,
        "close": holders[holder].close,
        "delete": lambda: holders[holder].delete(places[holder].fence.key),
    }

    held = wake(client.recipe(name, "name", *LEASES[name]).inner.acquire, ends[end])

    assert not held.lost


@pytest.mark.parametrize("name", LEASES)
def test_a_waiter_moves_up_if_the_one_before_it_leaves(client, other, wake, name):
    holder = other()
    lease = holder.recipe(name, "name", *LEASES[name])
    for _ in range(sum(LEASES[name]) or 1):
        key = lease.acquire().fence.key
    holder.set(key + b"-waiter", b"", bind=True)

    def leave():
        holder.delete(key + b"-waiter")
        holder.delete(key)

    assert not wake(client.recipe(name, "name", *LEASES[name]).inner.acquire, leave).lost


JOB_EVENTS = {
    "put": lambda _, jobs, job: (job.ack(), jobs.put(b"job")),
    "delayed put": lambda _, jobs, job: (job.ack(), jobs.put(b"job", delay=0.05)),
    "put after clear": lambda _, jobs, _job: (jobs.clear(), jobs.put(b"job")),
    "release": lambda _, _jobs, job: job.release(),
    "delayed release": lambda _, _jobs, job: job.release(delay=0.05),
    "postpone": lambda _, _jobs, job: job.postpone(),
    "delayed postpone": lambda _, _jobs, job: job.postpone(0.05),
    "end of the session": lambda worker, _jobs, _job: worker.close(),
}


@pytest.mark.slow
@pytest.mark.parametrize("event", JOB_EVENTS)
@pytest.mark.parametrize("has_later_job", [False, True])
def test_an_idle_worker_gets_a_job(client, other, wake, event, has_later_job):
    worker = other()
    jobs = worker.queue("mail")
    if has_later_job:
        jobs.put(b"later", delay=6_000)
    jobs.put(b"job")
    job = jobs.get()

    found = wake(client.queue("mail").get, lambda: JOB_EVENTS[event](worker, jobs, job))

    assert found.value == b"job"


def test_an_idle_worker_gets_a_job_that_is_retried(client, other, wake):
    jobs = other().queue("mail", max_attempts=1)
    job_id = jobs.put(b"job")
    jobs.get().release()

    assert wake(client.queue("mail").get, lambda: jobs.retry(job_id)).id == job_id


@pytest.mark.parametrize("event", KEY_EVENTS, ids=str)
def test_a_watch_sees_a_change(client, other, wake, event):
    writer = other()
    event.prepare(writer)

    with client.wrap(client.watch("a")) as watch:
        assert wake(watch.next, lambda: event.cause(writer)).key == b"a"


@pytest.mark.parametrize("event", KEY_EVENTS, ids=str)
def test_a_near_cache_sees_a_change_of_a_key_that_it_has(client, other, event):
    writer = other()
    event.prepare(writer)
    near = client.wrap((AsyncNearCache if client.loop else NearCache)(client.inner, "a"))
    client.until(lambda: near.get("a") == b"1" and near.stats().hits)

    event.cause(writer)

    client.until(lambda: near.get("a") == event.value)
    assert near.get("a") == event.value


@pytest.mark.parametrize("waiter", ["lock", "queue", "watch"])
def test_a_waiter_outlasts_the_timers_that_renew_its_wait(client, node, other, monkeypatch, waiter):
    monkeypatch.setattr(lease_queue, "LOOK_S", 0.05)
    for name in ("watch.HOLD_MS", "change_waits.HOLD_MS", "change_waits.IDLE_HOLD_MS"):
        monkeypatch.setattr(f"raftcache.client.{name}", 20)
    writer = other()
    lock = writer.lock("name")
    lock.acquire()
    with client.wrap(client.watch("a")) as watch:
        call, event = {
            "lock": (client.lock("name").acquire, lock.release),
            "queue": (client.queue("mail").get, lambda: writer.queue("mail").put(b"job")),
            "watch": (watch.next, lambda: writer.set("a", b"1")),
        }[waiter]
        future = client.begin(call)
        client.until(lambda: sum(sent["op"] == "watch" for sent in node.requests) > 12)
        assert not future.done()

        event()

        assert client.finish(future) is not None
