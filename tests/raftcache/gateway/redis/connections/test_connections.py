"""The commands about connections and the server, and pipelines."""

import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from raftcache.gateway.redis.commands.table import COMMANDS
from tests.support.redis_gateway import RedisGateway, Wire, command, require_program
from tests.support.waiting import BOUND_S

MIB = 1024 * 1024
AS_IN_REDIS = b"""
PING
ping "a b"
PING a b
ECHO "\\x41\\n\\"\\q"
ECHO 'it\\'s \\n'
ECHO a"b c"
ECHO ""
ECHO
TIME now
AUTH
AUTH secret
AUTH default secret
AUTH other secret
AUTH a b c
HELLO 4
HELLO three
HELLO 3 AUTH default
HELLO 3 AUTH other secret
HELLO 3 SETNAME "a b"
HELLO 3 X
CLIENT
CLIENT GETNAME
CLIENT SETNAME
CLIENT SETNAME "a b"
CLIENT SETNAME Web-1
CLIENT LIST TYPE master
CLIENT LIST TYPE Replica
CLIENT LIST TYPE slave
CLIENT LIST TYPE Other
CLIENT LIST TYPE normal more
CLIENT LIST ID
CLIENT LIST ID 0 999999999
CLIENT LIST ID 1 a
CLIENT GETNAME
CONFIG GET
CONFIG GET DATA*
CONFIG GET nothing
COMMAND GETKEYS MSET a 1 b 2
COMMAND GETKEYS RENAME a b
COMMAND GETKEYS GET
COMMAND GETKEYS PING a
COMMAND GETKEYS NOTHING a
COMMAND INFO nothing
COMMAND DOCS nothing
INFO nothing
INFO cluster
WAIT 0 0
WAIT 0 -1
WAIT a 0
CLUSTER INFO
READONLY
MULTI
PING
ECHO a
PING a b
CLIENT GETNAME
EXEC
MULTI
ECHO
EXEC
MULTI
RESET
EXEC
CLIENT GETNAME
QUIT
""".strip().splitlines()


@pytest.mark.parametrize("protocol", [2, 3])
def test_commands_about_the_connection_get_the_replies_of_redis(gateway, real_redis, protocol):
    def replies(port):
        with Wire(port) as wire:
            wire.ask("HELLO", protocol)
            wire.send(b"\r\n\n*0\r\n*-1\r\n".join(AS_IN_REDIS) + b"\nPING\n")
            found = [(line, wire.read()) for line in AS_IN_REDIS]
            assert wire.is_closed()
            return found

    assert replies(gateway.redis_port) == replies(real_redis)


@pytest.mark.parametrize(
    "data",
    [
        *(b"*x\r\n", b"*99999999999\r\n", b"*1\r\n:1\r\n", b"*1\r\n$-1\r\n", b"*1\r\n$01\r\n"),
        *(b"*1\r\n$536870913\r\n", b'ECHO "a\n', b"ECHO 'a'b\n"),
    ],
)
def test_malformed_input_gets_the_error_of_redis_and_ends_the_connection(gateway, real_redis, data):
    def replies(port):
        with Wire(port) as wire:
            wire.send(command("SET", "a", 1) + data)
            return wire.read(), wire.read(), wire.is_closed()

    assert replies(gateway.redis_port) == replies(real_redis)


def test_hello_changes_only_later_replies(gateway):
    with gateway.wire() as wire:
        missing = ("GET", "missing")
        replies = wire.ask_all([missing, ("HELLO", 3), missing, ("RESET",), missing])
    assert replies[0::2] == [b"$-1\r\n", b"_\r\n", b"$-1\r\n"]
    assert replies[1].startswith(b"%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n")


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_understands_the_commands_about_the_server(gateway, protocol):
    url = f"{gateway.redis_url}/2"
    with redis.from_url(url, protocol=protocol, client_name="web", socket_timeout=BOUND_S) as r:
        assert r.ping()
        assert (r.info()["role"], r.info()["loading"]) == ("master", 0)
        assert r.info("server")["tcp_port"] == gateway.redis_port
        own = r.client_info()
        assert (own["id"], own["name"], own["db"]) == (r.client_id(), "web", 2)
        assert own["lib-name"].startswith("redis-py")
        assert "web" in [one["name"] for one in r.client_list()]
        assert [one["name"] for one in r.client_list(client_id=[str(own["id"])])] == ["web"]
        # Before 6.3, redis-py fails without these.
        assert {"idle", "multi", "qbuf", "qbuf-free", "argv-mem", "tot-mem"} <= own.keys()
        assert {"obl", "oll", "omem"} <= own.keys()
        assert r.role()[0] == b"master"
        assert time.time() - BOUND_S < r.time()[0] <= time.time()
        assert r.command_count() == len(r.command()) == len(COMMANDS)
        assert r.command()["mset"]["step_count"] == 2
        with pytest.raises(redis.ResponseError, match=r"edit cluster\.yaml.*nothing was changed"):
            r.config_set("maxmemory", 1)


@pytest.mark.slow
def test_redis_cli_and_redis_benchmark_work_without_warnings(gateway):
    def run(name, *arguments, lines=b""):
        program = [require_program(name), "-p", str(gateway.redis_port), *arguments]
        done = subprocess.run(program, input=lines, capture_output=True, check=True)
        assert done.stderr == b""
        return done.stdout

    assert run("redis-cli", "-3", lines=b"SET cli 1\nINCR cli\n") == b"OK\n2\n"
    assert b"errors: 0, replies: 900" in run("redis-cli", "--pipe", lines=b"INCR piped\r\n" * 900)
    run("redis-benchmark", "-n", "200", "-P", "4", "-t", "ping,set,get,incr,mset")
    assert run("redis-cli", "GET", "piped") == b"900\n"


@pytest.mark.slow
def test_each_connection_sees_its_pipeline_take_effect_in_order(gateway):
    def run(key):
        steps = [("INCR", key)] * 600 + [("GET", key), ("PING",), ("GETSET", key, 0), ("GET",)]
        with gateway.wire() as wire:
            return wire.ask_all(steps * 3)

    expected = [b":%d\r\n" % number for number in range(1, 601)]
    expected += [b"$3\r\n600\r\n", b"+PONG\r\n", b"$3\r\n600\r\n"]
    expected += [b"-ERR wrong number of arguments for 'get' command\r\n"]
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(run, [f"order{number}" for number in range(8)])) == [expected * 3] * 8


@pytest.mark.slow
def test_large_values_of_many_connections_do_not_fail_each_other(gateway):
    def run(letter):
        value, key = letter.encode() * MIB, f"large-{letter}"
        with gateway.wire() as wire:
            steps = [("SET", key, value), *[("GET", key)] * 6, ("GETSET", key, 1), ("GET", key)]
            found = b"$%d\r\n%b\r\n" % (MIB, value)
            return wire.ask_all(steps) == [b"+OK\r\n", *[found] * 7, b"$1\r\n1\r\n"]

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(run, "abcdefgh"))


def test_a_write_that_the_nodes_refuse_does_not_fail_those_around_it(endpoints):
    with RedisGateway(endpoints, value_bytes=8 * MIB) as gateway, gateway.wire() as wire:
        steps = [("SET", "a", 1), ("SET", "b", bytes(5 * MIB)), ("INCR", "a")]
        before, refused, after = wire.ask_all(steps)
    assert (before, refused[:5], after) == (b"+OK\r\n", b"-ERR ", b":2\r\n")


def test_commands_are_answered_after_the_client_has_closed_its_half(gateway):
    with gateway.wire() as wire:
        wire.send(b"SET half 1\nGET half\n")
        wire.socket.shutdown(socket.SHUT_WR)
        assert (wire.read(), wire.read()) == (b"+OK\r\n", b"$1\r\n1\r\n")
        assert wire.is_closed()


@pytest.mark.slow
def test_connections_continue_when_the_nodes_change_and_end_with_the_gateway(endpoints):
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        assert wire.ask("INCR", "changed") == b":1\r\n"
        gateway.use_nodes(endpoints * 3)
        assert wire.ask_all([("INCR", "changed"), ("WAIT", 1, 0)]) == [b":2\r\n", b":1\r\n"]
        gateway.stop()
        assert wire.is_closed()


def test_a_gateway_that_stops_answers_all_commands_that_it_has_received(endpoints):
    """Reads and writes alternate, so that they take much longer than it waits for a client."""
    with RedisGateway(endpoints, stop_ms=20) as gateway, gateway.wire() as wire:
        wire.send(b"INCR drained\nEXISTS drained\n" * 300)
        assert wire.read() == b":1\r\n"
        gateway.stop()
        assert [wire.read() for _ in range(599)][-2:] == [b":300\r\n", b":1\r\n"]
        assert wire.is_closed()


def test_a_client_that_does_not_read_does_not_keep_the_gateway_from_stopping(endpoints):
    with RedisGateway(endpoints, stop_ms=20) as gateway, gateway.wire() as wire:
        assert wire.ask("SET", "unread", b"v" * 1_000_000) == b"+OK\r\n"
        wire.send(b"PING\n" + b"GET unread\n" * 50)
        assert wire.read() == b"+PONG\r\n"
        gateway.stop()
        assert sum(map(len, iter(lambda: wire.socket.recv(1 << 20), b""))) < 50_000_000


def test_metrics_count_connections_commands_and_errors(endpoints):
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        wire.ask_all([("PING",), ("GET", "a"), ("NOTHING",)])
        lines = gateway.ask("GET", "/metrics").body.decode().splitlines()
    assert {line for line in lines if line.startswith("raftcache_redis_") and "{" not in line} == {
        "raftcache_redis_connections 1.0",
        "raftcache_redis_buffer_bytes 0.0",
        "raftcache_redis_opened_connections_total 1.0",
        "raftcache_redis_refused_connections_total 0.0",
        "raftcache_redis_dropped_connections_total 0.0",
        "raftcache_redis_commands_total 3.0",
        "raftcache_redis_errors_total 1.0",
        "raftcache_redis_split_transactions_total 0.0",
    }
