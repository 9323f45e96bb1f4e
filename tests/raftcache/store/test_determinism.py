"""Equal logs give equal states in every process."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

import raftcache.store

STORE = Path(raftcache.store.__file__).parent

PROGRAM = """
import random
from raftcache.store.model.commands import (
    Batch, CloseSession, Compare, Delete, DeleteRange, Evict, Expire, Fenced, Incr, IncrExpiring,
    IdempotentCommand, KeepAlive, OpenSession, Range, Set, SetExpiring, SetWithOptions, Touch, Txn,
    encode_commands
)
from raftcache.store.machine import StateMachine
from raftcache.store.model.results import RangeResult
import msgspec, zlib

draw = random.Random(7)
machine = StateMachine()
seen = 0
for index in range(1, 400):
    key = b"k%d" % draw.randrange(50)
    ops = [Set(key, b"%d" % index, prev=True), Delete(b"k%d" % draw.randrange(50)), Incr(key)]
    ops += [SetExpiring(key, b"1", draw.randrange(1, 90)), IncrExpiring(key, 1, 9), Expire(key, 5)]
    ops += [SetWithOptions(key, b"2", draw.randrange(1, 90), True, None)]
    ops += [DeleteRange(key, key + b"4")]
    steps = tuple(draw.choices(ops, k=3))
    commands = [
        Txn((Compare(key, "exists", "=", True),), steps, steps[:1]),
        Fenced(key, draw.randrange(machine.store_rev + 1), steps[0]),
        Touch(key, machine.store_rev), Evict(b"k%d" % draw.randrange(50), machine.store_rev),
    ]
    commands += [draw.choice(ops), Batch((draw.choice(ops), Range(b"", None, 20)))]
    session, seq = draw.randrange(1, 2 + index), draw.randrange(1, 9)
    commands += [OpenSession(200), KeepAlive(session), CloseSession(draw.randrange(1, 2 + index))]
    tied = SetWithOptions(key, b"", None, False, session)
    commands += [IdempotentCommand(session, seq, seq - draw.randrange(1, 5), 1, tied)]
    results = machine.apply(index, encode_commands(commands, 7 * index))
    seen = zlib.crc32(msgspec.msgpack.encode(results), seen)
print(f"{machine.digest():016x} {seen:08x} {machine.store_rev}")
"""


SNAPSHOT_PROGRAM = """
import random, zlib
from raftcache.store.model.commands import Delete, Set, encode_commands
from raftcache.store.machine import StateMachine

draw = random.Random(7)
machine = StateMachine()
run = None
seen = slices = 0
for index in range(1, 900):
    if index == 400:
        run = machine.begin_snapshot()
    key = b"k%d" % draw.randrange(300)
    commands = [Set(key, b"%d" % index), Delete(b"k%d" % draw.randrange(300)), Set(key, b"")]
    machine.apply(index, encode_commands(commands))
    data = run.next_slice(500) if run else None
    seen, slices = zlib.crc32(data or b"", seen), slices + bool(data)
assert run.over
print(f"{seen:08x} {slices}")
"""


@pytest.mark.processes
@pytest.mark.parametrize(
    ("program", "seeds"),
    [
        pytest.param(PROGRAM, 6, id="states and answers"),
        pytest.param(SNAPSHOT_PROGRAM, 3, id="a snapshot"),
    ],
)
def test_state_is_independent_of_the_hash_seed(program: str, seeds: int) -> None:
    outputs = set()
    for seed in range(seeds):
        environment = {**os.environ, "PYTHONHASHSEED": str(seed)}
        done = subprocess.run(
            [sys.executable, "-c", program],
            env=environment,
            cwd=STORE.parent.parent,
            capture_output=True,
            text=True,
            check=True,
        )
        outputs.add(done.stdout)

    assert len(outputs) == 1


ALLOWED_IMPORTS = {
    "abc",
    "array",
    "bisect",
    "collections",
    "collections.abc",
    "dataclasses",
    "decimal",  # exact arithmetic, with a context of its own
    "functools",
    "heapq",
    "itertools",
    "msgspec",
    "operator",
    "re",
    "sortedcontainers",
    "struct",
    "typing",
}
ALLOWED_NAMES = {
    ("math", "isnan"),
    ("msgspec.structs", "replace"),
    ("sys", "byteorder"),
    ("sys", "maxsize"),
}
WITH_SCORES = {
    "actions.py",
    "outcome.py",
    "scores.py",
    "sorted_sets.py",
    "unacknowledged_pops.py",
    "held_pops.py",
}
"""Scores are floats. They are only compared and added, which IEEE 754 defines exactly."""
WITH_IDENTITIES = {"tree.py"}
"""It finds the pages that one action has replaced. Identities are only compared for equality."""


@pytest.mark.parametrize("path", sorted(STORE.rglob("*.py")), ids=lambda path: path.name)
def test_store_source_uses_no_clock_randomness_or_floats(path: Path) -> None:
    imported: set[str] = set()
    called: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            imported.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.level == 0:
            is_ours = node.module.partition(".")[0] == "raftcache"  # .importlinter checks these.
            if (
                not is_ours
                and not {(node.module, alias.name) for alias in node.names} <= ALLOWED_NAMES
            ):
                imported.add(str(node.module))
        elif isinstance(node, ast.Name):
            called.add(node.id)
        elif isinstance(node, ast.Constant) and path.name not in WITH_SCORES:
            assert not isinstance(node.value, float), f"a float in line {node.lineno}"
        elif isinstance(node, ast.Div):
            pytest.fail("a division, which makes a float")

    if path.name in WITH_SCORES:
        called.discard("float")
    if path.name in WITH_IDENTITIES:
        called.discard("id")
    assert imported <= ALLOWED_IMPORTS
    assert not called & {"hash", "id", "open", "__import__", "eval", "exec", "float", "input"}
