"""What commands answer during a failover, without a majority, and when the cache is full."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from orchestrator.hosting.temporary import TemporaryCluster
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

OK = b"+OK\r\n"
PATIENT = "raft: {election_timeout: 1s-2s}\n"


def count_until(wire, seen, stop):
    """Read and increment a key in transactions; the last one begins after ``stop`` is set."""
    is_last = False
    while not is_last:
        is_last, number = stop.is_set(), len(seen)
        reply = wire.ask_all([["MULTI"], ["GET", "n"], ["INCR", "n"], ["EXEC"]])[3]
        assert reply == b"*2\r\n$%d\r\n%d\r\n:%d\r\n" % (len(str(number)), number, number + 1)
        seen.append(number)


def test_a_failover_is_a_delay_and_without_a_majority_commands_fail():
    with TemporaryCluster(3, shape=PATIENT, signals=False) as cluster:
        cluster.up()
        endpoints = list(cluster.endpoints.values())
        seen, stop = [], threading.Event()
        with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
            assert wire.ask("SET", "n", 0) == OK
            with ThreadPoolExecutor() as pool:
                counting = pool.submit(count_until, wire, seen, stop)
                try:
                    wait_until(lambda: seen or counting.done())
                    cluster.cluster.kill("leader", wait=False)
                finally:
                    stop.set()
                counting.result()

        cluster.cluster.kill("one", wait=False)
        with RedisGateway(endpoints, timeout_ms=300) as gateway, gateway.wire() as wire:
            wait_until(lambda: wire.ask("GET", "n").startswith(b"-UNAVAILABLE "))
            for command in ["MGET n n", "KEYS *", "SCAN 0", "WATCH n"]:
                assert wire.ask(*command.split()).startswith(b"-UNAVAILABLE "), command
            for command in ["INCR n", "DEL n", "FLUSHALL"]:
                reply = wire.ask(*command.split())
                assert b"the write was not applied" in reply, command


def test_a_full_cache_refuses_writes_but_allows_reads_and_deletions():
    shape = "storage: {durability: memory}\ncache: {max_bytes: 4MiB, eviction: none}\n"
    value = bytes(500_000)
    with TemporaryCluster(1, shape=shape, signals=False) as cluster:
        cluster.up()
        with RedisGateway(list(cluster.endpoints.values())) as gateway, gateway.wire() as wire:
            replies = wire.ask_all([["SET", number, value] for number in range(10)])
            full = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"
            assert replies == [OK] * 8 + [full] * 2
            for command in (["APPEND", 0, value], ["COPY", 0, "a"], ["SETNX", "a", value]):
                assert wire.ask(*command) == full, command[0]

            assert wire.ask("STRLEN", 0) == b":500000\r\n"
            assert wire.ask_all([["EXPIRE", 0, 100_000], ["RENAME", 0, "a"]]) == [b":1\r\n", OK]
            swap = [["MULTI"], ["SET", "x", value], ["DEL", 2], ["EXEC"]]
            assert wire.ask_all(swap)[3] == b"*2\r\n+OK\r\n:1\r\n"
            script = "redis.call('DEL', KEYS[1]); return redis.call('SET', KEYS[2], ARGV[1])"
            assert wire.ask("EVAL", script, 2, "x", "y", value) == OK
            assert wire.ask("EVAL", script, 2, "x", "z", value) == full
            assert wire.ask_all([["WATCH", 1], ["MULTI"], ["DEL", 1], ["EXEC"]])[3][:1] == b"*"
            assert wire.ask("SET", "b", value) == OK
