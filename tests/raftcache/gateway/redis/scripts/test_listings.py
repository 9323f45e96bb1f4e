"""Scripts that list, count or delete many keys are atomic, even with concurrent writers."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache import AsyncClient
from raftcache.client import raw
from raftcache.gateway.redis.scripts import barrier, scheduler
from raftcache.gateway.redis.scripts.messages import Run
from raftcache.gateway.redis.scripts.sandbox.prefetch.fetched import OutdatedError
from raftcache.gateway.redis.scripts.sandbox.scratch.budget import Budget
from raftcache.gateway.redis.scripts.sandbox.scratch.scratch import Scratch
from raftcache.limits import GROUP_OPS_MAX, HOLD_MS_MAX
from tests.support.lua import needs_lua
from tests.support.redis_gateway import RedisGateway, Wire, command, intercept_requests
from tests.support.waiting import BOUND_S

pytestmark = [pytest.mark.slow, needs_lua]

COUNTS = ["#redis.call('keys', 'k*')", "#redis.call('scan', 0)[2]", "redis.call('dbsize')"]
BY_SCAN = """
    local cursor, count = '0', 0
    repeat
        local page = redis.call('scan', cursor, 'match', 'k*')
        for _, key in ipairs(page[2]) do count = count + redis.call('del', key) end
        cursor = page[1]
    until cursor == '0'
    return count
"""
BY_KEYS = """
    local keys, count = redis.call('keys', 'k*'), 0
    for n = 1, #keys, 5000 do
        count = count + redis.call('del', unpack(keys, n, math.min(n + 4999, #keys)))
    end
    return count
"""


def fill(wire, count):
    wire.ask("MSET", *(part for number in range(count) for part in (f"k{number}", 1)))


@pytest.fixture
def before_commit(endpoints, monkeypatch):
    """Return a list of operations that another client executes before the next commit."""
    pending = []

    async def interfere(request):
        if pending and request.writes:
            fields = {"do": list(pending)}
            pending.clear()
            async with AsyncClient(endpoints) as other:
                await raw.request(other, "group", fields, raw.Kind.MUTATION, BOUND_S)
        return await request.send()

    intercept_requests(monkeypatch, interfere)
    return pending


@pytest.mark.parametrize("count", COUNTS)
def test_scripts_of_two_gateways_admit_no_more_than_their_limit(gateway, wire, count):
    script = f"if {count} >= 3 then return 0 end redis.call('set', KEYS[1], 1) return 1"
    with RedisGateway(gateway.endpoints, timeout_ms=60_000) as second:
        wires = [running.wire() for running in (gateway, second) for _ in range(10)]
        for number, connection in enumerate(wires):
            connection.send(command("EVAL", script, 1, f"k{number}"))
        replies = []
        for connection in wires:
            with connection:
                replies.append(connection.read())

    assert sorted(replies) == [b":0\r\n"] * 17 + [b":1\r\n"] * 3
    assert wire.ask("DBSIZE") == b":3\r\n"


@pytest.mark.parametrize("listing", ["redis.call('keys', '*')", "redis.call('scan', 0)[2]"])
def test_a_script_runs_again_if_a_listed_key_is_replaced_by_another(wire, before_commit, listing):
    fill(wire, 2)
    before_commit.append(
        {"op": "copy", "key": b"redis/0/k0", "target": b"redis/0/k5", "move": True}
    )

    wire.ask("EVAL", f"redis.call('set', 'names', table.concat({listing}))", 0)

    assert wire.ask("GET", "names") == b"$4\r\nk1k5\r\n"


def test_dbsize_checks_the_keys_that_the_script_has_overwritten(wire, before_commit):
    fill(wire, 1)
    before_commit.append(
        {"op": "copy", "key": b"redis/0/k0", "target": b"redis/0/k5", "move": True}
    )

    assert (
        wire.ask("EVAL", "redis.call('set', 'k0', 2) return redis.call('dbsize')", 0) == b":2\r\n"
    )


def test_a_script_that_only_clears_keys_notices_a_new_one(wire, before_commit):
    fill(wire, 2)
    before_commit.append(
        {"op": "copy", "key": b"redis/0/k0", "target": b"redis/0/k5", "move": True}
    )

    wire.ask("EVAL", "redis.call('del', unpack(redis.call('keys', 'k*')))", 0)

    assert wire.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize("script", [BY_KEYS, pytest.param(BY_SCAN, marks=pytest.mark.slow)])
def test_a_script_deletes_5000_keys_beside_a_new_one(endpoints, wire, before_commit, script):
    fill(wire, 5_000)
    before_commit.append({"op": "set", "key": b"redis/0/knew", "value": b"1"})

    with RedisGateway(endpoints, timeout_ms=60_000) as patient, patient.wire() as other:
        assert other.ask("EVAL", script, 0) == b":5001\r\n"
    assert wire.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize("script", [BY_KEYS, BY_SCAN])
def test_a_script_deletes_more_keys_than_a_request_can(wire, script):
    fill(wire, GROUP_OPS_MAX + 1)

    assert wire.ask("EVAL", script, 0) == b":10001\r\n"
    assert wire.ask("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize("name", ["EVAL", "EVAL_RO"])
@pytest.mark.parametrize(
    "between",
    [
        "",
        "redis.pcall('del', 'k2', 'k3')",
        "redis.pcall('rename', 'k2', 'other')",
        "redis.pcall('expire', 'k2', -1)",
        "redis.call('select', 1)",
        "redis.call('keys', 'k*')",
        "error('stop')",
    ],
)
def test_deletions_of_listed_keys_have_the_replies_of_redis(wire, real_redis, name, between):
    script = f"""
        local function delete(key) return tonumber(redis.pcall('del', key)) or -1 end
        redis.call('keys', 'k*')
        local first = {{delete('k0'), delete('k1')}}
        {between}
        return {{first, delete('k1'), delete('k2'), delete('k2'), redis.call('exists', 'k2')}}
    """
    sent = [
        ["FLUSHALL"],
        ["MSET", "k0", 1, "k1", 1, "k2", 1, "k3", 1],
        [name, script, 0],
        ["DBSIZE"],
    ]

    with Wire(real_redis) as real:
        assert wire.ask_all(sent) == real.ask_all(sent)


def test_every_script_succeeds_beside_the_writers_of_another_gateway(gateway, wire):
    script = "local n = redis.call('getset', 'new', 0) return redis.call('incrby', 'sum', n or 0)"
    stop = threading.Event()

    def write(connection):
        count = 0
        with connection:
            while not stop.is_set():
                count += connection.ask("INCR", "new").startswith(b":")
        return count

    with RedisGateway(gateway.endpoints) as second, ThreadPoolExecutor(4) as threads:
        counts = threads.map(write, [second.wire() for _ in range(4)])
        try:
            replies = [wire.ask("EVAL", script, 0) for _ in range(20)]
        finally:
            stop.set()
        total = sum(counts)

    assert {reply[:1] for reply in replies} == {b":"}
    assert wire.ask("EVAL", script, 0) == b":%d\r\n" % total


@pytest.fixture
def expiring(monkeypatch):
    """Create a key before each attempt of a script, and let that key expire before the commit."""
    monkeypatch.setattr(barrier, "MARGIN_SECONDS", HOLD_MS_MAX / 1_000)
    attempt, commit = scheduler.Scheduler._attempt, scheduler.commit_group
    keys = []

    async def set_deadline(self, *arguments):
        keys.append(b"redis/0/k%d" % len(keys))
        await self._backend.execute(
            [{"op": "set", "key": keys[-1], "value": b"", "ttl_ms": 300}],
            self._backend.new_context(),
        )
        return await attempt(self, *arguments)

    async def wait_for_expiry(backend, *arguments):
        read = {"op": "get", "key": keys[-1]}
        while (await backend.execute([read], backend.new_context()))[0]["found"]:  # noqa: ASYNC110
            await asyncio.sleep(0.02)
        return await commit(backend, *arguments)

    monkeypatch.setattr(scheduler.Scheduler, "_attempt", set_deadline)
    monkeypatch.setattr(scheduler, "commit_group", wait_for_expiry)


@pytest.mark.usefixtures("expiring")
@pytest.mark.parametrize(
    "script",
    [
        BY_SCAN,
        BY_KEYS,
        *(f"return redis.call('incrby', 'n', {count})" for count in COUNTS),
        f"redis.call('get', 'n') return {COUNTS[2]}",
    ],
    ids=["delete by SCAN", "delete by KEYS", "KEYS", "SCAN", "DBSIZE", "no write"],
)
def test_a_script_succeeds_although_listed_keys_keep_expiring(wire, script):
    wire.ask("MSET", "ka", 1, "kb", 1)

    assert wire.ask("EVAL", script, 0) in (b":2\r\n", b":3\r\n")


def test_a_script_runs_again_if_a_listed_key_is_gone_when_it_is_read():
    def read(operations):
        listed = {"key": b"redis/0/a", "create_rev": 1, "mod_rev": 1}
        page = {"ok": True, "more": False, "items": [listed]}
        missing = {"ok": True, "found": False, "mod_rev": 0}
        return [page if operation["op"] == "range" else missing for operation in operations]

    run = Run([], {}, [], [], [], 100, may_write=True)
    scratch = Scratch(read, run, Budget(run.mode, run.value_bytes))
    scratch.run([{"op": "range", "prefix": b"redis/0/", "limit": 10}])
    scratch.run([{"op": "get", "key": b"redis/0/a"}])

    with pytest.raises(OutdatedError):
        scratch.changes()
