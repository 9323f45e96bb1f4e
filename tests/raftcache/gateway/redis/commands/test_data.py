"""Databases, scans, deadlines and limits of the commands for data."""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from raftcache import Client, errors
from raftcache.client.requests.wire_format import check_result_kept
from raftcache.gateway.redis.backend import backend
from raftcache.gateway.redis.chunking import (
    atomic,
    element_reads,
    key_reads,
    key_writes,
    large_transactions,
)
from raftcache.gateway.redis.commands.effects import flattened
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.execution import session
from raftcache.limits import GROUP_OPS_MAX, TTL_MS_MAX
from tests.support.paths import ROOT
from tests.support.redis_gateway import intercept_requests
from tests.support.waiting import wait_until

MIB = 1024 * 1024
OK = b"+OK\r\n"
QUEUED = b"+QUEUED\r\n"


@pytest.fixture
def r(gateway, wire):
    with redis.Redis.from_url(gateway.redis_url, socket_timeout=None) as client:
        yield client


@pytest.fixture
def native(endpoints):
    with Client(endpoints, timeout=60, session_ttl=600) as client:
        yield client


@pytest.fixture
def key_by_key(monkeypatch):
    """Let no large transaction begin, as on a full disk, and allow writes to be split."""
    write_keys = key_writes.write_keys

    async def refuse(*_arguments, **_options):
        raise errors.NoSpace("the disk is full")

    monkeypatch.setattr(large_transactions, "run", refuse)
    monkeypatch.setattr(key_writes, "write_keys", lambda *a, **_: write_keys(*a, may_split=True))


@pytest.fixture(params=["atomic", "key by key"])
def both_ways(request):
    if request.param != "atomic":
        request.getfixturevalue("key_by_key")


def numbered(count, prefix=b"key:"):
    return {b"%b%05d" % (prefix, number): b"%d" % number for number in range(count)}


@pytest.mark.completeness
def test_the_docs_list_exactly_the_commands_of_the_gateway():
    page = (ROOT / "docs/reference/redis.md").read_text()
    rows = page.partition("| group | commands |\n")[2].partition("\n\n")[0]
    only_errors = {b"CLUSTER", b"READONLY", b"READWRITE"}

    listed = [name.encode() for name in re.findall(r"`([A-Z_]+)`", rows)]

    assert sorted(listed) == sorted(set(COMMANDS) - only_errors)


def test_arities_and_key_positions_are_those_of_redis(real_redis):
    with redis.Redis("127.0.0.1", real_redis) as real:
        theirs = real.command()

    for ours in (command for command in COMMANDS.values() if command.uses_data):
        row = theirs[ours.name]
        expected = row["arity"], row["first_key_pos"], row["last_key_pos"], row["step_count"]
        assert (ours.arity, ours.first_key, ours.last_key, ours.step) == expected, ours.name


@pytest.mark.slow
@pytest.mark.parametrize("name", [b"name", b"", b"\0\xff/\r\n"])
@pytest.mark.parametrize("number", [0, 1, 15])
def test_native_clients_share_a_database_by_its_prefix(wire, native, name, number):
    key = b"redis/%d/%b" % (number, name)
    wire.ask_all([["SELECT", number], ["SET", name, "from redis"]])
    assert native.get(key) == b"from redis"

    native.set(key, b"native")

    assert wire.ask("GET", name) == b"$6\r\nnative\r\n"
    assert wire.ask("KEYS", "*") == b"*1\r\n$%d\r\n%b\r\n" % (len(name), name)


@pytest.mark.parametrize(("command", "left"), [("FLUSHDB", 2), ("FLUSHALL", 0)])
def test_flushing_deletes_any_number_of_keys_and_no_others(wire, native, command, left):
    others = dict.fromkeys([b"a", b"redis/", b"redis/1", b"redis/10", b"redis/16/a"], b"1")
    native.set_many({**others, b"redis/0/a": b"1", b"redis/10/a": b"1", b"redis/1/": b"1"})
    native.set_many(numbered(12_000, b"redis/1/"))

    with native.lock("name"):
        assert wire.ask_all([["SELECT", 1], [command], ["DBSIZE"]]) == [OK, OK, b":0\r\n"]
        assert native.lock("name").locked()

    assert native.get_many(others) == others
    assert len(native.get_many(["redis/0/a", "redis/10/a"])) == left


@pytest.mark.parametrize("count", [1, 12_000])
def test_flushing_keeps_a_native_lock_inside_the_database(wire, native, count):
    database = native.namespace("redis/0/")
    database.set_many(numbered(count))

    with database.lock("0"):
        assert wire.ask_all([["FLUSHDB"], ["DBSIZE"]]) == [OK, b":1\r\n"]
        assert wire.ask_all([["MULTI"], ["FLUSHALL"], ["EXEC"]])[2] == b"*1\r\n" + OK
        assert database.lock("0").locked()


@pytest.mark.slow
@pytest.mark.usefixtures("both_ways")
def test_commands_work_with_more_keys_than_fit_into_a_request(r):
    values = numbered(GROUP_OPS_MAX + 1)

    assert r.mset(values)
    assert r.mget(["missing", *values]) == [None, *values.values()]
    assert r.exists(*values) == r.dbsize() == len(values)
    assert r.keys("key:*") == list(values)
    assert r.delete(*values, "missing") == len(values)
    assert r.dbsize() == 0


@pytest.mark.slow
@pytest.mark.usefixtures("key_by_key")
def test_a_read_in_parts_does_not_examine_all_keys_for_each_part(r, monkeypatch):
    examined, has_writes = [], backend.has_writes
    monkeypatch.setattr(
        backend,
        "has_writes",
        lambda some: examined.append(len(list(flattened(some)))) or has_writes(some),
    )
    keys = list(numbered(GROUP_OPS_MAX + 1))

    assert r.mget(keys) == [None] * len(keys)
    assert len(keys) <= sum(examined) <= 3 * len(keys)


@pytest.mark.slow
@pytest.mark.usefixtures("both_ways")
def test_mset_and_mget_exceed_the_size_of_a_request_and_a_reply(r, monkeypatch):
    values = {b"%d" % number: bytes([number]) * MIB for number in range(7)}

    assert r.mset(values)
    assert r.mget(values) == list(values.values())
    assert r.touch(*values) == len(values)
    for module in (key_reads, large_transactions):
        monkeypatch.setattr(module, "TRANSACTION_REPLY_BYTES_MAX", 2 * MIB)
    with pytest.raises(redis.ResponseError, match=r"exceed 2 MiB: .*read .* at once"):
        r.mget(values)


@pytest.mark.slow
@pytest.mark.usefixtures("both_ways")
def test_only_two_commands_at_a_time_collect_values_from_several_replies(r, monkeypatch):
    check_size, collecting, counts = element_reads.check_reply_size, set(), []

    def record(size, *limit):
        (collecting.add if size < 9 * MIB else collecting.discard)(asyncio.current_task())
        counts.append(len(collecting))
        check_size(size, *limit)

    r.mset(dict.fromkeys(range(9), bytes(MIB)))
    for module in (key_reads, element_reads):
        monkeypatch.setattr(module, "check_reply_size", record)

    with ThreadPoolExecutor(6) as pool:
        assert list(pool.map(lambda _: len(r.mget(range(9))), range(6))) == [9] * 6
    assert max(counts) <= 2


@pytest.mark.slow
def test_mset_of_many_keys_is_atomic_for_readers(r):
    names = list(numbered(1_500))

    def write():
        for version in range(8):
            r.mset(dict.fromkeys(names, version))

    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        while not writing.done():
            assert len(set(r.mget(names))) == 1
        writing.result()


@pytest.mark.slow
def test_msetnx_is_atomic_up_to_its_limit_and_refused_beyond(r, monkeypatch):
    monkeypatch.setattr(atomic, "TRANSACTION_KEYS_MAX", 6_000)
    with pytest.raises(redis.ResponseError, match="at most 6000 keys"):
        r.msetnx(numbered(6_001))
    r.set("key:05999", "old")

    assert not r.msetnx(numbered(6_000))
    assert r.dbsize() == r.delete("key:05999") == 1
    assert r.msetnx(numbered(6_000))


@pytest.mark.slow
def test_keys_and_flushdb_of_a_large_database_work_inside_a_transaction(r, native, monkeypatch):
    native.set_many(numbered(10_001, b"redis/0/"))
    names = list(numbered(10_001, b""))

    assert r.pipeline().keys().execute() == [names]
    assert r.pipeline().keys().incr("n").execute() == [names, 1]
    monkeypatch.setattr(large_transactions, "TRANSACTION_REPLY_BYTES_MAX", 200_000)
    with pytest.raises(redis.ResponseError, match="the reply would exceed"):
        r.pipeline().keys().keys().execute()
    assert r.pipeline().flushdb().incr("n").execute() == [True, 1]
    assert r.dbsize() == 1


def test_a_queue_that_needs_too_much_memory_aborts_its_transaction(wire, monkeypatch):
    monkeypatch.setattr(session, "QUEUED_BYTES_MAX", 9 * MIB)
    replies = wire.ask_all([["MULTI"], *[["SET", "a", bytes(MIB)]] * 10, ["EXEC"], ["GET", "a"]])

    assert replies[1:9] == [QUEUED] * 8
    assert replies[9].startswith(b"-ERR the transaction exceeds 9 MiB")
    assert replies[11].startswith(b"-EXECABORT")
    assert replies[12] == b"$-1\r\n"


def test_exec_does_nothing_after_a_watch_that_has_failed(wire):
    replies = wire.ask_all([["WATCH", *numbered(5_001)], ["MULTI"], ["SET", "a", 1], ["EXEC"]])

    assert replies == [b"-ERR a connection can watch at most 5000 keys\r\n", OK, QUEUED, b"*-1\r\n"]
    assert wire.ask_all([["WATCH", *numbered(5_000)]] * 2) == [OK, OK]
    assert wire.ask_all([["MULTI"], ["EXEC"]])[1] == b"*0\r\n"
    wire.ask_all([["WATCH", *numbered(5_000)], ["WATCH", "more"], ["WATCH", "key:00000"]])
    assert wire.ask_all([["MULTI"], ["EXEC"]])[1] == b"*-1\r\n"


def test_watch_notices_a_write_of_a_native_client(wire, native):
    assert wire.ask("WATCH", "a") == OK

    native.set("redis/0/a", b"1")

    assert wire.ask_all([["MULTI"], ["EXEC"]]) == [OK, b"*-1\r\n"]


@pytest.mark.slow
def test_transactions_with_watch_lose_no_update(r):
    def add_one(pipeline):
        number = int(pipeline.get("n") or 0)
        pipeline.multi()
        pipeline.set("n", number + 1)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda _: r.transaction(add_one, "n"), range(60)))

    assert r.get("n") == b"60"


@pytest.mark.parametrize(("number", "most"), [(0, 2296), (10, 2295)])
def test_a_key_that_is_too_long_is_refused_and_mset_writes_nothing(wire, number, most):
    wire.ask("SELECT", number)

    refusal = wire.ask("MSET", "a", 1, "k" * (most + 1), 1)

    assert refusal == b"-ERR the key has %d bytes, and the limit is %d\r\n" % (most + 1, most)
    assert wire.ask("DBSIZE") == b":0\r\n"
    assert wire.ask("SET", "k" * most, 1) == OK
    assert wire.ask("KEYS", "k" * 3_000) == b"*0\r\n"


def test_a_value_cannot_grow_beyond_the_limit(r):
    assert r.setrange("a", MIB - 1, "x") == MIB
    with pytest.raises(redis.ResponseError, match=r"limits\.value"):
        r.append("a", "x")
    assert r.strlen("a") == MIB


@pytest.mark.parametrize("match", [None, "key:*", "*7", "key:000[1-3]?", "other*"])
def test_a_scan_returns_each_key_once_while_others_are_deleted(r, match):
    r.mset(numbered(1_200))
    expected, found = r.keys(match or "*"), []

    for name in r.scan_iter(match, count=50):
        found.append(name)
        if len(found) % 50 == 0:
            r.delete(*found[-50:])

    assert found == expected


def test_a_cursor_can_be_used_again(r):
    r.mset(numbered(30))
    cursor, _ = r.scan(0, count=5)

    assert r.scan(cursor)[1] == r.scan(cursor)[1] == list(numbered(30))[5:]


def test_randomkey_reaches_all_parts_of_a_database(r):
    r.mset(numbered(300))

    assert {int(r.randomkey()[4:]) // 100 for _ in range(6)} == {0, 1, 2}


def test_a_unix_time_is_reported_unchanged_after_writes_that_keep_it(r):
    in_3021 = 33_177_117_420_123
    r.set("a", 1, pxat=in_3021)
    r.incr("a")
    r.append("a", "1")
    r.set("a", 2, keepttl=True)
    r.rename("a", "b")

    assert (r.pexpiretime("b"), r.expiretime("b")) == (in_3021, in_3021 // 1000)


@pytest.mark.parametrize("ttl_ms", [TTL_MS_MAX, TTL_MS_MAX + 1])
def test_a_time_to_live_may_exceed_the_limit_of_the_native_protocol(r, ttl_ms):
    assert r.set("a", "", px=ttl_ms)
    assert TTL_MS_MAX // 2 < r.pttl("a") <= ttl_ms


def test_a_key_expires(r):
    assert r.set("a", 1, px=20)

    wait_until(lambda: r.get("a") is None)

    assert (r.ttl("a"), r.dbsize()) == (-2, 0)


@pytest.mark.parametrize(
    ("name", "what"),
    [
        ("GEOADD", b"geospatial indexes"),
        ("bitpos", b"bitmaps"),
        ("SSUBSCRIBE", b"sharded channels"),
    ],
)
def test_other_data_types_are_refused_at_once_and_abort_a_transaction(wire, name, what):
    replies = wire.ask_all([[name, "a", 0], ["MULTI"], ["SET", "a", 1], [name, "a", 0], ["EXEC"]])

    assert replies[0] == replies[3]
    assert replies[0].startswith(b"-ERR '%b' is not supported" % name.lower().encode())
    assert replies[0].endswith(b"but not %b\r\n" % what)
    assert replies[4].startswith(b"-EXECABORT")


@pytest.mark.parametrize("transaction", [False, True])
def test_many_appends_may_rewrite_more_than_one_request(r, transaction):
    r.set("a", b"x" * (MIB - 70))
    pipeline = r.pipeline(transaction=transaction)
    for _ in range(70):
        pipeline.append("a", "x")

    assert pipeline.execute() == list(range(MIB - 69, MIB + 1))


def test_a_write_whose_saved_result_was_dropped_says_that_it_was_applied(wire, monkeypatch):
    """After a failover, a batch has results only if its session had room for them."""

    async def drop_results(request):
        await request.send()
        check_result_kept({"ok": True, "reply_dropped": True})

    intercept_requests(monkeypatch, drop_results)
    commands = [["SET", "a", 1], ["INCR", "a"], ["DEL", "a", "b"]]

    for replies in (wire.ask_all(commands), [wire.ask(*command) for command in commands]):
        assert replies[0] == OK
        assert all(one.startswith(b"-UNCERTAIN the write was applied") for one in replies[1:])


@pytest.mark.slow
def test_a_script_whose_conflict_was_dropped_does_not_succeed(wire, monkeypatch):
    """The result of a conflict has the present value, which may be too long to be saved."""

    async def lose_a_conflict(request):
        if request.op == "batch" and request.writes:
            request.fields["ops"][0]["if_mod_rev"] += 1
            assert (await request.send())["results"][0]["error"] == "conflict"
            check_result_kept({"ok": True, "reply_dropped": True})
        return await request.send()

    wire.ask("SET", "counted", 1)
    intercept_requests(monkeypatch, lose_a_conflict)

    reply = wire.ask("EVAL", "return redis.call('incr', KEYS[1])", 1, "counted")

    assert reply.startswith(b"-UNCERTAIN the cluster did not confirm")
    assert wire.ask("GET", "counted") == b"$1\r\n1\r\n"


@pytest.fixture
def fail(monkeypatch):
    """Return a function that lets requests fail: the next ones, where it is given an error.

    Requests in the background do not count: they may be sent after their command was answered.
    """
    planned = []

    async def failing(request):
        step = request.fields.get("step")
        is_background = request.op == "redis_cursor" or step in {"abort", "renew"}
        if planned and not is_background and (error := planned.pop(0)):
            raise error
        return await request.send()

    intercept_requests(monkeypatch, failing)
    return planned.extend


SPLIT, REFUSED = errors.TooLarge("large"), errors.NoLeader("no leader")


@pytest.mark.parametrize(
    ("name", "outcomes", "reply", "left"),
    [
        ("DEL", [SPLIT], b":400\r\n", 0),
        ("DEL", [SPLIT, REFUSED], b"-UNAVAILABLE", 400),
        ("DEL", [SPLIT, None, REFUSED], b"only to the first 200 keys", 200),
        ("DEL", [SPLIT, None, errors.Timeout("late")], b"-UNCERTAIN", 200),
        ("DEL", [SPLIT, errors.OutcomeUnknown("lost")], b"only to the first 200 keys", 400),
        ("EXISTS", [SPLIT], b":400\r\n", 400),
        ("EXISTS", [SPLIT, None, REFUSED], b"nothing was read", 400),
        ("WATCH", [errors.Timeout("late")], b"nothing was read", 400),
    ],
)
@pytest.mark.usefixtures("key_by_key")
def test_a_command_in_parts_says_what_it_has_done(
    r, wire, fail, monkeypatch, name, outcomes, reply, left
):
    monkeypatch.setattr(key_writes, "BATCH_OPS_MAX", 200)
    monkeypatch.setattr(key_reads, "OPERATIONS_MAX", 200)
    r.mset(numbered(400))
    fail(outcomes)

    assert reply in wire.ask(name, *numbered(400))
    assert r.dbsize() == left
    assert wire.ask_all([["MULTI"], ["EXEC"]])[1] == (b"*-1\r\n" if name == "WATCH" else b"*0\r\n")


@pytest.mark.slow
def test_keys_of_a_large_database_handles_errors_between_parts(r, native, fail):
    native.set_many(numbered(10_001, b"redis/0/"))

    compacted, aborted = errors.Compacted("compacted"), errors.Conflict("aborted")
    for outcomes in ([None, compacted], [None, compacted, None, aborted]):
        fail(outcomes)
        assert r.keys() == list(numbered(10_001, b""))
