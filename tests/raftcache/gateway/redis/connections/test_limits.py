"""The limits for connections, their input and their memory."""

import logging
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.connections import connection, total_memory
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.certificates import make_certificate, trusting
from tests.support.redis_gateway import RedisGateway, command
from tests.support.waiting import BOUND_S, wait_until

MIB = 1024 * 1024
OK, PONG = b"+OK\r\n", b"+PONG\r\n"
LARGE = b"$%d\r\n%b\r\n" % (MIB, bytes(MIB))


def metric(gateway, name):
    lines = gateway.ask("GET", "/metrics").body.decode().splitlines()
    return float(dict(line.rsplit(" ", 1) for line in lines)[f"raftcache_redis_{name}"])


@pytest.mark.slow
def test_a_value_above_the_limit_is_refused_before_it_is_sent(gateway):
    with gateway.wire() as wire:
        assert wire.ask("SET", "large", bytes(MIB)) == OK
        wire.send(b"*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n$%d\r\n" % (MIB + 1))
        assert wire.read().startswith(b"-ERR an argument is too large: the limit is 1048576 bytes")
        wire.send(bytes(MIB + 1) + b"\r\n")
        assert wire.ask("GET", "large") == LARGE


@pytest.mark.slow
def test_a_value_above_the_limit_discards_its_transaction(gateway):
    steps = [("MULTI",), ("SET", "part", 1), ("SET", "b", bytes(2 * MIB)), ("EXEC",)]
    with gateway.wire() as wire:
        assert wire.ask_all(steps)[-1].startswith(b"-EXECABORT")
        assert wire.ask("GET", "part") == b"$-1\r\n"


def test_connections_beyond_the_limit_are_refused(endpoints):
    with RedisGateway(endpoints, connections=2) as gateway, gateway.wire() as first:
        with gateway.wire() as second:
            assert first.ask("PING") == second.ask("PING") == PONG
            with gateway.wire() as third:
                assert third.read() == b"-ERR max number of clients reached\r\n"
        wait_until(lambda: b"connected_clients:1\r\n" in first.ask("INFO"))
        with gateway.wire() as fourth:
            assert fourth.ask("PING") == PONG


@pytest.mark.slow
def test_a_client_that_does_not_read_holds_little_memory_and_gets_all_replies_later(endpoints):
    with RedisGateway(endpoints) as gateway, gateway.wire() as slow, gateway.wire() as other:
        slow.send(command("SET", "large", bytes(MIB)) + command("GET", "large") * 80)
        slow.send(command("SET", "done", 1))
        wait_until(lambda: metric(gateway, "buffer_bytes") > connection.UNREAD_BYTES_MAX // 2)
        for _ in range(30):  # Each takes its turn with a request of the other connection.
            assert other.ask("GET", "done") == b"$-1\r\n"
        assert metric(gateway, "buffer_bytes") < connection.UNREAD_BYTES_MAX + 6 * MIB
        assert slow.read() == OK
        assert all(slow.read() == LARGE for _ in range(80))
        assert slow.read() == OK


@pytest.fixture(params=["plain", "TLS"])
def connect(request, endpoints, tmp_path):
    """Return a function that opens a connection, with or without TLS."""
    write_tokens(tmp_path, TOKENS)
    certificate = make_certificate(tmp_path, "cache.example")
    secure = {"tls": certificate, "tokens_file": str(tmp_path / "tokens")}
    with RedisGateway(endpoints, **secure if request.param == "TLS" else {}) as gateway:
        gateway.tls = trusting(certificate) if request.param == "TLS" else None

        def connect():
            wire = gateway.wire()
            wire.ask("AUTH", "default", TOKENS["write"])
            return wire

        yield connect


@pytest.mark.slow
def test_several_clients_can_send_64_mib_before_they_read_as_much(connect):
    def run(key):
        with connect() as wire:
            steps = [("SET", key, bytes(MIB)), *[("GET", key)] * 64, *[("STRLEN", key)] * 500]
            replies = wire.ask_all([*steps, *[("SET", key, bytes(MIB))] * 64])
        return replies.count(LARGE), replies.count(OK)

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(run, "ab")) == [(64, 65)] * 2


@pytest.mark.slow
def test_a_longer_pipeline_gets_an_error_for_each_command_that_was_not_executed(
    connect, monkeypatch
):
    monkeypatch.setattr(connection, "WAITING_BYTES_MAX", 2 * MIB)
    monkeypatch.setattr(total_memory, "CONNECTIONS_BYTES_MAX", 40 * MIB)
    with connect() as wire, connect() as other:
        wire.ask("DEL", "echoes")
        replies = wire.ask_all([("ECHO", bytes(MIB)), ("INCR", "echoes")] * 100)

        assert wire.is_closed()
        done = int(other.ask("GET", "echoes").split()[1])
    executed = next(number for number, reply in enumerate(replies) if reply.startswith(b"-"))
    assert executed // 2 == done
    [error] = set(replies[executed:])
    assert error.startswith(b"-ERR the command was not executed, because more than 2 MiB")


@pytest.mark.slow
def test_a_client_that_reads_while_it_sends_has_no_limit(gateway, monkeypatch):
    monkeypatch.setattr(connection, "UNREAD_BYTES_MAX", MIB)
    monkeypatch.setattr(connection, "WAITING_BYTES_MAX", MIB)
    monkeypatch.setattr(connection, "DEADLOCK_SECONDS", BOUND_S)
    with gateway.wire() as wire, ThreadPoolExecutor(1) as pool:
        pool.submit(wire.send, command("ECHO", bytes(MIB)) * 60)
        wait_until(lambda: metric(gateway, "buffer_bytes") > 2 * MIB)

        assert metric(gateway, "buffer_bytes") < 6 * MIB
        assert all(wire.read() == LARGE for _ in range(60))


@pytest.mark.slow
def test_a_client_without_a_token_cannot_make_many_commands_wait(endpoints, tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "UNREAD_BYTES_MAX", MIB)
    write_tokens(tmp_path, TOKENS)
    settings = {"tokens_file": str(tmp_path / "tokens"), "body_timeout_ms": 600_000}
    with RedisGateway(endpoints, **settings) as gateway, gateway.wire() as wire:
        wire.socket.settimeout(3 * BOUND_S)  # It covers all of the sending.
        wire.send(command("HELLO", 3) * 100_000 + command("ECHO", bytes(4_000)) * 15_000)

        assert gateway._gateway._redis.metrics()["held_bytes"] < 3 * MIB


@pytest.mark.slow
def test_damaged_commands_cause_no_error_in_the_gateway(gateway, caplog):
    chance = random.Random(1)
    names = sorted(COMMANDS)
    words = [b"", b"a", b"0", b"-1", b"3", b"9" * 30, b"\xff\0", b"[", b"*", b"AUTH", *names]
    words += [name for row in COMMANDS.values() for name in row.subcommands or ()] * 5
    for _ in range(150):
        commands = [
            command(chance.choice(names), *chance.choices(words, k=chance.randrange(5)))
            for _ in range(20)
        ]
        data = bytearray(b"".join(commands))
        data[chance.randrange(len(data))] = chance.randrange(256)
        with gateway.wire() as wire:
            wire.send(data)
            wire.socket.shutdown(1)
            while wire.socket.recv(MIB):
                pass
    assert [record for record in caplog.records if record.levelno >= logging.ERROR] == []
    with gateway.wire() as wire:
        assert wire.ask("PING") == PONG
