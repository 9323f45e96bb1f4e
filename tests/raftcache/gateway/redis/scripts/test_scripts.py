"""Scripts behave as in Redis, and are atomic."""

import hashlib
import logging
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.gateway.redis.backend.statistics import Statistics
from raftcache.gateway.redis.resp.replies import unavailable
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.lua import needs_lua
from tests.support.redis_cluster import is_hold, is_write, send
from tests.support.redis_gateway import RedisGateway, Wire, command
from tests.support.waiting import wait_until

from .script_examples import EXAMPLES

pytestmark = needs_lua

LIMITER = """
local count = redis.call('incr', KEYS[1])
if count == 1 then redis.call('expire', KEYS[1], ARGV[1]) end
return count
"""
ONE = hashlib.sha1(b"return 1", usedforsecurity=False).hexdigest()
STATE = [(name, key) for key in "abc" for name in ("GET", "PERSIST")]


@pytest.fixture
def real(real_redis):
    with Wire(real_redis) as connection:
        connection.ask_all([["FLUSHALL"], ["SCRIPT", "FLUSH"]])
        yield connection


@pytest.mark.slow
@pytest.mark.parametrize(
    ("protocol", "before"),
    [(2, []), (3, [["SET", "a", 5], ["SET", "b", "text", "EXAT", 9 * 10**9]])],
    ids=["RESP2 without keys", "RESP3 with keys"],
)
def test_scripts_have_the_replies_and_effects_of_redis(wire, real, protocol, before):
    def outcome(connection, script):
        sent = [["FLUSHDB"], *before, ["EVAL", script, 3, "a", "b", "c", 1, "two"], *STATE]
        return connection.ask_all(sent)[1 + len(before) :]

    wire.ask("HELLO", protocol), real.ask("HELLO", protocol)

    outcomes = {script: (outcome(wire, script), outcome(real, script)) for script in EXAMPLES}

    assert {script: pair for script, pair in outcomes.items() if pair[0] != pair[1]} == {}


SEQUENCES = {
    "arguments": [
        ["EVAL", "return 1"],
        *(["EVAL", "return 1", count, "a"] for count in (-1, 2, "x", "1.0")),
        ["EVALSHA", "short", "x"],
        ["EVALSHA", "0" * 40, "x"],
        ["EVALSHA", "0" * 40, 0],
        ["SCRIPT"],
        *(["SCRIPT", name] for name in ("LOAD", "EXISTS", "KILL", "Other")),
        *(["SCRIPT", name, "a", "b"] for name in ("LOAD", "FLUSH", "KILL")),
    ],
    "cache": [
        ["SCRIPT", "EXISTS", ONE],
        ["SCRIPT", "LOAD", "return 1"],
        ["SCRIPT", "LOAD", "return ("],
        ["script", "exists", ONE, ONE.upper(), "other"],
        ["EVALSHA", ONE.upper(), 0],
        ["SCRIPT", "FLUSH", "async"],
        ["EVALSHA", ONE, 0],
        ["EVAL", "return 1", 0],
        ["EVALSHA_RO", ONE, 0],
    ],
    "read-only": [
        ["EVAL_RO", "return redis.call('get', 'a')", 0],
        ["EVAL_RO", "return redis.call('set', 'a', 1)", 0],
        ["EVAL_RO", "#!lua\nreturn 1", 0],
        ["EVAL_RO", "#!lua flags=no-writes\nreturn 1", 0],
    ],
    "databases": [
        ["SELECT", 2],
        ["EVAL", "redis.call('incr', 'a') redis.call('select', 0) redis.call('set', 'a', 9)", 0],
        ["GET", "a"],
        ["SELECT", 0],
    ],
    "transaction": [
        ["MULTI"],
        ["SET", "a", 1, "EX", 1000],
        ["SCRIPT", "LOAD", "return 1"],
        ["EVALSHA", ONE, 0],
        ["EVAL", "redis.call('incr', 'a') error('halfway')", 0],
        ["EVAL", "return (", 0],
        ["EVALSHA", "0" * 40, 0],
        ["PING"],
        ["INCRBY", "a", "x"],
        ["SELECT", 1],
        ["EVAL", LIMITER, 1, "a", 1000],
        ["KEYS", "*"],
        ["EXEC"],
        ["GET", "a"],
        ["SELECT", 0],
    ],
    "discarded": [["MULTI"], ["EVAL", LIMITER, 1, "a", 1000], ["EVAL"], ["EXEC"]],
    "watched": [["WATCH", "b"], ["MULTI"], ["EVAL", LIMITER, 1, "a", 1000], ["EXEC"]],
    "watched and changed by a script": [
        ["WATCH", "b"],
        ["EVAL", "redis.call('set', 'b', 1) redis.call('del', 'b')", 0],
        ["MULTI"],
        ["EVAL", LIMITER, 1, "a", 1000],
        ["EXEC"],
    ],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", SEQUENCES)
def test_commands_for_scripts_have_the_replies_of_redis(wire, real, name):
    sent = [*SEQUENCES[name], *STATE]

    assert wire.ask_all(sent) == real.ask_all(sent)


A = b"redis/0/a"
COPY = "redis.call('set', 'c', tostring(redis.call('get', 'a')) .. redis.call('expiretime', 'a'))"


@pytest.mark.parametrize("declared", [[0], [2, "a", "c"]])
@pytest.mark.parametrize(
    ("exists", "change", "expected"),
    [
        (True, {"op": "set", "value": b"new"}, b"new-1"),
        (True, {"op": "delete"}, b"false-2"),
        (True, {"op": "set_deadline", "ttl_ms": 10**9, "unix_ms": 9_000}, b"old9"),
        (False, {"op": "set", "value": b"new"}, b"new-1"),
    ],
)
def test_a_script_runs_again_if_what_it_read_has_changed(
    cluster, declared, exists, change, expected
):
    wire = cluster.wire
    if exists:
        wire.ask("SET", "a", "old")
    cluster.before(is_write, {**change, "key": A}, once=True)

    wire.ask("EVAL", COPY, *declared)

    assert wire.ask("GET", "c").split()[1] == expected


def test_a_transaction_runs_again_as_a_whole(cluster):
    wire = cluster.wire
    cluster.before(is_write, {"op": "set", "key": A, "value": b"10"}, once=True)

    replies = wire.ask_all([["MULTI"], ["INCR", "b"], ["EVAL", LIMITER, 1, "a", 9], ["EXEC"]])

    assert replies[-1] == b"*2\r\n:1\r\n:11\r\n"


def test_plain_writes_wait_for_a_script_that_has_lost_once(cluster):
    plain = cluster.connect()
    cluster.before(is_write, {"op": "incr", "key": A}, once=True)
    cluster.delay(lambda request: is_write(request) and "hold" in request)
    cluster.wire.send(command("EVAL", "return redis.call('incrby', 'a', 100)", 1, "a"))
    cluster.await_delayed()
    send(plain, "INCR a")
    wait_until(lambda: len(cluster.writes) == 3)

    cluster.recover()

    assert [cluster.wire.read(), plain.read()] == [b":101\r\n", b":102\r\n"]


def test_without_large_transactions_retries_end_at_the_timeout_without_a_change(cluster):
    cluster.store.set(A, b"0")
    cluster.refuse(lambda request: is_hold(request) or "step" in request, "forbidden")
    cluster.before(is_write, {"op": "incr", "key": A})
    cluster.wire.send(command("EVAL", "return redis.call('copy', 'a', 'b')", 2, "a", "b"))
    wait_until(lambda: len(cluster.writes) > 6)

    cluster.pass_deadlines()

    # The time may end during a commit.
    assert cluster.wire.read().startswith((b"-UNAVAILABLE", b"-UNCERTAIN"))
    assert cluster.wire.ask("EXISTS", "b") == b":0\r\n"


def count_on(wires, arguments, times):
    """Send a script on all connections at once, several times; return the sorted replies."""

    def send(connection):
        with connection:
            return [int(connection.ask(*arguments)[1:]) for _ in range(times)]

    with ThreadPoolExecutor(len(wires)) as threads:
        return sorted(count for counts in threads.map(send, wires) for count in counts)


@pytest.mark.slow
def test_50_connections_on_one_key_of_a_rate_limiter_never_conflict(cluster):
    replies = cluster.record_replies(is_write)

    counts = count_on([cluster.connect() for _ in range(50)], ["EVAL", LIMITER, 1, "a", 9_000], 10)

    results = [reply["results"][0] for reply in replies]
    assert counts == list(range(1, 501))
    assert {result.get("succeeded", result["ok"]) for result in results} == {True}
    assert 0 < int(cluster.wire.ask("TTL", "a")[1:]) <= 9_000


@pytest.mark.slow
@pytest.mark.parametrize(("declared", "connections"), [([1, "a"], 25), ([0], 10)])
def test_scripts_of_two_gateways_count_each_call_once(gateway, wire, declared, connections):
    script = "local n = (redis.call('get', 'a') or 0) + 1 redis.call('set', 'a', n) return n"
    with RedisGateway(gateway.endpoints) as second:
        wires = [one.wire() for one in (gateway, second) for _ in range(connections)]
        counts = count_on(wires, ["EVAL", script, *declared], 6)

    assert counts == list(range(1, 12 * connections + 1))
    assert int(wire.ask("GET", "a").split()[1]) == len(counts)


@pytest.mark.slow
def test_scripts_with_overlapping_keys_do_not_block_each_other(gateway, wire):
    script = "redis.call('decr', KEYS[1]) redis.call('incr', KEYS[2])"
    pairs = ["ab", "ba", "bc", "cb", "ca", "ac"] * 2
    wires = [gateway.wire() for _ in pairs]
    for connection, keys in zip(wires, pairs, strict=True):
        connection.send(command("EVAL", script, 2, *keys) * 5)

    for connection in wires:
        with connection:
            assert [connection.read() for _ in range(5)] == [b"$-1\r\n"] * 5
    assert wire.ask("MGET", *"abc") == b"*3\r\n" + b"$1\r\n0\r\n" * 3


@pytest.mark.slow
def test_a_script_reads_more_large_values_than_fit_in_one_reply_of_a_node(wire):
    for key in "abcdef":
        wire.ask("SET", key, b"x" * 2**20)
    script = "local n = 0 for _, k in pairs(KEYS) do n = n + #redis.call('get', k) end return n"

    assert wire.ask("EVAL", script, 6, *"abcdef") == b":%d\r\n" % (6 * 2**20)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        ("'getbit', 'b', 1", b"not supported"),
        ("'flushdb'", b"can't be flushed by a script"),
        ("'incr', ('k'):rep(3000)", b"the key has 3000 bytes"),
        ("'set', 'b', ('v'):rep(2^20 + 1)", b"limits.value"),
        ("'setrange', 'b', 2^20, 'v'", b"limits.value"),
        (
            "'del', (function(s) return s, s, s, s, s, s, s, s end)(('v'):rep(2^12):rep(2^12))",
            b"at most 128 MiB",
        ),
    ],
)
def test_a_refused_command_fails_the_script_and_only_a_limit_undoes_it(wire, call, message):
    reply = wire.ask("EVAL", f"redis.call('set', 'a', 1) redis.call({call})", 1, "k" * 3000)

    assert reply.startswith(b"-ERR")
    assert message in reply
    assert wire.ask("KEYS", "*") == (b"*1\r\n$1\r\na\r\n" if "getbit" in call else b"*0\r\n")


@pytest.mark.slow
def test_a_script_can_write_and_return_as_many_bytes_as_the_limit(wire):
    script = """
        local value, values = ('v'):rep(2^20), {}
        for n = 1, ARGV[1] do
            redis.call('set', n % 9, value)
            values[n] = value
        end
        return values
    """

    assert b"has changed nothing: it writes more than 64 MiB" in wire.ask("EVAL", script, 0, 65)
    assert wire.ask("DBSIZE") == b":0\r\n"
    assert wire.ask("EVAL", script, 0, 64).count(b"v") == 64 << 20
    assert wire.ask("DBSIZE") == b":9\r\n"


@pytest.mark.slow
def test_a_script_has_the_role_of_its_connection(endpoints, wire, tmp_path):
    write_tokens(tmp_path, TOKENS)
    write = ["EVAL", "return redis.call('incr', 'a')", 0]
    with RedisGateway(endpoints, tokens_file=str(tmp_path / "tokens")) as own, own.wire() as other:
        other.ask("AUTH", TOKENS["read"])
        assert other.ask("EVAL", "return redis.call('exists', 'a')", 0) == b":0\r\n"
        assert other.ask(*write).startswith(b"-ERR The user executing the script can't run")
        assert other.ask_all([["MULTI"], write, ["EXEC"]])[2].startswith(b"*1\r\n-ERR The user")
        assert other.ask("SCRIPT", "FLUSH").startswith(b"-NOPERM")
        assert other.ask("SCRIPT", "KILL").startswith(b"-NOPERM")

        assert other.ask_all([["AUTH", TOKENS["write"]], write])[1] == b":1\r\n"


def test_a_script_logs_at_most_ten_lines(wire, caplog):
    caplog.set_level(logging.INFO, "raftcache.gateway")
    script = "redis.log(0, 'hidden') for n = 1, 99 do redis.log(redis.LOG_NOTICE, 'a\\n', n) end"

    wire.ask("EVAL", script, 0)

    assert caplog.messages == [f"a script logs 'a\\n {n}'" for n in range(1, 11)]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["EVAL", "EVAL_RO"])
@pytest.mark.parametrize("section", ["", ", 'server'", ", 'keyspace'", ", 'none'"])
def test_a_script_can_call_info(wire, real, name, section):
    script = f"""
        local text = redis.call('info'{section})
        return {{text:match('redis_version:(%d)%.') and 1 or 0, text:match('db0:keys=%d+')}}
    """
    call = [name, script, 0]
    sent = [["SET", "a", 1], call, ["MULTI"], call, ["EXEC"]]

    assert wire.ask_all(sent) == real.ask_all(sent)


@pytest.mark.parametrize("call", ["'role'", "'client', 'id'", "'reset'", "'config', 'get', 'a'"])
def test_a_script_cannot_call_other_commands_of_the_server(wire, call):
    assert b"not allowed from script" in wire.ask("EVAL", f"return redis.call({call})", 0)


def test_a_script_changes_nothing_if_the_cluster_does_not_answer_its_info(wire, monkeypatch):
    async def fail(_statistics):
        raise unavailable("no majority")

    monkeypatch.setattr(Statistics, "update", fail)

    reply = wire.ask("EVAL", "redis.call('set', 'a', 1) redis.call('info')", 0)

    assert reply.startswith(b"-UNAVAILABLE")
    assert wire.ask("EXISTS", "a") == b":0\r\n"
