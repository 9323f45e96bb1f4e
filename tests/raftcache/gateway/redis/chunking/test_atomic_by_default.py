"""A bulk write is atomic or refused, unless the setting or a full disk lets it run key by key."""

import pytest
from msgspec.structs import force_setattr

from raftcache.gateway.redis.chunking import atomic, key_writes, large_transactions
from raftcache.node import status
from raftcache.status import Disk
from tests.support.redis_cluster import Cluster, run

LIMIT = 150
NAMES = [f"key{number}" for number in range(LIMIT + 1)]
OK = b"+OK\r\n"


def mset(names, value="new"):
    return "MSET " + " ".join(f"{name} {value}" for name in names)


def names_both_ways_out(reply):
    ways = b"a pipeline without a transaction", b"`gateway.large_transactions: split`"
    return all(way in reply for way in ways)


def is_step(request):
    return request["op"] == "redis_transaction"


@pytest.fixture(autouse=True)
def _low_limits(monkeypatch):
    monkeypatch.setattr(atomic, "TRANSACTION_KEYS_MAX", LIMIT)
    monkeypatch.setattr(large_transactions, "REQUEST_WORK_MAX", 100)
    monkeypatch.setattr(large_transactions, "GROUP_OPS_MAX", 100)
    for module in (large_transactions, key_writes):
        monkeypatch.setattr(module, "CHUNK_BYTES_MAX", 4_000)


@pytest.fixture
def cluster(request):
    """Return a cluster with one key more than a transaction may change."""
    with Cluster(large_transactions=getattr(request, "param", "refuse")) as running:
        assert run(running.wire, f"{mset(NAMES[:-1], 'old')}; SET {NAMES[-1]} old") == [OK, OK]
        yield running


@pytest.fixture
def _too_large_for_a_request(monkeypatch):
    async def no_results(*_arguments):
        return None

    monkeypatch.setattr(atomic, "_in_one_request", no_results)


CALLS = {
    "MSET": mset,
    "DEL": lambda names: f"DEL {' '.join(names)} missing",
    "UNLINK": lambda names: f"UNLINK {' '.join(names)}",
    "EXEC": lambda names: f"MULTI; {mset(names)}; EXEC",
}


def count_old(cluster):
    return list(cluster.store.values.values()).count(b"old")


@pytest.mark.parametrize("call", CALLS)
def test_a_call_is_atomic_up_to_the_limit_and_refused_beyond_it(cluster, call):
    *_, refusal, after = run(cluster.wire, f"GET key0; {CALLS[call](NAMES)}; GET key0")

    assert refusal.startswith(b"-ERR at most 150 keys can change at once: ")
    assert refusal.count(b"nothing was changed") == 1
    assert names_both_ways_out(refusal)
    assert (after, count_old(cluster)) == (b"$3\r\nold\r\n", LIMIT + 1)

    rev = cluster.store.rev
    assert b"-" not in run(cluster.wire, CALLS[call](NAMES[:-1]))[-1]
    assert (cluster.store.rev, count_old(cluster)) == (rev + 1, 1)


@pytest.mark.parametrize("cluster", ["split"], indirect=True)
@pytest.mark.parametrize("call", CALLS)
def test_with_the_setting_a_call_runs_key_by_key(cluster, call):
    assert b"-" not in run(cluster.wire, CALLS[call](NAMES))[-1]
    assert count_old(cluster) == 0


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.usefixtures("_too_large_for_a_request")
def test_a_call_is_refused_if_the_nodes_find_it_too_large(cluster, call):
    cluster.refuse(is_step, "too_large")

    assert names_both_ways_out(run(cluster.wire, CALLS[call](NAMES[:-1]))[-1])
    assert count_old(cluster) == LIMIT + 1


@pytest.mark.parametrize("call", CALLS)
def test_on_a_full_disk_only_deletions_run_key_by_key(cluster, call, monkeypatch):
    monkeypatch.setattr(status, "_disk", lambda *_: Disk(is_short=True))

    reply = run(cluster.wire, CALLS[call](NAMES))[-1]

    deletes = call in {"DEL", "UNLINK"}
    assert (reply == b":151\r\n") == deletes
    assert count_old(cluster) == (0 if deletes else LIMIT + 1)


@pytest.mark.parametrize("code", ["no_space", "forbidden"])
@pytest.mark.usefixtures("_too_large_for_a_request")
def test_large_reads_work_without_large_transactions(cluster, code):
    cluster.refuse(is_step, code)
    names = " ".join(NAMES)

    values, count, *_, executed = run(
        cluster.wire, f"MGET {names}; EXISTS {names}; MULTI; MGET {names}; EXEC"
    )

    assert (values.count(b"old"), count) == (LIMIT + 1, b":151\r\n")
    assert executed == b"*1\r\n" + values


@pytest.mark.parametrize("count", [20, 90, LIMIT], ids=["small", "one request", "large"])
@pytest.mark.parametrize("cluster", ["refuse", "split"], indirect=True)
@pytest.mark.parametrize("call", ["MSET", "EXEC"])
def test_more_than_the_cache_changes_nothing_without_the_setting(cluster, call, count, request):
    force_setattr(cluster.store.server.limits, "cache_bytes", 300_000)
    force_setattr(cluster.store.server.limits, "eviction", "allkeys-lru")
    names = [f"other{number}" for number in range(count)]
    command = mset(names, "v" * 20_000)

    reply = run(cluster.wire, command if call == "MSET" else f"MULTI; {command}; EXEC")[-1]

    if request.node.callspec.params["cluster"] == "split":
        assert reply.endswith(OK)
    else:
        assert reply.startswith(b"-OOM ")
        assert names_both_ways_out(reply)
        assert sorted(cluster.names) == sorted(NAMES)
