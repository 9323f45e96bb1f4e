"""Helpers that build state machines, take their snapshots and compare them."""

from collections.abc import Iterable
from typing import NoReturn
from zlib import crc32

from raftcache.store.apply.context import StoreLimits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Command,
    Delete,
    Evict,
    Expire,
    Get,
    Incr,
    RaiseVersion,
    Range,
    Set,
    SetExpiring,
    SetWithOptions,
    Txn,
    encode_commands,
    version_of,
)
from raftcache.store.model.records import NEVER, UNKNOWN_KIND, Change, Span, with_lifetime
from raftcache.store.model.results import Result
from raftcache.store.snapshots.format import CorruptSnapshot, End, Slice, encode_slice
from raftcache.store.snapshots.reader import Restorer
from raftcache.store.snapshots.writer import SnapshotRun
from raftcache.store.state.keyspace import CHANGE_KINDS_VERSION, Keyspace

from .model import Model, without_lifetimes

SMALL = StoreLimits(history_changes=6, history_bytes=2000, digests=4)
Entry = list[Command]
"""What one entry of the log holds; an empty one: a no-op."""


def apply(machine: StateMachine, *commands: Command) -> None:
    """Apply the next entry, with a timestamp if it or an earlier one needs one."""
    index = machine.last_applied + 1
    if commands:
        machine.apply(index, encode_commands(list(commands), stamp(machine.time_ms, commands)))
    else:
        machine.apply_empty(index)


def stamp(time_ms: int, commands: Iterable[Command]) -> int | None:
    """Return when an entry is made; None: it and all before it are of version 1."""
    timed = time_ms or any(version_of(command) > 1 for command in commands)
    return time_ms + 7 if timed else None


def machine_of(entries: Iterable[Entry], limits: StoreLimits | None = None) -> StateMachine:
    """Return a machine that has applied ``entries``."""
    machine = StateMachine(limits)
    for entry in entries:
        apply(machine, *entry)
    return machine


def model_of(entries: Iterable[Entry]) -> Model:
    """Return the model after ``entries``."""
    model = Model()
    for entry in entries:
        if entry:
            model.apply(entry, stamp(model.time_ms, entry) or 0)
    return model


def numbered(count: int, size: int = 1) -> list[Entry]:
    """Return one entry that sets ``count`` keys."""
    return [[Set(b"k%05d" % number, b"v" * size) for number in range(count)]]


def rest_of(run: SnapshotRun, bytes_max: int = 65536) -> list[bytes]:
    """Return all further slices."""
    slices = []
    while (data := run.next_slice(bytes_max)) is not None:
        slices.append(data)
    return slices


def slices_of(machine: StateMachine, bytes_max: int = 65536) -> list[bytes]:
    """Return a snapshot that is taken without concurrent writes."""
    return rest_of(machine.begin_snapshot(), bytes_max)


def restored(slices: Iterable[bytes], limits: StoreLimits | None = None) -> StateMachine:
    """Return what a snapshot holds."""
    restorer = Restorer(limits)
    for data in slices:
        restorer.feed(data)
    return StateMachine.resume(*restorer.finish())


def refuse(what: str) -> NoReturn:
    """Refuse a slice for a ``SessionLoader``."""
    raise CorruptSnapshot(what, number=0)


def with_end(*slices: Slice) -> list[bytes]:
    """Return these slices and one that ends them with the right checksum."""
    row = [encode_slice(made) for made in slices]
    return [*row, encode_slice(End(len(row), crc32(b"".join(row))))]


def assert_same(machine: StateMachine, other: StateMachine) -> None:
    """Assert that two machines are in one state, history and all."""
    ours, theirs = machine.keyspace, other.keyspace
    assert machine.last_applied == other.last_applied
    assert machine.store_rev == other.store_rev
    assert machine.digest() == other.digest()
    assert machine.data_bytes == other.data_bytes
    assert machine.non_ephemeral_bytes(timed=True) == other.non_ephemeral_bytes(timed=True)
    assert machine.non_ephemeral_bytes(timed=False) == other.non_ephemeral_bytes(timed=False)
    assert machine.keyspace.table.pinned_bytes == other.keyspace.table.pinned_bytes
    assert list(ours.scan(Span(b"", None), {})) == list(theirs.scan(Span(b"", None), {}))
    assert ours.oldest_rev == theirs.oldest_rev
    assert _past(ours) == _past(theirs)
    assert _keys_with_deadlines(ours) == _keys_with_deadlines(theirs)
    assert next_deadline_of(machine) == next_deadline_of(other)
    assert (ours.time_ms, ours.command_version) == (theirs.time_ms, theirs.command_version)
    assert ours.history.size_bytes == theirs.history.size_bytes
    assert machine._digests == other._digests
    ours._ordered._check()


def next_deadline_of(machine: StateMachine) -> int:
    """Return the exact time at which the next key or session expires."""
    machine.prepare_expiry(NEVER)
    return machine.next_deadline_ms


def _keys_with_deadlines(keyspace: Keyspace) -> list[bytes]:
    return sorted(key for part in keyspace.deadlines.parts() for key in part)


def _past(keyspace: Keyspace) -> list[Change]:
    """Return the readable history, without deadlines and the kinds of older versions."""
    told = keyspace.command_version >= CHANGE_KINDS_VERSION
    return [
        Change(
            change.rev,
            change.key,
            change.before and with_lifetime(change.before, 0),
            change.kind if told else UNKNOWN_KIND,
        )
        for change in keyspace.history.changes()
    ]


def assert_is(machine: StateMachine, model: Model) -> None:
    """Assert that a machine shows what the model does, at every moment that it still keeps."""
    assert machine.store_rev == model.store_rev
    assert machine.key_count == len(model.state)
    for key in model.state:
        assert machine.read(Get(key)) == model.do(Get(key))
    for rev in range(machine.keyspace.oldest_rev, machine.store_rev + 1):
        everything = Range(b"", None, 1000, at_rev=rev)
        assert without_lifetimes(machine.read(everything)) == model.do(everything)


def at(machine: StateMachine, stamp_ms: int, *commands: Command) -> list[Result]:
    """Apply an entry that was made at ``stamp_ms``."""
    return machine.apply(machine.last_applied + 1, encode_commands(commands, stamp_ms))


def keys(machine: StateMachine, at_rev: int | None = None) -> list[bytes]:
    """Return the keys that are there, or were."""
    page = machine.read(Range(b"", None, 10_000, keys_only=True, at_rev=at_rev))
    return [item.key for item in page.items]


def small() -> StateMachine:
    """Return a small machine with all features of version 1."""
    return machine_of(
        [
            [Set(b"a", b"1"), Set(b"b", b"2")],
            [],
            [Set(b"a", b"3"), Delete(b"b"), Set(b"c", b"4" * 300)],
        ]
    )


def timed() -> StateMachine:
    """Return a machine with what version 2 has added."""
    return machine_of(
        [
            [RaiseVersion(2), SetExpiring(b"a", b"1", 90_000), SetExpiring(b"b", b"2", 1)],
            [Set(b"c", b"3"), Expire(b"a", 80_000)],
            [SetExpiring(b"d", b"4" * 300, 70_000)],
        ]
    )


def tied() -> StateMachine:
    """Return a machine with what version 3 has added: sliding, kinds, shared revisions."""
    return machine_of(
        [
            [Set(b"past", b""), RaiseVersion(3), SetWithOptions(b"a", b"1", 90_000, True, None)],
            [Txn((), (Set(b"b", b"2"), Delete(b"a"), Incr(b"c")), ())],
            [SetWithOptions(b"d", b"3" * 300, 70_000, True, None), SetExpiring(b"e", b"", 80_000)],
            [Evict(b"b", 3), SetWithOptions(b"f", b"", None, True, None)],
        ]
    )
