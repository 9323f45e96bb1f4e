"""At each limit, each command has the result that Redis has, or it fails and changes nothing."""

import io
import re
from itertools import product

import pytest

from raftcache.gateway.redis.commands.table import COMMANDS
from tests.support.redis_gateway import Wire
from tests.support.shell import Shell

from . import small_limits
from .comparison import comparable, parsed
from .examples import CASES, NAMES, arguments_of, setup_of
from .small_limits import COMMANDS_MAX, DATA_BYTES_MAX, KEYS_MAX, REQUEST_BYTES, VALUE_BYTES, Shape

SCRIPT = """
redis.call('incr', 'before')
local reply = redis.pcall(unpack(ARGV))
redis.call('incr', 'after')
return reply
"""
SCRIPT_OF_MANY = """
local replies, at = {}, 1
while ARGV[at] do
    table.insert(replies, redis.call(unpack(ARGV, at + 1, at + ARGV[at])))
    at = at + ARGV[at] + 1
end
return replies
"""
WRITES = {
    "string": "SET",
    "list": "RPUSH",
    "hash": "HSET field",
    "set": "SADD",
    "zset": "ZADD 1",
    "stream": "XADD 1-1 field",
}
TAKES = {"string": "GETDEL", "list": "LPOP", "set": "SPOP"}
"""For each type, a command that removes an item and returns only that item."""
READS = {
    b"+string\r\n": lambda key, _: ["GET", key],
    b"+list\r\n": lambda key, third: ["LRANGE", key, *((0, 8), (9, 17), (18, -1))[third]],
    b"+zset\r\n": lambda key, third: ["ZRANGE", key, *((0, 8), (9, 17), (18, -1))[third]],
    b"+hash\r\n": lambda key, _: ["HKEYS", key],
    b"+set\r\n": lambda key, _: ["SCARD", key],
    b"+stream\r\n": lambda key, third: ["XLEN", key] if third else ["XINFO", "GROUPS", key],
}
"""For each type, a read that samples a key's contents without exceeding the reply size limit."""
NAMES_A_LIMIT = re.compile(rb"(at most|limit is|more than|exceeds?|may have) (the )?\d|limits\.")
ENTRY_ID = re.compile(rb"\$\d+\r\n\d+-\d+\r\n")
REDUCIBLE = {b"XREAD", b"XREADGROUP", b"XCLAIM", b"XAUTOCLAIM"}
"""Beyond a limit, these commands return fewer entries."""
DOUBLING = {"APPEND", "SETRANGE", "XREAD", "XREADGROUP", "PUBLISH"}
"""Commands whose examples write or return up to twice their data, or use a longer key prefix."""


@pytest.fixture(scope="module")
def servers(real_redis, tmp_path_factory):
    folder = tmp_path_factory.mktemp("small-limits")
    small_limits.copy_with_small_limits(folder)
    settings = (
        "nodes: 1\nbase_port: auto\ngateway: {redis: auto}\nstorage: {durability: memory}\n"
        f"limits: {{value: {VALUE_BYTES}B, request: {REQUEST_BYTES}B}}\n"
    )
    shell = Shell(folder, settings, root=folder)
    try:
        # --slow also extends the gateway's timeout, which a busy host could otherwise reach.
        code, out, err = shell("up", "--slow", "10")
        assert code == 0, (out, err)
        port = int(re.search(r"redis://[\d.]+:(\d+)", out + err)[1])
        with Wire(port) as ours, Wire(real_redis) as theirs:
            yield ours, theirs
    finally:
        shell.end()


def effective_shape(name, shape):
    """Return an upper bound for the data that a command's example produces from this shape."""
    if name == "XADD":  # All items form one entry.
        return Shape(1, shape.count * shape.item_bytes, shape.name_bytes)
    factor = 2 if name in DOUBLING else 1
    return Shape(shape.count, factor * shape.item_bytes, factor * shape.name_bytes)


def normalized(reply, command):
    return comparable(reply, command, [], 0)


def ask_all(wire, commands):
    return [parsed(io.BytesIO(reply)) for reply in wire.ask_all(commands)]


def data_of(wire):
    [[_, *names]] = ask_all(wire, [["KEYS", "*"]])
    keys = sorted(name.split(b"\r\n")[1] for name in names)
    types = zip(keys, wire.ask_all([["TYPE", key] for key in keys]), strict=True)
    reads = sorted({tuple(READS[kind](key, third)) for key, kind in types for third in range(3)})
    replies = zip(reads, ask_all(wire, reads), strict=True)
    return {read: normalized(reply, [read[0].encode()]) for read, reply in replies}


def counters_of(wire):
    """Remove the keys that a transaction or script writes besides its command, and count them."""
    return wire.ask("DEL", "before", "after")


def alone(wire, command):
    return ask_all(wire, [command])[0]


def in_multi(wire, command):
    commands = [["MULTI"], ["INCR", "before"], command, ["INCR", "after"], ["EXEC"]]
    replies = ask_all(wire, commands)
    return next(filter(is_error, replies), replies[-1][2])


def in_script(wire, command):
    return alone(wire, ["EVAL", SCRIPT, 0, *command])


def is_error(reply):
    return isinstance(reply, bytes) and reply.startswith(b"-")


def entries_in(reply):
    """Return the stream entries at any depth of a reply."""
    if not isinstance(reply, list):
        return []
    if len(reply) == 3 and isinstance(reply[1], bytes) and ENTRY_ID.fullmatch(reply[1]):
        return [reply]
    return [entry for part in reply for entry in entries_in(part)]


def compare(servers, setup, command, run):
    """Compare a command at the gateway and at Redis. Return whether it has exceeded a limit."""
    ours, theirs = servers
    writes = COMMANDS[command[0]].writes
    state_of = data_of if writes else counters_of
    for wire in servers if setup is not None else ():
        assert not any(map(is_error, wire.ask_all([["FLUSHALL"], *setup])))
    before = state_of(theirs)

    reply, expected = run(ours, command), run(theirs, command)

    if is_error(reply) and not is_error(expected):
        assert state_of(ours) == before, reply
        counters_of(theirs)
        assert NAMES_A_LIMIT.search(reply) or b"flushed by a script" in reply
        return True
    if run is alone and command[0] in REDUCIBLE and reply != expected:
        entries, remaining = entries_in(reply), iter(entries_in(expected))
        assert 0 < len(entries) < len(entries_in(expected))
        assert all(entry in remaining for entry in entries)
        return True
    assert normalized(reply, command) == normalized(expected, command)
    assert state_of(ours) == state_of(theirs)
    return False


@pytest.mark.processes
@pytest.mark.parametrize("name", NAMES)
def test_a_command_at_a_limit_equals_redis_or_changes_nothing(servers, name):
    kind, words = CASES[name]
    uses_data = not {"key", "keys"}.isdisjoint(words) or kind == "strings"
    cases = {}
    for shape in small_limits.shapes():
        setup = setup_of(kind, shape) if uses_data else ()
        cases.setdefault((setup, arguments_of(words, shape)), shape)

    for (setup, command), shape in cases.items():
        for run in (alone, in_multi, in_script):
            print(shape, run.__name__)  # noqa: T201 - it is shown after a failure
            needs_setup = run is alone or COMMANDS[command[0]].writes
            is_refused = compare(servers, setup if needs_setup else None, command, run)
            if effective_shape(name, shape).is_within_limits:
                assert is_refused == (run is in_script and name.startswith("FLUSH"))


@pytest.mark.processes
@pytest.mark.parametrize("run", [alone, in_multi, in_script])
@pytest.mark.parametrize("name", ["MSETNX", "MSET", "DEL"])
def test_the_limit_of_changed_keys_is_exact_for_one_command(servers, name, run):
    kind, words = CASES[name]
    # The transaction or script also changes two counter keys.
    limit = KEYS_MAX - (0 if run is alone else 2)

    refusals = [
        compare(servers, setup_of(kind, shape), arguments_of(words, shape), run)
        for shape in (Shape(limit), Shape(limit + 1))
    ]

    assert refusals == [False, True]


@pytest.mark.processes
@pytest.mark.parametrize(("count", "left"), [(KEYS_MAX, 0), (KEYS_MAX + 1, KEYS_MAX + 1)])
def test_the_limit_of_changed_keys_is_exact_for_a_flush_in_multi(servers, count, left):
    ours, _ = servers
    ours.ask_all([["FLUSHALL"], *setup_of("strings", Shape(count))])

    assert is_error(all_in_multi(ours, [["FLUSHDB"]])) == bool(left)
    assert ours.ask("DBSIZE") == b":%d\r\n" % left


def all_in_multi(wire, commands):
    return ask_all(wire, [["MULTI"], *commands, ["EXEC"]])[-1]


def all_in_script(wire, commands):
    arguments = [part for command in commands for part in (len(command), *command)]
    return alone(wire, ["EVAL", SCRIPT_OF_MANY, 0, *arguments])


def writes_of(kind, sizes):
    """Return the commands that store an item of each size in a key of its own."""
    name, *options = WRITES[kind].split()
    return [[name, number, *options, b"x" * size] for number, size in enumerate(sizes)]


def commands_at(limit, kind, excess):
    """Return the setup and the commands of a transaction that exceeds a limit by ``excess``."""
    size = VALUE_BYTES // 2
    large = writes_of(kind, [size + excess] + [size] * (DATA_BYTES_MAX // size - 1))
    match limit:
        case "commands":
            return [], writes_of(kind, [1]) + [["INCR", "n"]] * (COMMANDS_MAX - 1 + excess)
        case "keys":
            return [], [*writes_of(kind, [1] * (KEYS_MAX + excess)), ["DEL", "absent"]]
        case "arguments":
            return [], large
    return large, [[TAKES[kind], number] for number in range(len(large))]


@pytest.mark.processes
@pytest.mark.parametrize("run", [all_in_multi, all_in_script])
@pytest.mark.parametrize(
    ("limit", "kind"),
    [("commands", "list"), *product(["keys", "arguments"], WRITES), *product(["reply"], TAKES)],
)
def test_the_limits_of_a_transaction_are_exact(servers, limit, kind, run):
    ours, theirs = servers
    for excess in (0, 1):
        setup, commands = commands_at(limit, kind, excess)
        for wire in servers:
            wire.ask_all([["FLUSHALL"], *setup])

        reply = run(ours, commands)

        if excess:
            assert is_error(reply)
            assert NAMES_A_LIMIT.search(reply)
        else:
            assert reply == run(theirs, commands)
        assert data_of(ours) == data_of(theirs)
