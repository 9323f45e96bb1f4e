"""HyperLogLogs have the bytes and the counts of Redis, and write as little as possible."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from msgspec.structs import force_setattr

from raftcache.gateway.redis.limits import COMPUTED_PER_COMMIT_MAX, SCRIPTS_PER_COMMIT_MAX
from raftcache.gateway.redis.scripts import group_runs
from tests.support.effort import scaled
from tests.support.redis_cluster import OK, Cluster, operations_in, run
from tests.support.redis_gateway import RedisGateway, Wire
from tests.support.waiting import BOUND_S

OUTDATED = bytes(7) + b"\x80"
DENSE = b"HYLL\0\0\0\0" + OUTDATED
SPARSE = b"HYLL\1\0\0\0" + OUTDATED
DENSE_BYTES = 12_304
HIGH_RANK = bytes.fromhex("19c2691fccd06006")
"""An element whose hash is zero. Its rank is too high for the sparse encoding."""


@pytest.fixture
def theirs(real_redis):
    with Wire(real_redis) as connection:
        connection.ask("FLUSHALL")
        yield connection


@pytest.fixture
def compare(wire, theirs):
    """Return a function that requires equal replies of the gateway and Redis, and returns them."""

    def ask_both(*commands):
        replies = wire.ask_all(commands)
        assert replies == theirs.ask_all(commands)
        return replies

    return ask_both


def value_at(wire, key):
    return wire.ask("GET", key).partition(b"\r\n")[2][:-2]


def dense_with(*ranks):
    """Return a dense value that repeats four ranks."""
    bits = sum(rank << 6 * position for position, rank in enumerate(ranks))
    return DENSE + bits.to_bytes(3, "little") * 4_096


@pytest.mark.slow
def test_a_value_becomes_dense_at_the_same_element_as_in_redis(compare):
    compare(["PFADD", "k", *range(1_600)], ["EXPIREAT", "k", 2**32])

    steps = [step for n in range(1_600, 1_750) for step in (["PFADD", "k", n], ["GET", "k"])]
    replies = compare(*steps)

    assert SPARSE in replies[1]
    assert DENSE in replies[-1]
    assert compare(["EXPIRETIME", "k"]) == [b":%d\r\n" % 2**32]


@pytest.mark.slow
def test_a_high_rank_makes_a_small_value_dense(compare):
    assert DENSE in compare(["PFADD", "k", "a", HIGH_RANK], ["GET", "k"], ["PFCOUNT", "k"])[1]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_neighboring_registers_are_joined_as_in_redis(compare, seed):
    choose = random.Random(seed)
    for _ in range(40):
        runs = bytes(choose.choices(b"\x00\x80\x84", [40, 4, 1], k=256))
        source = SPARSE + runs + b"\x7e\xff"
        compare(["SET", "source", source], ["PFMERGE", "k", "source"], ["GET", "k"])


@pytest.mark.parametrize("count", [0, 100, 5_000])
@pytest.mark.slow
def test_values_move_between_redis_and_the_gateway(wire, theirs, compare, count):
    for source, target in [(wire, theirs), (theirs, wire)]:
        source.ask_all([["DEL", "k"], ["PFADD", "k", *range(count)], ["PFCOUNT", "k"]])
        target.ask("SET", "k", value_at(source, "k"))

        replies = compare(["PFCOUNT", "k"], ["PFADD", "k", *"abcdefg"], ["PFCOUNT", "k"])

        assert int(replies[0][1:]) < int(replies[2][1:])


ODD_VALUES = {
    "empty": b"",
    "short header": SPARSE[:-1],
    "other magic": b"X" + SPARSE[1:] + b"\x7f\xff",
    "other encoding": b"HYLL\2" + SPARSE[5:] + b"\x7f\xff",
    "short dense": dense_with(0, 0, 0, 0)[:-1],
    "long dense": dense_with(0, 0, 0, 0) + b"\0",
    "no runs": SPARSE,
    "one register too few": SPARSE + b"\x7f\xfe",
    "one register too many": SPARSE + b"\x7f\xff\x80",
    "half a run": SPARSE + b"\x41",
    "longest sparse": SPARSE + b"\x40\0" * 16_384,
    "long tail": SPARSE + b"\x40\0" * 100_000,
    "damaged with a cached count": SPARSE[:8] + (7).to_bytes(8, "little"),
    "billions": dense_with(20, 21, 19, 25),
    "nearly saturated": dense_with(51, 51, 47, 49),
    "impossible ranks": dense_with(63, 52, 0, 9),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", ODD_VALUES)
def test_odd_and_damaged_values_get_the_replies_of_redis(compare, name):
    texts = ["PFCOUNT k", "PFCOUNT k k", "PFADD k", "PFADD k a", "PFMERGE k", "PFMERGE new k"]
    for command in [*map(str.split, texts), ["PFADD", "k", HIGH_RANK]]:
        compare(["SET", "k", ODD_VALUES[name]], command, ["GETRANGE", "k", 16, -1], ["GET", "new"])


def test_a_count_that_overflows_is_no_error(wire):
    wire.ask("SET", "k", dense_with(51, 51, 51, 51))

    assert wire.ask("PFCOUNT", "k") == b":%d\r\n" % -(2**63)


@pytest.mark.parametrize("command", ["PFADD k a", "PFADD k b", "PFADD k", "PFMERGE k"])
def test_watch_notices_the_same_writes_as_in_redis(compare, command):
    compare(["PFADD", "k", "a"], ["WATCH", "k"], command.split(), ["MULTI"], ["EXEC"])


def test_counting_and_adding_known_elements_write_nothing(cluster):
    run(cluster.wire, "PFADD k a b")
    cluster.forget_requests()

    replies = run(cluster.wire, "PFADD k a; PFADD k; PFCOUNT k; MULTI; PFADD k b; EXEC")

    assert replies == [b":0\r\n", b":0\r\n", b":2\r\n", OK, b"+QUEUED\r\n", b"*1\r\n:0\r\n"]
    assert cluster.writes == []


def test_a_read_only_script_can_count_but_not_add(wire):
    wire.ask("PFADD", "k", "a")

    assert wire.ask("EVAL_RO", "return redis.call('pfcount', 'k')", 0) == b":1\r\n"
    assert b"not allowed" in wire.ask("EVAL_RO", "return redis.call('pfadd', 'k', 'a')", 0)


@pytest.mark.parametrize(("count", "size"), [(1, 1), (50, DENSE_BYTES)])
def test_a_commit_has_the_changed_register_or_the_final_value(cluster, count, size):
    cluster.wire.ask("SET", "k", dense_with(0, 0, 0, 0), "EX", 100)
    cluster.forget_requests()

    cluster.wire.ask_all([["MULTI"], *(["PFADD", "k", n] for n in range(count)), ["EXEC"]])

    [commit] = cluster.writes
    assert [len(write["value"]) for write in operations_in(commit)] == [size]
    assert run(cluster.wire, "TTL k; PFCOUNT k") == [b":100\r\n", b":%d\r\n" % count]


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 7])
def test_pipelined_additions_to_copies_of_a_value_give_the_bytes_of_redis(compare, size):
    for first in range(0, 2_100, 300):
        commands = [["COPY", "a", "b", "REPLACE"]]
        for start in range(first, first + 300, size):
            numbers = range(start, start + size)
            commands += (["PFADD", key, *(f"{key}{n}" for n in numbers)] for key in "ab")
        replies = compare(*commands, ["GET", "a"], ["GET", "b"])

    assert DENSE in replies[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "limit"),
    [(["PFADD", "k"], COMPUTED_PER_COMMIT_MAX), (["EVAL", "return 1", 0], SCRIPTS_PER_COMMIT_MAX)],
)
def test_more_additions_share_a_commit_if_no_script_joins_them(cluster, monkeypatch, first, limit):
    monkeypatch.setattr(group_runs, "GROUP_SECONDS", 1_000)
    commit_counts = []
    for count in (limit, limit + 1):
        cluster.reset()
        cluster.wire.ask_all([first, *(["PFADD", n % 50, n] for n in range(count - 1))])
        commit_counts.append(len(cluster.writes))

    assert commit_counts == [1, 2]


def test_a_full_cache_refuses_growth_and_still_counts(cluster):
    cluster.wire.ask("PFADD", "k", "a")
    force_setattr(cluster.store.server.limits, "cache_bytes", 10_000)
    force_setattr(cluster.store.server.limits, "eviction", "none")

    assert cluster.wire.ask("PFADD", "k", *range(3_000)).startswith(b"-OOM")
    assert run(cluster.wire, "PFADD k a; PFCOUNT k") == [b":0\r\n", b":1\r\n"]


@pytest.mark.slow
@pytest.mark.parametrize("limit", [DENSE_BYTES - 1, DENSE_BYTES])
def test_a_dense_value_must_fit_into_the_limit_for_values(limit):
    with Cluster(value_bytes=limit) as cluster:
        commands = [["PFADD", "k", "a"], ["PFADD", "k", HIGH_RANK], ["PFCOUNT", "k"]]
        _, reply, count = cluster.wire.ask_all(commands)

    assert (b"limits.value" in reply) == (limit < DENSE_BYTES)
    assert count == (b":1\r\n" if limit < DENSE_BYTES else b":2\r\n")


@pytest.mark.slow
def test_concurrent_additions_through_two_gateways_lose_no_element(gateway, wire, theirs):
    def add(url, start):
        with redis.from_url(url, socket_timeout=BOUND_S) as client:
            for first in range(start, start + 300, 10):
                client.pfadd("k", *range(first, first + 10))

    with RedisGateway(gateway.endpoints) as second, ThreadPoolExecutor(8) as pool:
        list(pool.map(add, [gateway.redis_url, second.redis_url] * 4, range(0, 2_400, 300)))

    theirs.ask("PFADD", "k", *range(2_400))
    assert value_at(wire, "k") == value_at(theirs, "k")


@pytest.mark.slow
def test_many_elements_and_many_keys_are_counted_as_in_redis(compare):
    keys = range(1_500)

    compare(["PFADD", "k", *range(200_000), "x" * 500_000], ["GET", "k"], ["PFCOUNT", "k"])
    compare(["MULTI"], *(["PFADD", key, f"element {key}"] for key in keys), ["EXEC"])
    compare(["PFCOUNT", "k", *keys], ["PFMERGE", "all", *keys], ["GET", "all"])
