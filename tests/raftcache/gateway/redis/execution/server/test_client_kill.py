"""``CLIENT KILL``."""

import re

import pytest

from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.memory_node import MemoryNode
from tests.support.redis_cluster import JOBS, OK, is_write, run, send
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until


def kill_command(wire, filters="ID {id}"):
    fields = dict(re.findall(r"(\w+)=(\S*)", wire.ask("CLIENT", "INFO").decode()))
    return "CLIENT KILL " + filters.format(**fields)


def test_each_filter_closes_only_the_matching_connection(cluster):
    for filters in ("ID {id}", "ADDR {addr}", "LADDR {laddr} USER default", "TYPE pubsub"):
        target = cluster.connect()
        kill = kill_command(target, filters)
        target.ask("SUBSCRIBE", "a")

        assert run(cluster.wire, f"{kill}; {kill}; PUBLISH a 1") == [b":1\r\n", *[b":0\r\n"] * 2]
        assert target.is_closed()


def test_a_wrong_filter_closes_nothing(cluster):
    other = cluster.connect()
    for filters in ("a:1", "ID 0", "ID x", "TYPE x", "USER x", "SKIPME x", "TYPE normal x", "x y"):
        assert run(cluster.wire, f"CLIENT KILL {filters}")[0].startswith(b"-ERR")

    assert other.ask("SELECT", 0) == OK


def test_a_client_that_kills_itself_gets_the_reply_and_runs_nothing_more(cluster):
    send(cluster.wire, kill_command(cluster.wire, "{addr}") + "; SET a 1")

    assert cluster.wire.read_to_end() == OK
    assert cluster.names == []


def test_a_killed_worker_takes_no_job(cluster):
    worker, sender = cluster.connect(JOBS), cluster.connect(JOBS)
    kill = kill_command(worker)
    send(worker, "BRPOP jobs 0")
    wait_until(lambda: b"flags=b" in sender.ask("CLIENT", "LIST"))

    assert run(sender, f"{kill}; LPUSH jobs job; LLEN jobs") == [b":1\r\n"] * 3
    assert worker.is_closed()


@pytest.mark.parametrize("pop", ["BRPOP jobs 0", "RPOP jobs", "BLMOVE jobs active LEFT LEFT 0"])
def test_a_pop_that_is_in_flight_delivers_its_job(cluster, pop):
    worker = cluster.connect(JOBS)
    kill = kill_command(worker)
    worker.ask("LPUSH", "jobs", "first")
    last = cluster.writes[-1]["seq"]
    cluster.delay(lambda request: is_write(request) and request["seq"] > last)
    send(worker, pop)
    cluster.await_delayed()

    assert run(cluster.wire, kill) == [b":1\r\n"]
    cluster.recover()

    assert worker.read_to_end().endswith(b"first\r\n")


def test_only_the_role_admin_kills_clients_and_resets_the_slow_log(tmp_path):
    write_tokens(tmp_path, TOKENS)
    with (
        MemoryNode() as node,
        RedisGateway([node.endpoint], tokens_file=str(tmp_path / "tokens")) as gateway,
        gateway.wire() as wire,
    ):
        assert wire.ask("SLOWLOG", "GET").startswith(b"-NOAUTH")
        for role in ("read", "write", "admin"):
            assert wire.ask("AUTH", TOKENS[role]) == OK
            replies = run(wire, "CLIENT KILL ID 99; SLOWLOG RESET; MULTI; CLIENT KILL ID 99; EXEC")

            assert b"".join(replies).count(b"-NOPERM") == (0 if role == "admin" else 3)
