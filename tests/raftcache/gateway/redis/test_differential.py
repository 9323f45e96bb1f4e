"""The same random commands go to redis-server and to the gateway, and all replies are compared."""

import io
from contextlib import ExitStack, closing

import pytest

from raftcache.gateway.redis.data.table import COMMANDS
from tests.support.redis_gateway import Wire

from .random_commands import FORMS, TIME_STEP_S, RandomCommands

CONNECTIONS = 3
STEPS = 1_000
TIMES = {b"TTL": 1, b"PTTL": 1000, b"EXPIRETIME": 1, b"PEXPIRETIME": 1000}


def parsed(stream):
    """Return a reply as nested lists of its exact bytes."""
    line = stream.readline()
    if line[:1] == b"*" and (count := int(line[1:])) >= 0:
        return [parsed(stream) for _ in range(count)]
    return line + (stream.read(int(line[1:]) + 2) if line[:1] == b"$" and b"-" not in line else b"")


def comparable(reply, command, queued, start_s):
    """Remove what Redis leaves open: the order of keys, random choices, and the passing of time."""
    name = command[0].upper()
    if isinstance(reply, list):
        if name == b"EXEC":
            return [comparable(*pair, [], start_s) for pair in zip(reply, queued, strict=True)]
        if name == b"SCAN":
            return [reply[0], sorted(reply[1])]
        return sorted(reply) if name == b"KEYS" else reply
    if name in TIMES and reply[:1] == b":" and int(reply[1:]) >= 0:
        seconds = int(reply[1:]) // TIMES[name] - (start_s if b"TIME" in name else 0)
        return round(seconds / TIME_STEP_S)
    return "a key" if name == b"RANDOMKEY" and reply[:1] == b"$" and b"-" not in reply else reply


class Connection:
    def __init__(self, port, protocol, start_s):
        self.wire, self.start_s, self.queued = Wire(port), start_s, []
        self.wire.ask("HELLO", protocol)
        self.wire.ask("FLUSHALL")

    def ask(self, command):
        reply = parsed(io.BytesIO(self.wire.ask(*command)))
        result = comparable(reply, command, self.queued, self.start_s)
        if reply == b"+QUEUED\r\n":
            self.queued.append(command)
        elif command[0].upper() == b"EXEC" or reply == b"+OK\r\n":  # also MULTI and DISCARD
            self.queued = []
        return result

    def close(self):
        self.wire.close()


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("seed", range(2))
def test_random_commands_get_the_replies_of_redis(gateway, real_redis, seed, protocol):
    commands = RandomCommands(f"{seed} {protocol}")
    with ExitStack() as stack:
        pairs = [
            [
                stack.enter_context(closing(Connection(port, protocol, commands.start_s)))
                for port in (gateway.redis_port, real_redis)
            ]
            for _ in range(CONNECTIONS)
        ]
        history = []
        for _ in range(STEPS):
            number = commands.random.randrange(CONNECTIONS)
            ours, theirs = pairs[number]
            ends = bool(theirs.queued) and commands.random.random() < 0.3
            for command in [[b"EXEC"]] if ends else commands.next():
                history.append(f"{number}: {command}")
                assert ours.ask(command) == theirs.ask(command), "\n".join(history[-40:])


def test_the_random_commands_cover_the_table():
    names = {form.split()[0].encode() for form in FORMS} | {b"FLUSHDB", b"FLUSHALL"}

    assert {name for name in COMMANDS if not name.startswith((b"EVAL", b"SCRIPT"))} <= names


CHANGES = [
    "SET k 1",
    "SET k 1 NX",
    "SET k 1 XX KEEPTTL",
    "SET k 1, DEL k",
    "SET k 1 PXAT 1",
    "MSETNX k 1 full 1",
    "INCRBY k 0",
    "INCRBYFLOAT k x",
    "APPEND k ''",
    "SETRANGE k 0 ''",
    "GETEX k",
    "GETEX k PERSIST",
    "GETDEL k",
    "EXPIRE k 100000",
    "EXPIRE k 100000 XX",
    "EXPIRE k 100000, PERSIST k",
    "PERSIST k",
    "RENAME k k",
    "RENAME k other, RENAME other k",
    "RENAMENX k full",
    "COPY k other",
    "COPY full k",
    "MOVE k 1",
    "TOUCH k",
    "FLUSHDB",
    "FLUSHALL",
    "SELECT 1, SET k 1, FLUSHDB, SELECT 0",
    "SET other 1",
]


@pytest.mark.parametrize("start", ["DEL k", "SET k 1", "SET k 1 EX 200000"])
def test_watch_notices_the_same_changes_as_in_redis(gateway, real_redis, start):
    def outcomes(port):
        found = {}
        with closing(Wire(port)) as watcher, closing(Wire(port)) as other:
            for change in CHANGES:
                for command in ["FLUSHALL", "SET full 1", start]:
                    other.ask(*command.split())
                watcher.ask("WATCH", "k")
                for command in change.split(", "):
                    other.ask(*[word.strip("'") for word in command.split()])
                found[change] = [watcher.ask("MULTI"), watcher.ask("EXEC")]
        return found

    assert outcomes(gateway.redis_port) == outcomes(real_redis)


def test_patterns_match_the_same_keys_as_in_redis(gateway, real_redis):
    choose = RandomCommands("patterns").random
    letters = [bytes([byte]) for byte in b"abc-^]\\[*?\n"]
    names = {b"".join(choose.choices(letters, k=choose.randrange(4))) for _ in range(300)}
    with (
        closing(Connection(gateway.redis_port, 2, 0)) as ours,
        closing(Connection(real_redis, 2, 0)) as theirs,
    ):
        for connection in (ours, theirs):
            connection.ask([b"MSET", *[part for name in names for part in (name, b"1")]])
        for _ in range(600):
            parts = choose.choices([*letters, b"*", b"*", b"[", b"[^"], k=choose.randrange(7))
            command = [b"KEYS", b"".join(parts)]
            assert ours.ask(command) == theirs.ask(command), command
