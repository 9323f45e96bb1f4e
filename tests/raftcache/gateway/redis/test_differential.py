"""The same commands go to redis-server and to the gateway, and all replies are compared."""

import itertools
import shlex
import socket
from contextlib import ExitStack, closing

import pytest

from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.scripts.scheduler import Scheduler
from raftcache.gateway.redis.scripts.steps import Responder
from tests.support.effort import scaled
from tests.support.redis_gateway import Wire
from tests.support.redis_gateway import command as encoded
from tests.support.waiting import async_wait_until, wait_until

from .comparison import Comparison, Connection
from .random_bitfields import BIT_FORMS, RandomBitfields
from .random_collections import FORMS_BY_TYPE
from .random_commands import FORMS, KEYS, TRANSACTION_FORMS, RandomCommands
from .random_hyperloglogs import HYPERLOGLOG_FORMS, RandomHyperLogLogs

STEPS = 800


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "mix", [(FORMS, KEYS), (TRANSACTION_FORMS, [b"a", b""])], ids=["all", "transactions"]
)
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_random_commands_get_the_replies_of_redis(gateway, real_redis, seed, mix, protocol):
    commands = RandomCommands(f"{seed} {protocol}", *mix)
    with Comparison(gateway.redis_port, real_redis, protocol, commands) as comparison:
        comparison.run(STEPS)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_random_bit_fields_get_the_replies_of_redis(gateway, real_redis, seed):
    commands = RandomBitfields(seed)
    with Comparison(gateway.redis_port, real_redis, 2 + seed % 2, commands) as comparison:
        comparison.run(200, pipeline=8)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_random_hyperloglogs_get_the_replies_of_redis(gateway, real_redis, seed):
    commands = RandomHyperLogLogs(seed)
    with Comparison(gateway.redis_port, real_redis, 2 + seed % 2, commands) as comparison:
        comparison.run(200, pipeline=4)


@pytest.mark.completeness
def test_the_random_commands_cover_the_table():
    forms = itertools.chain(FORMS, BIT_FORMS, HYPERLOGLOG_FORMS, *FORMS_BY_TYPE.values())
    names = {form.split()[0].encode() for form in forms} | {b"FLUSHDB", b"FLUSHALL"}

    with_data = [name for name, command in COMMANDS.items() if command.uses_data]
    left_out = (b"EVAL", b"SCRIPT", b"MEMORY", b"PUB", b"PSUB", b"PUNSUB", b"SUBSC", b"UNSUB")
    with_data = [name for name in with_data if "blocking" not in COMMANDS[name].flags]
    assert {name for name in with_data if not name.startswith(left_out)} <= names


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
    "EXPIRE k 0",
]


@pytest.mark.slow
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


WATCHES = [
    "WATCH k; other SET k 1; WATCH k",
    "WATCH k; other SET k ''; WATCH j k k",
    "WATCH k; WATCH k; WATCH j",
    "WATCH k; WATCH j; other SET k 1",
    "WATCH k; other SET k 1; UNWATCH; WATCH k",
    "WATCH k; other SET k 1; MULTI; DISCARD",
    "WATCH k; other SET k 1; MULTI; EXEC",
    "WATCH k; other SET k 1; MULTI; GET; EXEC",
    "WATCH k; other SET k 1; EXEC; DISCARD; GET",
    "WATCH k; other SET k 1; RESET",
    "WATCH k; SET k 1",
    "WATCH ''; other SET '' ''",
    "SET k ''; WATCH k; other EXPIRE k 0",
    "WATCH k; other EXPIRE k 0; other DEL k",
    "WATCH k; SELECT 1; WATCH k; other SET k 1",
    "WATCH k; SELECT 1; WATCH k; SET k 1; SELECT 0",
    "SELECT 1; WATCH k; SELECT 0; other SET k 1",
    "WATCH k; other WATCH k; other MULTI; other SET k 1",
    "WATCH k; other WATCH k; other MULTI; other SET k 1; other EXEC",
    "WATCH k; other EVAL \"redis.call('set', 'k', '')\" 0; WATCH k",
    "WATCH k; other EVAL \"redis.call('del', 'k')\" 1 k",
]


@pytest.mark.slow
@pytest.mark.parametrize("write", ["INCR n", "EVAL \"return redis.call('incr', 'n')\" 0"])
@pytest.mark.parametrize("before", WATCHES)
def test_exec_after_watch_has_therun_redis(gateway, real_redis, before, write):
    steps = f"FLUSHALL; {before}; MULTI; SELECT 2; {write}; UNWATCH; EXEC; GET n; KEYS *"

    def replies(port):
        with Wire(port) as own, Wire(port) as other:
            return [
                (other if step.startswith("other") else own).ask(
                    *shlex.split(step.removeprefix("other"))
                )
                for step in steps.split("; ")
            ]

    assert replies(gateway.redis_port) == replies(real_redis)


WATCHED_KEYS = [None, "k", "changed", "unchanged"]


def replies_of_scripts(port, watched, wait_for_turn, release):
    """Let each connection append to a key with a script, after a WATCH unless its key is None."""
    script = ["EVAL", "return redis.call('append', KEYS[1], ARGV[1])", 1, "k"]
    with ExitStack() as stack:
        other, *wires = (stack.enter_context(Wire(port)) for _ in range(1 + len(watched)))
        other.ask("FLUSHALL")
        for number, (wire, key) in enumerate(zip(wires, watched, strict=True)):
            if key:
                wire.ask_all([["WATCH", key], ["MULTI"], [*script, number]])
        other.ask("SET", "changed", "")
        for number, (wire, key) in enumerate(zip(wires, watched, strict=True)):
            wire.send(encoded("EXEC") if key else encoded(*script, number))
            wait_for_turn(wire, number)
        release()
        return [*(wire.read() for wire in wires), other.ask("GET", "k")]


@pytest.mark.slow
@pytest.mark.parametrize("first", WATCHED_KEYS)
def test_scripts_that_wait_for_each_other_keep_their_own_watches(
    gateway, real_redis, monkeypatch, first
):
    """In the gateway, the first script is held until the others wait behind it."""
    read, run, arrived = Responder.read, Scheduler.run, []

    async def held_read(self, operations):
        await async_wait_until(lambda: not arrived)
        return await read(self, operations)

    def count(self, transaction):
        arrived.append(transaction)
        return run(self, transaction)

    def has_arrived(_, number):
        wait_until(lambda: len(arrived) > number, pause_s=0.001)

    def is_answered(wire, _):
        wire.socket.recv(1, socket.MSG_PEEK)

    monkeypatch.setattr(Responder, "read", held_read)
    monkeypatch.setattr(Scheduler, "run", count)
    for watched in itertools.product([first], WATCHED_KEYS, WATCHED_KEYS):
        ours = replies_of_scripts(gateway.redis_port, watched, has_arrived, arrived.clear)

        assert ours == replies_of_scripts(real_redis, watched, is_answered, arrived.clear), watched


@pytest.mark.slow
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
        for _ in range(scaled(500)):
            parts = choose.choices([*letters, b"*", b"*", b"[", b"[^"], k=choose.randrange(7))
            command = [b"KEYS", b"".join(parts)]
            assert ours.ask(command) == theirs.ask(command), command
