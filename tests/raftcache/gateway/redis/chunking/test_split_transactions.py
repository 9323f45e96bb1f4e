"""Transactions that are too large to be atomic, with both values of the setting."""

import asyncio
import random
import threading

import pytest

from raftcache import errors
from raftcache.gateway.redis.backend.reservations import Reservation
from raftcache.gateway.redis.chunking import atomic, key_writes, large_transactions
from raftcache.gateway.redis.connections import connection, delayed_replies
from raftcache.gateway.redis.execution import executor, multi_exec, running_memory, session
from raftcache.limits import GROUP_OPS_MAX
from tests.support.redis_gateway import RedisGateway, Wire, command, intercept_requests
from tests.support.waiting import BOUND_S, async_wait_until, wait_until

pytestmark = pytest.mark.slow

pytest_plugins = ["orchestrator.testing"]

MIB = 1024 * 1024
OK = b"+OK\r\n"
SETTING = b"`gateway.large_transactions: split`"
NAMES = [f"key:{number}" for number in range(GROUP_OPS_MAX // 2 + 1)]
SET_MANY = [["MSET", *(part for name in NAMES for part in (name, 1))]]
SET_MANY += [["EXPIRE", name, 1_000] for name in NAMES]
"""What Django sends."""


def pages(count):
    return [["SET", f"page:{number}", bytes(MIB), "EX", 1_000] for number in range(count)]


def transact(wire, commands):
    return wire.ask_all([["MULTI"], *commands, ["EXEC"]])[-1]


def split_count(gateway):
    return gateway._gateway._redis.metrics()["split_transactions"]


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    """Let a transaction be atomic only up to about the size of a request."""
    monkeypatch.setattr(atomic, "TRANSACTION_KEYS_MAX", len(NAMES) - 1)
    monkeypatch.setattr(multi_exec, "TRANSACTION_BYTES_MAX", 4 * MIB)
    monkeypatch.setattr(multi_exec, "TRANSACTION_COMMANDS_MAX", GROUP_OPS_MAX)
    monkeypatch.setattr(large_transactions, "TRANSACTION_REPLY_BYTES_MAX", 4 * MIB)


@pytest.fixture(scope="module")
def splitting(endpoints):
    with RedisGateway(endpoints, large_transactions="split") as running:
        yield running


@pytest.fixture
def batch(splitting, wire):
    with splitting.wire() as opened:
        yield opened


@pytest.fixture
def intercept(monkeypatch):
    """Return a function after which a coroutine is called with the number of each write."""

    def intercept(before):
        writes_seen = []

        async def intercepted(request):
            if request.writes:
                writes_seen.append(request.op)
                await before(len(writes_seen))
            return await request.send()

        intercept_requests(monkeypatch, intercepted)

    return intercept


def random_write(chance):
    a, b, c = (f"key:{chance.randrange(150)}" for _ in range(3))
    value, seconds = chance.randrange(100), chance.choice([0, 10_000, 20_000, 10**12])
    return chance.choice(
        [
            *(["SET", a, value], ["SET", a, value, "KEEPTTL"], ["SETEX", a, seconds, value]),
            *(["SET", a, value, "EXAT", 1 + seconds * 10**6], ["MSET", a, 1, b, 2, c, value]),
            *(["DEL", a, b, a], ["UNLINK", a], ["PERSIST", a], ["EXPIRE", a, seconds]),
            *(["PEXPIREAT", a, seconds * 10**9], ["SELECT", value % 2], ["PING"]),
        ]
    )


@pytest.mark.parametrize("seed", range(3))
def test_the_replies_and_the_keys_are_those_of_redis(
    splitting, batch, real_redis, monkeypatch, seed
):
    monkeypatch.setattr(multi_exec, "TRANSACTION_COMMANDS_MAX", 200)
    monkeypatch.setattr(key_writes, "OPERATIONS_MAX", 20)
    chance, before = random.Random(seed), split_count(splitting)
    commands = [random_write(chance) for _ in range(600)]

    def outcome(wire):
        found = [wire.ask("FLUSHALL"), transact(wire, commands), wire.ask("MGET", *NAMES[:150])]
        for number in (0, 1):
            wire.ask("SELECT", number)
            found += wire.ask_all([["GET", name] for name in NAMES[:150]])
            ttls = wire.ask_all([["TTL", name] for name in NAMES[:150]])
            found += [ttl if b"-" in ttl else len(str(int(ttl[1:]) + 1_000)) for ttl in ttls]
        return found

    with Wire(real_redis) as real:
        assert outcome(batch) == outcome(real)
    assert split_count(splitting) == before + 1


@pytest.mark.parametrize("commands", [SET_MANY, pages(5)], ids=["keys", "bytes"])
def test_the_default_refuses_and_names_the_setting_which_helps(wire, batch, commands):
    replies = wire.ask_all([["MULTI"], *commands, ["EXEC"], ["DBSIZE"]])

    assert any(SETTING in reply for reply in replies)
    assert replies[-1] == b":0\r\n"
    assert transact(batch, commands) == b"*%d\r\n" % len(commands) + b"".join(
        b":1\r\n" if one[0] == "EXPIRE" else OK for one in commands
    )
    assert 0 < int(batch.ask("TTL", commands[-1][1])[1:]) <= 1_000


def test_a_transaction_that_fits_is_not_split(splitting, batch):
    before = split_count(splitting)

    assert transact(batch, pages(4)) == b"*4\r\n" + OK * 4
    assert transact(batch, [["DEL", *NAMES * 2]]) == b"*1\r\n:0\r\n"
    assert split_count(splitting) == before


@pytest.mark.parametrize(
    "last",
    [
        *("GET a", "INCR a", "SET a 1 NX", "SET a 1 GET", "MSETNX a 1", "EXPIRE a 1 GT"),
        *("EXPIRE a 1 XX", "GETDEL a", "RENAME a b", "FLUSHDB", "EVAL return 0", "DBSIZE"),
    ],
)
def test_any_other_command_keeps_a_transaction_from_being_split(batch, last):
    assert transact(batch, [*pages(5), last.split()]).startswith(b"-ERR ")
    assert batch.ask("DBSIZE") == b":0\r\n"


def test_a_transaction_with_watch_is_not_split(batch):
    replies = batch.ask_all([["WATCH", "a"], ["MULTI"], *pages(5), ["EXEC"], ["DBSIZE"]])

    assert any(SETTING in reply for reply in replies)
    assert replies[-1] == b":0\r\n"


@pytest.mark.parametrize(
    "same", [[["SET", "a", bytes(MIB)]] * 5, [["DEL", *["a"] * (GROUP_OPS_MAX + 1)]]]
)
def test_exec_is_refused_if_one_key_has_too_much_for_a_request(batch, same):
    assert transact(batch, [*pages(5), *same]).startswith(b"-ERR ")
    assert batch.ask("DBSIZE") == b":0\r\n"


def test_keys_are_written_only_by_an_exec_within_the_limit(batch, wire, monkeypatch):
    batch.ask_all([["MULTI"], *pages(10)])
    assert wire.ask("DBSIZE") == b":0\r\n"
    monkeypatch.setattr(session, "QUEUED_BYTES_MAX", 10 * MIB)

    assert batch.ask("SET", "a", 1).startswith(b"-ERR the transaction exceeds 10 MiB")
    assert batch.ask("EXEC").startswith(b"-EXECABORT")
    assert wire.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize(
    ("part", "error", "start"),
    [
        (1, errors.OverQuota, b"-OOM "),
        (1, errors.NoLeader, b"-UNAVAILABLE "),
        (1, errors.OutcomeUnknown, b"-UNCERTAIN the command was interrupted"),
        (3, errors.OverQuota, b"-UNCERTAIN the command was interrupted"),
        (3, errors.NoLeader, b"-UNCERTAIN the command was interrupted"),
    ],
)
def test_an_interruption_leaves_no_key_without_its_time_to_live(
    batch, intercept, part, error, start
):
    async def fail(number):
        if number == part:
            raise error("failed")

    intercept(fail)

    assert transact(batch, SET_MANY).startswith(start)
    written = (part - 1) * key_writes.OPERATIONS_MAX
    assert batch.ask("DBSIZE") == b":%d\r\n" % written
    assert b":-1\r\n" not in batch.ask_all([["TTL", name] for name in NAMES[:written]])


def test_parts_become_smaller_until_the_nodes_accept_them(batch, monkeypatch):
    monkeypatch.setattr(key_writes, "CHUNK_BYTES_MAX", 100 * MIB)

    assert transact(batch, pages(10)) == b"*10\r\n" + OK * 10
    assert batch.ask("DBSIZE") == b":10\r\n"


def test_a_transaction_goes_on_without_its_client_and_counts_for_the_limit_of_all(
    splitting, batch, intercept, monkeypatch
):
    has_begun, may_go_on = threading.Event(), threading.Event()

    async def hold(_number):
        has_begun.set()
        await asyncio.to_thread(may_go_on.wait, BOUND_S)

    intercept(hold)
    monkeypatch.setattr(running_memory, "RUNNING_BYTES_MAX", 15 * MIB)
    monkeypatch.setattr(multi_exec, "LARGE_COMMAND_BYTES", MIB)
    with splitting.wire() as leaving:
        leaving.ask_all([["MULTI"], *pages(10)])
        leaving.send(command("EXEC"))
        assert has_begun.wait(BOUND_S)

    assert b"have ended; nothing was changed" in transact(batch, pages(11))
    monkeypatch.setattr(executor, "LARGE_COMMAND_BYTES", MIB)
    mset = ["MSET", *(part for page in pages(6) for part in page[1:3])]
    assert b"have ended; nothing was changed" in batch.ask(*mset)
    may_go_on.set()
    wait_until(lambda: batch.ask("DBSIZE") == b":10\r\n")
    wait_until(lambda: transact(batch, pages(11)).startswith(b"*11\r\n"))
    assert batch.ask_all([mset] * 3) == [OK] * 3


@pytest.mark.parametrize("is_split", [False, True])
@pytest.mark.parametrize(("count", "sends"), [(1, 9), (3, 11)])
def test_the_client_receives_something_while_the_parts_run(
    wire, batch, intercept, monkeypatch, count, sends, is_split
):
    """Its timeout begins anew with each reply, or with each byte."""
    sent, write = [], connection.Connection._write

    def note(self, data):
        sent.append(data)
        write(self, data)

    async def hold(_number):
        await async_wait_until(lambda: b"".join(sent).count(b"+QUEUED\r\n") == count)

    intercept(hold)
    monkeypatch.setattr(connection.Connection, "_write", note)
    monkeypatch.setattr(delayed_replies, "REPLY_PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(delayed_replies, "BYTE_PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(large_transactions, "REQUEST_WORK_MAX", 100)
    monkeypatch.setattr(multi_exec, "TRANSACTION_COMMANDS_MAX", count - is_split)
    monkeypatch.setattr(key_writes, "OPERATIONS_MAX", 20)
    client = batch if is_split else wire

    replies = client.ask_all([["MULTI"], *[["DEL", *NAMES[:101]]] * count, ["EXEC"]])

    assert replies == [OK, *[b"+QUEUED\r\n"] * count, b"*%d\r\n" % count + b":0\r\n" * count]
    assert sum(map(bool, sent)) == 1 + sends + 1


@pytest.mark.processes
@pytest.mark.raft_cluster(
    nodes=1,
    fresh=True,
    settings={
        "cache": {"max_bytes": "16MiB", "eviction": "none"},
        "gateway": {"large_transactions": "split"},
    },
)
def test_a_cache_that_becomes_full_interrupts_only_a_split_transaction(raft_cluster):
    names = [f"key:{number}" for number in range(700)]
    write = ["MSET", *(part for name in names for part in (name, bytes(100_000)))]
    with Wire(int(raft_cluster.redis_url.rpartition(":")[2])) as wire:
        assert transact(wire, pages(20)).startswith(b"-OOM ")
        assert wire.ask_all([["DEL", "page:0"], ["DBSIZE"]]) == [b":0\r\n"] * 2

        reply = transact(wire, [write, *(["EXPIRE", name, 1_000] for name in names)])

        assert reply.startswith(b"-UNCERTAIN the command was interrupted")
        assert 0 < (written := int(wire.ask("DBSIZE")[1:])) < len(names)
        assert b"keys=%d,expires=%d," % (written, written) in wire.ask("INFO", "keyspace")
        assert wire.ask("MSET", *write[-40:]).startswith(b"-OOM ")
        assert wire.ask("DBSIZE") == b":%d\r\n" % written
        assert transact(wire, [["DEL", *names]]) == b"*1\r\n:%d\r\n" % written


MSET = ["MSET", *(part for number in range(GROUP_OPS_MAX + 1) for part in (f"key:{number}", 1))]
IN_PARTS = {
    "transaction": [["MULTI"], MSET, ["EXEC"]],
    "large transaction": [["MULTI"], *pages(10), MSET, ["EXEC"]],
    "mset": [MSET],
    "del": [["DEL", *MSET[1::2]]],
}
LAST = MSET[-2]
LATER = {
    "set": [["SET", LAST, 2]],
    "transaction": [["MULTI"], ["GET", "a"], ["SET", LAST, 2], ["EXEC"]],
    "script": [["EVAL", "return redis.call('set', KEYS[1], 2)", 1, LAST]],
    "in parts": [[*MSET[:-1], 2]],
    "flush": [["FLUSHDB"]],
}


@pytest.mark.parametrize("is_atomic", [False, True])
@pytest.mark.parametrize(
    ("earlier", "later"),
    [*((name, "set") for name in IN_PARTS), *(("transaction", name) for name in list(LATER)[1:])],
)
def test_an_abandoned_write_overwrites_no_later_write(
    splitting, batch, monkeypatch, earlier, later, is_atomic
):
    if is_atomic:
        monkeypatch.undo()
    reservations = splitting._gateway._redis._state.backend.reservations
    has_begun, is_awaited, wait = threading.Event(), threading.Event(), Reservation.wait

    async def hold(request):
        if request.writes and not has_begun.is_set():
            has_begun.set()
            await async_wait_until(is_awaited.is_set)
        return await request.send()

    async def note(*arguments):
        is_awaited.set()
        await wait(*arguments)

    intercept_requests(monkeypatch, hold)
    monkeypatch.setattr(Reservation, "wait", note)
    with splitting.wire() as leaving:
        leaving.ask_all(IN_PARTS[earlier][:-1])
        leaving.send(command(*IN_PARTS[earlier][-1]))
        assert has_begun.wait(BOUND_S)

    assert not batch.ask_all(LATER[later])[-1].startswith(b"-")
    wait_until(lambda: not reservations)
    assert batch.ask("GET", LAST) == (b"$-1\r\n" if later == "flush" else b"$1\r\n2\r\n")


def test_a_key_that_a_later_write_waits_for_is_in_the_next_part():
    async def main():
        reservation = Reservation(dict.fromkeys([b"a", b"b", b"c"]))
        waiting = asyncio.create_task(reservation.wait({b"c", b"d"}, ()))
        await asyncio.sleep(0)
        order = list(reservation.next_keys())
        reservation.release([b"c"])
        await waiting
        return order

    assert asyncio.run(main()) == [b"c", b"a", b"b"]


@pytest.mark.parametrize(("count", "size"), [(6, MIB), (120, 50_000), (len(NAMES), 1)])
def test_what_a_transaction_can_write_it_can_read(batch, count, size):
    names = NAMES[:count]
    transact(batch, [["SET", name, bytes(size)] for name in names])
    reads = [[read, name] for name in names for read in ("GET", "TTL")]

    replies = batch.ask_all([["MULTI"], *reads, ["EXEC"], ["SELECT", 1], ["PING"]])

    pair = b"$%d\r\n%b\r\n:-1\r\n" % (size, bytes(size))
    assert replies[-3] == b"*%d\r\n" % len(reads) + pair * count
    assert batch.ask("DBSIZE") == b":0\r\n"


def test_the_values_that_a_transaction_reads_in_parts_are_limited(batch, monkeypatch):
    monkeypatch.setattr(multi_exec, "QUEUED_BYTES_MAX", 6 * MIB)
    batch.ask("SET", "a", bytes(MIB))

    assert transact(batch, [["GET", "a"]] * 6).startswith(b"*6\r\n")
    assert transact(batch, [["GET", "a"]] * 7).startswith(b"-ERR the reply would exceed 6 MiB")
