"""In a large transaction with tiny chunks, every command gets the reply of redis-server."""

import pytest

from raftcache.gateway.redis.chunking import atomic, large_operations, large_transactions
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.execution import multi_exec
from raftcache.gateway.redis.scripts import attempts
from raftcache.store.apply import large_transactions as steps
from raftcache.store.collections import work
from tests.support.effort import scaled
from tests.support.redis_cluster import read, run
from tests.support.redis_gateway import Wire

from ..comparison import Comparison
from ..examples import CASES, EXAMPLES, NAMES, arguments_of, setup_of
from ..random_collections import FORMS_BY_TYPE, READ_ALL, RandomCollections
from ..random_commands import KEYS, RandomCommands
from ..small_limits import Shape

pytestmark = pytest.mark.processes

SHAPE = Shape(count=9)
ROUNDS = 12
UNWATCHED = {b"XACK", b"XAUTOCLAIM", b"XCLAIM", b"XGROUP", b"XREADGROUP", b"XSETID"}
"""Only the gateway's WATCH notices these writes, as the reference says."""
LEFT_OUT = {b"MULTI", b"EXEC", b"DISCARD"} | {
    name for name, row in COMMANDS.items() if row.is_for_scripts
}
"""Commands that would end the transaction, or make all of it run in a Lua process."""


@pytest.fixture(params=[1, 300], ids=["all divided", "short chunks"])
def port(request, cluster, monkeypatch):
    """Return the port of a gateway at which every ``EXEC`` is a large transaction."""
    monkeypatch.setattr(multi_exec, "SMALL_OPERATIONS", -1)
    monkeypatch.setattr(attempts, "SMALL_CALLS", 0)
    monkeypatch.setattr(atomic, "fits_one_request", lambda _operations: False)
    monkeypatch.setattr(large_transactions, "CHUNK_BYTES_MAX", request.param)
    monkeypatch.setattr(large_operations, "KEYS_PER_CHUNK", 3)
    for module in (work, steps, large_transactions):
        monkeypatch.setattr(module, "CHUNK_WORK", 10)
    yield cluster.gateway.redis_port
    assert any(write.get("step") == "commit" for write in cluster.writes)


def in_multi(commands):
    return [[b"MULTI"], *commands, [b"EXEC"]]


def reads_of(keys):
    reads = [[b"GET"], [b"TTL"], *READ_ALL.values()]
    return [[b"KEYS", b"*"], *([name, key, *rest] for key in keys for name, *rest in reads)]


@pytest.mark.parametrize("kind", EXAMPLES)
def test_every_command_on_its_own_type_and_on_a_wrong_type(port, real_redis, kind):
    examples = [arguments_of(CASES[name][1], SHAPE) for name in NAMES if CASES[name][0] == kind]
    wrong_kind = "list" if kind == "string" else "string"
    reads = reads_of(arguments_of(["key", "new"], SHAPE))

    with Comparison(port, real_redis, 2, RandomCommands(0)) as comparison:
        for example in examples:
            for stored in (kind, wrong_kind):
                comparison.send([[b"FLUSHALL"], *setup_of(stored, SHAPE), *in_multi([example])])
                if COMMANDS[example[0]].writes:
                    comparison.send(reads)


@pytest.mark.parametrize("kind", ["string", *FORMS_BY_TYPE])
@pytest.mark.parametrize("seed", range(scaled(1)))
def test_random_transactions_beside_watched_writes(port, real_redis, seed, kind):
    is_string = kind == "string"
    commands = RandomCommands(seed) if is_string else RandomCollections(seed, [kind])

    def some(count):
        chosen = [command for _ in range(count) for command in commands.next()]
        return [command for command in chosen if command[0].upper() not in LEFT_OUT]

    with Comparison(port, real_redis, 2 + seed % 2, commands) as comparison:
        for _ in range(ROUNDS):
            comparison.send([[b"WATCH", *commands.key()]])
            comparison.send([each for each in some(1) if each[0].upper() not in UNWATCHED], 1)
            comparison.send(in_multi(some(20)))
            comparison.send(reads_of(KEYS) if is_string else commands.read_all())


@pytest.mark.parametrize(
    "text",
    [
        "MULTI; PUBLISH c 1; PUBLISH c 2; EXEC",
        "MULTI; SET k 1; PUBLISH c 1; PING; SELECT 1; PUBLISH c 2; SET k 2; MOVE k 0; EXEC; GET k",
        (
            "WATCH k; SET k 1; SELECT 1; MULTI; SELECT 0; PUBLISH c 0; EXEC; GET k; "
            "MULTI; PUBLISH c 1; PUBLISH c 2; EXEC"
        ),
        (
            "SET k 1 EX 9000; MULTI; PUBLISH c 1; MOVE k 2; SELECT 2; COPY k k DB 3; PERSIST k; "
            "FLUSHDB; SELECT 3; PUBLISH c 2; EXEC; PERSIST k"
        ),
    ],
)
def test_messages_and_other_databases(port, real_redis, text):
    def replies(server_port):
        with Wire(server_port) as wire, Wire(server_port) as subscriber:
            subscriber.ask("SUBSCRIBE", "c")
            return run(wire, f"FLUSHALL; {text}"), read(subscriber, 2)

    assert replies(port) == replies(real_redis)
