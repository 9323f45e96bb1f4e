"""The slow log names clients, appears in ``inspect slow``, and never reveals a password."""

import asyncio
import json

import pytest

from raftcache.gateway.redis.limits import SLOW_LOG_ENTRIES_MAX
from raftcache.gateway.redis.monitoring.slow_log import SlowLog
from tests.support.redis_cluster import run
from tests.support.waiting import async_wait_until, wait_until

pytestmark = pytest.mark.usefixtures("logging_everything")

WITH_PASSWORDS = [
    *("AUTH hunter2", "AUTH default hunter2", "AUTH a b hunter2", "'AUTH hunter2'", "AUHT hunt"),
    *("HELLO 2 AUTH default hunter2", "HELLO 2 hunter2", "HELLO 2 AUTH a b hunter2"),
    *("ACL SETUSER ada on >hunter2", "CONFIG SET requirepass hunter2", "CONFIG 'SET a hunter2'"),
    *("MIGRATE host 1 a 0 1 AUTH hunter2", "SENTINEL SET a auth-pass hunter2", "LOGIN ada hunter2"),
    *("HSET ada password hunter2", "LOGIN a hunt", "HELLO 2 HUNTER"),
]
SCRIPTS_WITH_PASSWORDS = [
    """EVAL "return redis.call('auth', 'hunter2')" 0""",
    """EVAL "return redis.call('acl', 'setuser', 'ada', '>hunter2')" 0""",
    """EVAL "return redis.call(unpack(ARGV))" 0 login hunter2""",
    """SCRIPT LOAD "redis.call('config', 'set', 'requirepass', 'hunter2')" """,
]


def test_an_entry_has_the_format_of_redis(client):
    address = client.client_info()["addr"].encode()
    client.slowlog_reset()
    client.rpush("a", "x" * 130, *range(40))

    [entry] = client.slowlog_get(1)

    assert entry["command"].startswith(b"RPUSH a " + b"x" * 128 + b"... (2 more bytes) 0 1")
    assert entry["command"].endswith(b" 27 ... (12 more arguments)")
    assert (entry["client_address"], entry["client_name"]) == (address, b"reports")
    assert client.slowlog_len() == 3
    assert len(client.slowlog_get(-1)) == 4


def test_frequent_commands_do_not_displace_a_rare_slow_call():
    async def fill():
        for seconds in [3] + [0.02] * SLOW_LOG_ENTRIES_MAX:
            log.add("get", [b"GET", b"a"], seconds, ("", b""), "ok")
        assert log.threshold == 0.04
        await async_wait_until(lambda: log.threshold < 0.02)

    log = SlowLog()
    asyncio.run(fill())

    assert [entry.id for entry in log.entries()] == [*range(SLOW_LOG_ENTRIES_MAX, 1, -1), 0]


@pytest.mark.parametrize(
    "texts", [WITH_PASSWORDS, pytest.param(SCRIPTS_WITH_PASSWORDS, marks=pytest.mark.processes)]
)
def test_nothing_repeats_a_password(cluster, caplog, texts):
    for text in texts:
        views = "SLOWLOG GET -1; INFO everything; CLIENT LIST; SLOWLOG RESET"
        replies = run(cluster.wire, f"{text}; MULTI; {text}; EXEC; {views}")

        assert b"hunt" not in b"".join(replies).lower(), text
    assert "hunt" not in caplog.text.lower()


def test_the_report_of_slow_requests_has_the_clients_and_the_errors(cluster, client):
    def report():
        found = json.loads(cluster.gateway.ask("GET", "/api/v1/browser/slow").body)
        commands = {row["command"]: row for row in found.get("redis_commands", ())}
        return "getbit" in commands and (found["slowest"], commands)

    cluster.node.ask("redis_report", gateway="damaged", report=b"\xc1")
    client.incrby("total")
    cluster.wire.ask("GETBIT", "a", 1)

    slowest, commands = wait_until(report)

    [slow] = [request for request in slowest if request["op"] == "INCRBY"]
    assert (slow["key"], slow["client"]) == ("total", f"reports {client.client_info()['addr']}")
    assert (commands["incrby"]["calls"], commands["getbit"]["rejected"]) == (1, 1)
