"""Scripts get scattered keys and pages in few round trips, and reconnaissance leaves no trace."""

import logging
import random

import pytest

from raftcache.gateway.redis.scripts import group_runs
from raftcache.gateway.redis.scripts.messages import SMALL_CALLS
from raftcache.gateway.redis.scripts.steps import Responder
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.redis_cluster import is_write, mentions
from tests.support.redis_gateway import RedisGateway, Wire, command

pytestmark = pytest.mark.slow

IDS = [f"{random.Random(number).getrandbits(63)}" for number in range(3_000)]
USED = IDS[:200]
HALF_MISSING = [name if int(name) % 2 else name[::-1] for name in USED]
FEW = len(USED) // 5
LONG = f"for n = 0, {SMALL_CALLS} do redis.call('exists', 'none') end "

STRINGS = [["MSET", *(part for name in IDS for part in (f"s:{name}", name))]]
WIDE = [part for number in range(7) for part in (f"field{number}", "x" * 2_100)]
"""Each field has its own page, so the first read of the hash lacks the middle field."""


def for_each(command, *arguments):
    """Return commands that replace the used strings with collections."""
    deletion = ["DEL", *(f"s:{name}" for name in USED)]
    return [*STRINGS, deletion, *([command, f"s:{name}", *arguments] for name in USED)]


def one_large(command, elements_of):
    return [[command, "large", *(part for name in IDS for part in elements_of(name))]]


def loop(body, ids=USED, before="", command="EVAL"):
    """Return a call that runs ``body`` for each ID. The IDs are hidden in a single argument."""
    source = f"""
        local call, out = redis.call, {{}} {before}
        local function add(value) out[#out + 1] = value end
        for id in ARGV[1]:gmatch('%S+') do local key = 's:' .. id {body} end
        return out
    """
    return [command, source, 0, " ".join(ids)]


@pytest.fixture
def reads(monkeypatch):
    """Return a list that receives the operations of each round trip of a script."""
    read, recorded = Responder.read, []

    def record(responder, operations):
        recorded.append(operations)
        return read(responder, operations)

    monkeypatch.setattr(Responder, "read", record)
    monkeypatch.setattr(group_runs, "SLOW_SHARE", 1)
    return recorded


GET = "add(call('get', key))"
HASHES = for_each("HSET", "f", 1)
LARGE_HASH = one_large("HSET", lambda name: (name, name * 20))
CASES = {
    "strings": (STRINGS, loop(GET, HALF_MISSING)),
    "missing keys": (STRINGS, loop("add(call('get', key .. 0))")),
    "several keys": (STRINGS, loop("add(call('mget', key, 's:' .. id:reverse()))")),
    "expiry times": (STRINGS, loop("add(call('ttl', key))", HALF_MISSING)),
    "deletions": (STRINGS, loop("add(call('del', key))", HALF_MISSING)),
    "hashes": (HASHES, loop("add(call('hmget', key, 'f', 'g'))", HALF_MISSING)),
    "writes": (HASHES, loop("add(call('hincrby', key, 'f', 1)) call('incr', 'n')", HALF_MISSING)),
    "lists": (for_each("RPUSH", 1, 2), loop("while call('lpop', key) do add(1) end")),
    "sets": (for_each("SADD", 1), loop("add(call('sunion', key, 'none'))")),
    "sorted sets": (for_each("ZADD", 1, "m"), loop("add(call('zscore', key, 'm'))")),
    "streams": (for_each("XADD", "1-1", "f", 1), loop("add(call('xrange', key, '-', '+'))")),
    "wrong types": (HASHES, loop("add(type(redis.pcall('get', key)))", HALF_MISSING)),
    "wide hashes": (for_each("HSET", *WIDE), loop("add(call('hget', key, 'field3'))")),
    "error if missing": (STRINGS, loop("add(#call('get', key))")),
    "return if missing": (STRINGS, loop("if not call('get', key) then return end add(1)")),
    "return if present": (STRINGS, loop("if call('get', key .. 0) then return end add(1)")),
    "loop if missing": (STRINGS, loop("while not call('get', key) do end add(1)")),
    "two kinds of keys": (
        STRINGS,
        loop("add(#call('get', key)) assert(not call('get', 's:' .. id:reverse() .. ':lock'))"),
    ),
    "dependent keys": (STRINGS, loop("add(call('get', 's:' .. call('get', key):reverse()))")),
    "popped IDs": (
        [*STRINGS, ["RPUSH", "queue", *USED]],
        loop("add(call('get', 's:' .. call('lpop', 'queue')))"),
    ),
    "few of many IDs": (
        [*STRINGS, ["SADD", "ids", *IDS]],
        loop(GET, before="call('smembers', 'ids')"),
    ),
    "random keys": (
        STRINGS,
        loop("add(call('get', 's:' .. math.random(1e9)))", before="math.randomseed(1)"),
    ),
    "server commands": (STRINGS, loop(GET + " add(#call('time')) call('publish', 'c', id)")),
    "log lines": (STRINGS, loop(GET + " if #out > 20 then redis.log(3, id) end")),
    "coroutines": (STRINGS, loop(f"coroutine.wrap(function() {GET} end)()")),
    "read-only": (STRINGS, loop(GET, command="EVAL_RO")),
    "snapshot": (STRINGS, loop(GET, before=LONG)),
    "locked": (STRINGS, loop("add(call('append', key, 1))", before="call('incr', 'n') " + LONG)),
}
PAGE_CASES = {
    "hash": (LARGE_HASH, "add(call('hget', 'large', id))"),
    "hash writes": (LARGE_HASH, "add(call('hsetnx', 'large', id, 1)) call('hdel', 'large', id)"),
    "set": (
        one_large("SADD", lambda name: [name * 20]),
        "add(call('sismember', 'large', id:rep(20)))",
    ),
    "sorted set": (
        one_large("ZADD", lambda name: (1, name * 20)),
        "add(call('zscore', 'large', id:rep(20)))",
    ),
    "list": (
        one_large("RPUSH", lambda name: [name * 40]),
        "add(call('lindex', 'large', id:sub(-6) % 3000))",
    ),
}


def runs_in(cluster):
    """Return how often the script has run. On a slow host, even a small script is escalated."""
    return 1 + sum(request.get("step") == "begin" for request in cluster.writes)


def compare_with_redis(cluster, real_redis, fill, sent):
    with Wire(real_redis) as real:
        real.ask_all([["FLUSHALL"], *fill])
        cluster.wire.ask_all(fill)
        cluster.forget_requests()
        replies = cluster.wire.ask_all(sent)
        assert replies == real.ask_all(sent)
    assert not any(reply.startswith(b"-") for reply in replies)


@pytest.mark.parametrize("case", CASES)
def test_scattered_keys_need_few_round_trips(cluster, real_redis, reads, case):
    fill, call = CASES[case]

    compare_with_redis(cluster, real_redis, fill, [call, ["GET", "n"], ["DBSIZE"]])

    assert len(reads) / runs_in(cluster) < FEW
    assert sum(map(len, reads)) < 20 * len(USED)


@pytest.mark.parametrize("case", PAGE_CASES)
def test_scattered_elements_need_few_round_trips(cluster, real_redis, reads, case):
    fill, body = PAGE_CASES[case]

    compare_with_redis(cluster, real_redis, fill, [loop(body, HALF_MISSING)])

    assert len(reads) / runs_in(cluster) <= 12


def test_ascending_numbered_keys_are_fetched_in_growing_blocks(cluster, reads):
    names = list(map(str, range(10_000, 13_000)))
    cluster.wire.ask("MSET", *(part for name in names for part in (f"s:{name}", name)))

    assert cluster.wire.ask(*loop(GET, names, before=LONG)) == command(*names)
    assert len(reads) < len(names) / 50


def test_keys_that_are_packed_into_one_declared_key_need_few_round_trips(cluster, reads):
    """Rspamd passes its tokens like this, so the declared key exceeds the limit for names."""
    cluster.wire.ask_all(STRINGS)
    cluster.forget_requests()
    _, source, _, packed = loop(GET)

    assert cluster.wire.ask("EVAL", source.replace("ARGV", "KEYS"), 1, packed) == command(*USED)
    assert len(reads) / runs_in(cluster) < FEW


def test_elements_among_the_arguments_need_no_reconnaissance(cluster, reads):
    cluster.wire.ask_all(LARGE_HASH)
    cluster.forget_requests()
    source = "for _, id in ipairs(ARGV) do assert(redis.call('hget', 'large', id)) end"

    assert cluster.wire.ask("EVAL", source, 0, *USED) == b"$-1\r\n"
    assert len(reads) / runs_in(cluster) <= 5


def test_a_chain_within_a_collection_is_fetched_in_bulk(cluster, reads):
    links = zip(IDS, [name.ljust(2_000) for name in IDS[1:]], strict=False)
    cluster.wire.ask_all([["HSET", "large", *link] for link in links])
    body = "last = call('hget', 'large', last or id):match('%S+')"

    assert cluster.wire.ask(*loop(body, IDS[:1_000], before="local last")) == b"*0\r\n"
    assert len(reads) / runs_in(cluster) < 100


def test_reconnaissance_covers_the_rest_of_a_transaction(cluster, real_redis, reads):
    source = "return redis.call('get', 's:' .. ARGV[1]:reverse())"
    pairs = [(["EVAL", source, 0, name[::-1]], ["HGET", "large", name]) for name in USED]
    queued = [command for pair in pairs for command in pair]

    compare_with_redis(cluster, real_redis, STRINGS + LARGE_HASH, [["MULTI"], *queued, ["EXEC"]])

    assert len(reads) / runs_in(cluster) < FEW


@pytest.mark.parametrize(
    "mistake",
    [
        "error('wrong')",
        "return 'wrong'",
        "call('set', 'wrong', 1)",
        "call('select', 3) call('incr', 'wrong')",
        "call('get', ('wrong'):rep(1e6) .. id)",
        "call('keys', '*') call('scan', 77) call('info')",
        "while true do end",
        "while true do pcall(call, 'get', key) end",
        "for n = 1, 1e9 do call('get', 'wrong' .. n) end",
        "string.find(('a'):rep(99), ('a*'):rep(30) .. 'b')",
        "local text = 'x' while true do text = text .. text end",
    ],
)
def test_what_a_script_does_after_a_wrong_guess_is_invisible(cluster, caplog, mistake):
    """Each key contains its own ID, so every guess is wrong."""
    caplog.set_level(logging.INFO, "raftcache.gateway")
    cluster.wire.ask_all(STRINGS)
    cluster.forget_requests()
    effects = "redis.log(redis.LOG_WARNING, 'wrong') call('publish', 'wrong', 1)"
    body = f"if call('get', key) ~= id then {effects} {mistake} end call('incr', 'n')"

    assert cluster.wire.ask(*loop(body, USED[:14])) == b"*0\r\n"

    assert cluster.wire.ask("GET", "n") == b"$2\r\n14\r\n"
    [commit] = cluster.writes
    assert "wrong" not in repr(commit) + caplog.text


def test_the_role_read_gets_reconnaissance_and_its_commands_count_once(cluster, reads, tmp_path):
    cluster.wire.ask_all(STRINGS)
    write_tokens(tmp_path, TOKENS)
    gateway = RedisGateway([cluster.node.endpoint], tokens_file=str(tmp_path / "tokens"))
    with gateway, gateway.wire() as wire:
        wire.ask("AUTH", TOKENS["read"])

        assert wire.ask(*loop(GET + " assert(redis.pcall('del', key).err)")) == command(*USED)
        assert len(reads) / runs_in(cluster) < FEW
        assert b"cmdstat_get:calls=%d," % len(USED) in wire.ask("INFO", "commandstats")


def test_a_real_error_keeps_only_the_earlier_writes(cluster):
    cluster.wire.ask_all([*STRINGS, ["DEL", f"s:{USED[100]}"]])

    assert cluster.wire.ask(*loop("add(#call('get', key)) call('incr', 'n')")).startswith(b"-ERR")
    assert cluster.wire.ask("GET", "n") == b"$3\r\n100\r\n"


def test_a_real_endless_loop_is_still_stopped(cluster):
    cluster.wire.ask_all(STRINGS)

    assert b"processor time" in cluster.wire.ask(*loop(GET + " while #out == 50 do end"))


@pytest.mark.parametrize("name", [USED[-1], "55"], ids=["existing", "missing"])
def test_a_found_key_that_another_gateway_changes_is_read_again(cluster, name):
    cluster.wire.ask_all(STRINGS)
    cluster.delay(lambda request: is_write(request) and mentions("copy")(request))
    cluster.wire.send(command(*loop("call('set', 'copy', call('get', key) or 0)", [*USED, name])))
    cluster.await_delayed()
    with RedisGateway([cluster.node.endpoint]) as other, other.wire() as wire:
        wire.ask("SET", f"s:{name}", "new")

    cluster.recover()

    assert cluster.wire.read() == b"*0\r\n"
    assert cluster.wire.ask("GET", "copy") == b"$3\r\nnew\r\n"


def test_a_collection_that_changes_before_its_found_pages_arrive_is_read_again(cluster):
    def reads_many_pages(request):
        return repr(request).count("'mod_rev':") > FEW

    fill, call = CASES["wide hashes"]
    cluster.wire.ask_all(fill)
    deletion = {"op": "delete", "key": f"redis/0/s:{USED[-1]}".encode()}
    cluster.before(reads_many_pages, deletion, once=True)

    assert cluster.wire.ask(*call).endswith(b"x\r\n$-1\r\n")
