"""Every command is counted once, whichever path it takes."""

from itertools import product
from string import ascii_uppercase

import pytest
import redis

from raftcache.gateway.redis.limits import ERROR_CODES_MAX, UNKNOWN_NAMES_MAX
from raftcache.gateway.redis.monitoring.command_stats import CommandStats
from raftcache.gateway.redis.resp.replies import ReplyError
from tests.support.lua import needs_lua
from tests.support.redis_cluster import JOBS, run, send
from tests.support.redis_gateway import Wire
from tests.support.waiting import BOUND_S

CONVERSATION = (
    "SET a x; set b 1; SeT c 2; GET a; GET b; STRLEN a; INCR a; INCR b; GET; SET a 1 NX XX; "
    "MULTI; INCR a; INCR b; GET a; EXEC; MULTI; GET a; DISCARD; MULTI; GET a; GET; EXEC; "
    "WATCH b; INCR b; MULTI; GET b; EXEC; RPUSH l 1; BLPOP l 0; LLEN a; SUNION s t; CLIENT ID; "
    """EVAL "redis.call('incr', 'b') return redis.call('get', 'b')" 0; GET b; EVAL 'return 1' 0; """
    """MULTI; EVAL "return redis.call('strlen', 'b')" 0; LLEN a; EXEC; SCRIPT EXISTS a; PING"""
)
SETUP = ("select", "flushall", "hello", "info", "config", "client|set", "client|maint")


def counts_of(client):
    """Return each command's calls, failed calls and rejected calls, omitting connection setup."""
    lines = {name[len("cmdstat_") :]: line for name, line in client.info("commandstats").items()}
    return {
        name: (line["calls"], line["failed_calls"], line["rejected_calls"])
        for name, line in lines.items()
        if not name.startswith(SETUP)
    }


@pytest.mark.processes
@pytest.mark.parametrize("parts", [[CONVERSATION], CONVERSATION.split("; ")], ids=["piped", "lone"])
def test_the_counts_are_those_of_redis(cluster, client, real_redis, parts):
    def outcome(wire, observer):
        before = observer.info("errorstats")
        for part in parts:
            run(wire, part)
        errors = {
            code: line["count"] - before.get(code, {"count": 0})["count"]
            for code, line in observer.info("errorstats").items()
        }
        return counts_of(observer), errors

    with (
        Wire(real_redis) as wire,
        redis.Redis("127.0.0.1", real_redis, socket_timeout=BOUND_S) as real,
    ):
        run(wire, "FLUSHALL; CONFIG RESETSTAT")
        assert outcome(cluster.wire, client) == outcome(wire, real)


def test_refused_commands_are_named_in_info_and_in_the_metrics(cluster, client):
    run(cluster.wire, "GETBIT a 1; JSON.GET a; CLIENT PAUSE 1; 'a,b=c:d'; GET a")
    assert b"limits.value" in cluster.wire.ask("LPUSH", "a", bytes(2**20 + 1))

    refused = dict.fromkeys(["getbit", "json.get", "client|pause", "unknown", "lpush"], (0, 0, 1))
    assert counts_of(client) == {**refused, "get": (1, 0, 0)}
    assert "cmdstat_get" not in client.info()
    metrics = cluster.gateway.ask("GET", "/metrics").body
    assert b'command_errors_total{command="getbit",kind="rejected"} 1.0' in metrics
    assert b'command_calls_total{command="get"} 1.0' in metrics
    assert b'command_duration_seconds_count{command="get"} 1.0' in metrics


@pytest.mark.processes
@needs_lua
def test_an_error_that_a_script_ignores_is_counted(client):
    client.eval("redis.pcall('getbit', 'a', 1) redis.pcall('incrby', 'a', 'x')", 0)

    assert counts_of(client) == {"eval": (1, 0, 0), "getbit": (0, 0, 1), "incrby": (1, 1, 0)}


def test_unknown_commands_take_bounded_memory(cluster):
    names = ["X" + "".join(letters) for letters in product(ascii_uppercase, repeat=2)]
    cluster.wire.ask_all([[name] for name in [*names[: UNKNOWN_NAMES_MAX + 2], "GETBIT"]])

    text = cluster.wire.ask("INFO", "commandstats")
    assert text.count(b"cmdstat_x") == UNKNOWN_NAMES_MAX
    assert b"cmdstat_unknown:calls=0,usec=0,usec_per_call=0.00,rejected_calls=2," in text
    assert b"cmdstat_getbit" in text


def test_error_codes_take_bounded_memory():
    stats = CommandStats()
    for number in range(ERROR_CODES_MAX + 2):
        stats.count_error(ReplyError(f"E{number} of a script"))

    assert stats.errors.pop("ERR") == 2
    assert len(stats.errors) == ERROR_CODES_MAX


def test_waiting_for_data_is_idle_time_and_no_duration(cluster, client):
    worker = cluster.connect(JOBS)
    send(worker, "BLPOP a 3600")
    cluster.await_answered(lambda request: request["op"] == "watch" and "from_rev" in request)

    cluster.advance(1_800)
    [waiter] = [line for line in client.client_list() if line["cmd"] == "blpop"]
    cluster.connect(JOBS).ask("RPUSH", "a", "job")

    assert int(waiter["idle"]) >= 1_800
    assert b"job" in worker.read()
    assert worker.ask("PING") == b"+PONG\r\n"
    assert client.info("commandstats")["cmdstat_blpop"]["usec"] < 1_800e6
