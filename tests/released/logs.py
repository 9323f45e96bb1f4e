"""Random logs, with the digest and the results that a release had after each entry.

The logs are stored, so later changes to ``random_logs`` do not affect a recording. Each log lowers
some limits of the store, so that small commands reach them.
"""

import lzma
import sys
from contextlib import contextmanager
from random import Random
from typing import NamedTuple
from zlib import crc32

import msgspec
import pytest

from raftcache.store.apply.context import StoreLimits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import COMMAND_VERSION, encode_commands
from raftcache.store.state.sessions import SessionLimits

from .random_logs import RandomCommands

FILE_NAME = "logs.msgpack.xz"
LOG_ENTRIES = 300
LOWERED_LIMITS = {
    "BATCH_BYTES_MAX": 1_000,
    "BATCH_MESSAGES_MAX": 2,
    "CHILDREN_MAX": 4,
    "CHUNK_WORK": 10,
    "COMPARED_ELEMENTS_MAX": 4,
    "DELETED_MAX": 5,
    "ELEMENTS_MAX": 6,
    "EXPIRED_MAX": 2,
    "FLUSHES_KEPT": 2,
    "FREED_MAX": 2,
    "HISTORY_BYTES_MAX": 1_000,
    "HISTORY_CHANGES_MAX": 2,
    "JOBS_EXAMINED": 2,
    "LISTED_MAX": 2,
    "PAGE_BYTES_MAX": 256,
    "PAGE_ITEMS_MAX": 4,
    "PRE_IMAGE_BYTES_MAX": 4_000,
    "RANGE_LIMIT_MAX": 3,
    "REMOVAL_WORK_MAX": 1,
    "REPLY_BYTES_MAX": 800,
    "RESULT_BYTES_MAX": 1_500,
    "RETRY_REPLY_BYTES_MAX": 0,
    "REWRITTEN_BYTES_MAX": 1_000,
    "RUN_ENTRIES": 4,
    "RUN_ENTRIES_MIN": 2,
    "SEARCHED_BYTES_MAX": 500,
    "TRANSACTION_KEYS_MAX": 5,
    "TRANSACTION_MS_MAX": 2_000,
    "WATCH_TOKENS_MAX": 2,
    "WINDOW": 8,
    "WRITTEN_BYTES_MAX": 3_000,
    "page_bytes": 500,
    "reply_bytes": 500,
    "sessions": 3,
    "table_bytes": 6_000,
    "reply_cache_bytes": 400,
    "element_bytes": 50,
    "bound_keys": 1,
} | ({"RESERVATION_BYTES": 200, "_SHARED_BYTES_MAX": 400} if COMMAND_VERSION >= 9 else {})
"""Constants of the store's modules, and fields of ``StoreLimits`` and ``SessionLimits``."""


class Effect(NamedTuple):
    """What a store reports after an entry."""

    digest: int
    data_bytes: int
    results_checksum: int


class Log(NamedTuple):
    """An empty entry stands for the no-op of a new leader."""

    limits: dict[str, int]
    entries: list[bytes]
    effects: list[Effect]


def record_logs(path):
    """Write logs of this release's command version, of the upgrade to it, and of all versions."""
    versions = [[COMMAND_VERSION]] * 20 + [[COMMAND_VERSION - 1, COMMAND_VERSION]] * 6
    versions += [range(1, COMMAND_VERSION + 1)] * 4
    logs = [random_log(seed, each) for seed, each in enumerate(versions)]
    path.write_bytes(lzma.compress(msgspec.msgpack.encode(logs), preset=9 | lzma.PRESET_EXTREME))


def read_logs(path):
    return msgspec.msgpack.decode(lzma.decompress(path.read_bytes()), type=list[Log])


def random_log(seed, versions):
    """Return a log that has an equal share of entries for each of these command versions."""
    random = Random(seed)
    limits = {name: value for name, value in LOWERED_LIMITS.items() if random.random() < 0.5}
    log = Log(limits, [], [])
    with machine_with(limits) as machine:
        for entry in _random_entries(random, machine, versions):
            log.entries.append(entry)
            log.effects.append(apply(machine, entry))
    return log


def _random_entries(random, machine, versions):
    source = RandomCommands(random, machine)
    for version in versions:
        if version > 1:
            yield encode_commands(source.upgrade(version), machine.time_ms)
        for _ in range(LOG_ENTRIES // len(versions)):
            commands = source.entry()
            [pause_ms] = random.choices([0, 10, 500, 5_000], [70, 25, 4, 1])
            if random.random() < 0.02 or (version == 1 and not commands):
                yield b""
            else:
                yield encode_commands(commands, machine.time_ms + pause_ms if version > 1 else None)


def apply(machine, entry):
    index = machine.last_applied + 1
    results = machine.apply(index, entry) if entry else machine.apply_empty(index, begins_term=True)
    return Effect(machine.digest(), machine.data_bytes, crc32(msgspec.msgpack.encode(results)))


@contextmanager
def machine_with(limits):
    """Yield an empty state machine. A constant is lowered in each module that has imported it."""
    modules = [each for name, each in sys.modules.items() if name.startswith("raftcache.store.")]
    with pytest.MonkeyPatch.context() as patch:
        for name in filter(str.isupper, limits):
            users = [module for module in modules if hasattr(module, name)]
            assert users, f"recorded logs lower {name}: translate that to its new name here"
            for module in users:
                patch.setattr(module, name, limits[name])
        machine = StateMachine(limits_of(StoreLimits, limits))
        machine.keyspace.sessions.limits = limits_of(SessionLimits, limits)
        yield machine


def limits_of(kind, limits):
    return kind(**{name: limits[name] for name in kind.__struct_fields__ if name in limits})
