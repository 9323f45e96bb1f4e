"""Many threads use the same objects at once. ``test_free_threading`` runs this without the GIL."""

import pickle
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client import Client, NearCache, Session, recipes
from raftcache.client.requests.sessions import WINDOW
from raftcache.client.weak_set import SharedWeakSet
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

THREADS = 6


@pytest.fixture(autouse=True)
def _switch_often():
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    yield
    sys.setswitchinterval(interval)


@pytest.fixture
def client(caplog):
    with MemoryNode() as node, Client(node.endpoint, timeout=BOUND_S, session_ttl=600) as made:
        yield made
    assert [record.message for record in caplog.get_records("call") if record.exc_info] == []


def in_threads(work, rounds):
    """Call ``work(thread_number)`` ``rounds`` times in each thread, and return all results."""

    def repeat(number):
        return [work(number) for _ in range(rounds)]

    with ThreadPoolExecutor(THREADS) as pool:
        return [result for results in pool.map(repeat, range(THREADS)) for result in results]


@pytest.mark.slow
def test_each_write_has_its_own_sequence_number(client):
    sums = in_threads(lambda _: client.incr("n"), 50)

    assert sorted(sums) == list(range(1, THREADS * 50 + 1))
    assert client.session().numbers.free == WINDOW


def test_a_near_cache_counts_every_read(client):
    near = NearCache(client, "", max_age=600)

    in_threads(lambda _: near.get("k"), 5_000)

    stats = near.stats()
    assert stats.hits + stats.misses == THREADS * 5_000
    assert near.stats() == stats


@pytest.mark.slow
def test_near_caches_come_and_go_while_another_one_evicts(client):
    shared = NearCache(client, "", max_entries=2)

    def write_and_read(number):
        value = b"%d" % shared.incr(f"k{number}")
        with NearCache(client, "k") as own:
            return own.get(f"k{number}") == shared.get(f"k{number}") == value

    assert all(in_threads(write_and_read, 10))


@pytest.mark.slow
def test_each_thread_releases_its_own_place_of_a_semaphore_object(client):
    semaphore = recipes.Semaphore(client, "s", THREADS, on_risk=lambda _held: None)

    def hold_twice(_number):
        with semaphore as first:
            first.check()
        second = semaphore.acquire()
        semaphore.release()
        return first.given_back and second.given_back

    assert all(in_threads(hold_twice, 10))
    assert semaphore.contenders().holders == []
    assert client._listeners == []


def test_a_session_is_checked_and_pickled_while_keys_are_tracked():
    session = Session(1, 1_000, 0)

    def track(number):
        bound = session.track(b"k", number)
        return bound in session.tracked() and pickle.dumps(session)

    assert all(in_threads(track, 300))
    assert session.tracked() == []


def test_a_weak_set_is_iterated_while_it_changes():
    class Item:
        pass

    items = SharedWeakSet()

    def add(_number):
        items.add(item := Item())
        return item in list(items)

    assert all(in_threads(add, 1_000))
    assert list(items) == []
