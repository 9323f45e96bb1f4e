"""The store applies each entry of an old log exactly as its release did.

A difference would stop an upgraded node, or split a cluster of mixed releases. Never record these
logs again to make a test pass: let the new rule begin with a new command version.
"""

from functools import cache
from typing import get_args

import msgspec
import pytest

from raftcache.store.apply.context import StoreLimits
from raftcache.store.collections.actions import Action
from raftcache.store.model import commands as c
from tests.raftcache.store.snapshots import restored, slices_of

from .logs import FILE_NAME, apply, limits_of, machine_with, random_log, read_logs
from .releases import HERE, RELEASES

RECORDED_RELEASES = RELEASES[RELEASES.index("0.4.0") :]
PARTS = 10
MISAPPLIED_ENTRIES = {("0.5.0", 20): 77, ("0.5.0", 21): 21}
"""In these logs, 0.5.0 aborted one more transaction than 0.4.0 does at an entry of version 8.

No store can agree with both releases. The release that introduced a version defines its rules.
"""


@cache
def logs_of(release):
    return read_logs(HERE / release / FILE_NAME)


def first_difference(log, restarts):
    """Return the position of the first entry that has another effect now, or None."""
    with machine_with(log.limits) as empty:
        machine = empty
        for position, (entry, effect) in enumerate(zip(log.entries, log.effects, strict=True)):
            if restarts and position % 80 == 79:
                machine = restored(slices_of(machine), limits_of(StoreLimits, log.limits))
                machine.keyspace.sessions.limits = empty.keyspace.sessions.limits
            if apply(machine, entry) != effect:
                return position
    return None


@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("release", RECORDED_RELEASES)
@pytest.mark.parametrize(
    "restarts",
    [False, pytest.param(True, marks=pytest.mark.slow)],
    ids=["at once", "with snapshots"],
)
def test_each_entry_has_the_digest_and_the_results_of_the_release(release, part, restarts):
    for number, log in list(enumerate(logs_of(release)))[part::PARTS]:
        position = first_difference(log, restarts)

        assert position == MISAPPLIED_ENTRIES.get((release, number)), describe(log, position)


def describe(log, position):
    entry = position is not None and log.entries[position]
    return f"{entry and c.decode_entry(entry)} with the limits {log.limits}"


def types_in(value):
    yield type(value)
    parts = msgspec.structs.astuple(value) if isinstance(value, msgspec.Struct) else value
    if isinstance(parts, list | tuple):
        for part in parts:
            yield from types_in(part)


@pytest.mark.slow
@pytest.mark.completeness
def test_the_logs_of_the_next_release_will_have_every_command_and_action():
    missing = set(get_args(c.Command | c.Operation | c.Compare | c.CompareRange | Action))
    for seed in range(20):
        entries = filter(None, random_log(seed, [c.COMMAND_VERSION]).entries)
        missing -= set(types_in(list(map(c.decode_commands, entries))))
        if not missing:
            break

    assert missing == set()
