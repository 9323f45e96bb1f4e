"""The main features of the client, with three real nodes. Two clients take part in each."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client import Compare, Fenced, Incr, NearCache, Set
from raftcache.client.recipes import QueueStats, cached
from tests.support.clients import connected
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes


@pytest.fixture
def client(raft_cluster):
    with connected("async", *raft_cluster.endpoints, session_ttl=600) as made:
        yield made


@pytest.fixture
def other(raft_cluster):
    return raft_cluster.client(timeout=BOUND_S)


@pytest.mark.feature("ttl")
def test_key_expires_after_its_time_to_live(client, other):
    client.set("long", "v", ttl=3_600)
    client.set("short", "v", ttl=0.05)

    wait_until(lambda: list(other.keys()) == [b"long"])
    assert 0 < other.ttl("long") <= 3_600


@pytest.mark.feature("watch")
def test_watch_reports_each_change_of_its_keys(client, other):
    with other.watch(prefix="w/") as watch:
        client.batch([Set("w/a", "1"), Set("elsewhere", "1"), Set("w/b", "1", ttl=0.05)])
        events = [watch.next(BOUND_S) for _ in range(3)]

    changes = [(event.kind, event.key) for event in events]
    assert changes == [("set", b"w/a"), ("set", b"w/b"), ("expire", b"w/b")]


@pytest.mark.feature("transactions")
def test_only_one_of_two_transactions_with_the_same_condition_succeeds(client, other):
    compare = [Compare("a", "mod_rev", "=", other.set("a", "10"))]

    results = [one.txn(compare, [Incr("a", -3), Incr("b", 3)]) for one in (client, other)]

    assert [result.succeeded for result in results] == [True, False]
    assert other.get_many(["a", "b"]) == {"a": b"7", "b": b"3"}


@pytest.mark.feature("locks")
def test_lock_of_a_stalled_holder_passes_on_and_its_fence_is_rejected(raft_cluster, client):
    with connected("sync", *raft_cluster.endpoints, session_ttl=1.0) as stalled:
        first = stalled.lock("l").acquire(BOUND_S)
        stalled._keepalive.close()

        with client.recipe("Lock", "l", timeout=BOUND_S) as second:
            client.set("doc", "second", fence=second.fence)
            with pytest.raises(Fenced):
                client.set("doc", "first", fence=first.fence)

    assert (first.lost, client.get("doc")) == (True, b"second")


@pytest.mark.feature("queue")
def test_job_of_a_worker_that_has_ended_goes_to_the_next_one(client, other):
    queue = other.queue("mail")
    queue.put("job")
    assert client.recipe("WorkQueue", "mail").get(BOUND_S).attempt == 1
    client.close()

    with queue.get(BOUND_S) as job:
        assert (job.value, job.attempt) == (b"job", 2)
    assert queue.stats() == QueueStats(0, 0, 0)


@pytest.mark.feature("bulk")
def test_more_keys_than_fit_in_one_request_are_written_read_and_deleted(client, other):
    values = {b"k%04d" % number: b"%d" % number for number in range(1_003)}

    client.set_many(values)

    assert other.get_many(values) == dict(other.items(reverse=True)) == values
    assert client.delete_many(values) == len(values)


@pytest.mark.feature("near cache")
def test_near_cache_answers_from_memory_and_follows_changes(client, other):
    with NearCache(other, "p/") as near:
        for value in (b"1", b"2"):
            client.set("p/a", value)
            wait_until(lambda value=value: near.get("p/a") == value and near.stats().hits)


def test_a_result_is_computed_once_in_the_whole_cluster(raft_cluster):
    calls, together = [], threading.Barrier(4)

    def work(client):
        @cached(client, ttl=600, wait=BOUND_S, patience=BOUND_S)
        def slow(x):
            calls.append(x)
            return {"x": x}

        together.wait(BOUND_S)
        return slow(7)

    with ThreadPoolExecutor(4) as pool:
        results = pool.map(work, [raft_cluster.client(timeout=BOUND_S) for _ in range(4)])

    assert (list(results), calls) == ([{"x": 7}] * 4, [7])
