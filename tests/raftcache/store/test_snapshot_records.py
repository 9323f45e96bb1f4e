"""Records are loaded from a snapshot field by field, with the digests that it stores."""

import pytest
from msgspec.structs import replace

from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    Delete,
    RaiseVersion,
    Set,
    SetExpiring,
    SetWithOptions,
)
from raftcache.store.model.records import COPIED_BYTES_MAX
from raftcache.store.snapshots import reader
from raftcache.store.snapshots.format import (
    RECORD_DIGESTS_VERSION,
    CorruptSnapshot,
    RecordsWithDigests,
    decode_slice,
)

from .snapshots import apply, assert_same, machine_of, slices_of, with_end

NAMES = [
    b"a",
    b"redis/0/a",
    b"redis/1",
    b"redis/1/",
    b"redis/1/b",
    b"redis/10/a",
    b"redis/2/",
    b"z",
]
BOTH = pytest.mark.parametrize("trusts_digests", [False, True])


def mixed(version=COMMAND_VERSION) -> StateMachine:
    """Return a machine with every kind of record, at the borders of the Redis databases."""
    machine = machine_of([[RaiseVersion(version)]])
    for name in NAMES:
        apply(machine, SetExpiring(name, b"1", 90_000), Set(name + b"~pinned", b"22"))
        apply(machine, SetExpiring(name + b"x~pinned", b"", 80_000), Set(name + b"~pinned!", b""))
        apply(machine, SetWithOptions(name + b"s", b"333", 70_000, True, None))
    apply(machine, Set(b"copied", bytes(COPIED_BYTES_MAX)))
    apply(machine, SetExpiring(b"large", bytes(COPIED_BYTES_MAX + 1), 60_000))
    return machine


def load(slices, trusts_digests) -> StateMachine:
    restorer = reader.Restorer(trusts_digests=trusts_digests)
    for data in slices:
        restorer.feed(data)
    return StateMachine.resume(*restorer.finish())


def decoded(machine):
    return [decode_slice(data, number) for number, data in enumerate(slices_of(machine))]


def altered(change):
    """Return a snapshot with valid checksums, whose slice of records is changed."""
    slices = decoded(mixed())[:-1]
    return with_end(*(change(one) if type(one) is RecordsWithDigests else one for one in slices))


@BOTH
@pytest.mark.parametrize("slice_bytes", [256, 500, 65_536])
@pytest.mark.parametrize("version", range(3, COMMAND_VERSION + 1))
def test_loaded_records_equal_written_ones(version, slice_bytes, trusts_digests):
    original = mixed(version)
    slices = slices_of(original, slice_bytes)
    copy = load(slices, trusts_digests)

    assert max(map(len, slices)) <= slice_bytes
    assert sum(map(len, slices)) <= original.snapshot_bytes
    for key in original.keyspace.keys_after(None, 100):
        ours, theirs = (machine.keyspace.table.packed[key] for machine in (copy, original))
        assert type(ours) is type(theirs)
        assert copy.keyspace.table.redis_deadlines == original.keyspace.table.redis_deadlines
        assert_same(copy, original)
        apply(copy, Delete(key))
        apply(original, Delete(key))


@pytest.mark.parametrize("name", NAMES)
def test_sets_in_one_entry_count_the_deadlines_of_databases_like_loaded_records(name):
    machine = mixed()
    apply(machine, *(SetExpiring(key, b"", 50_000) for key in (b"a", b"b", name, b"z")))

    copy = load(slices_of(machine), trusts_digests=True)

    assert machine.keyspace.table.redis_deadlines == copy.keyspace.table.redis_deadlines


@pytest.mark.parametrize("version", range(3, COMMAND_VERSION + 1))
def test_digests_are_written_only_when_all_nodes_can_read_them(version):
    kinds = {type(made) for made in decoded(mixed(version))}

    assert (RecordsWithDigests in kinds) == (version >= RECORD_DIGESTS_VERSION)


def test_stored_digests_are_not_computed_again(monkeypatch):
    slices = slices_of(mixed())
    monkeypatch.delattr(reader.RecordColumns, "digests")

    assert load(slices, trusts_digests=True).digest() == mixed().digest()


def test_a_file_from_elsewhere_is_refused_if_a_value_does_not_match_its_digest():
    slices = altered(lambda made: replace(made, values=[b"2", *made.values[1:]]))

    with pytest.raises(CorruptSnapshot, match="does not match its digest"):
        load(slices, trusts_digests=False)


@BOTH
@pytest.mark.parametrize(
    ("field", "change", "message"),
    [
        ("digests", lambda _: b"", "differ in length"),
        ("digests", lambda digests: digests[:-1], "differ in length"),
        ("digests", lambda digests: digests + b"1", "differ in length"),
        ("digests", lambda digests: bytes(8) + digests[8:], "digest"),
        ("values", lambda _: [], "differ in length"),
        ("key_versions", lambda _: [], "differ in length"),
        ("deadlines_ms", lambda numbers: numbers[1:], "differ in length"),
        ("ttls_ms", lambda numbers: [*numbers, 0], "differ in length"),
        ("sessions", lambda _: [0], "differ in length"),
        ("mod_revs", lambda numbers: [2**64 - 1] * len(numbers), "impossible revisions"),
        ("create_revs", lambda numbers: [0] * len(numbers), "impossible revisions"),
        ("deadlines_ms", lambda numbers: [-1] * len(numbers), "unreadable"),
        ("keys", lambda keys: keys[::-1], "not in order"),
    ],
)
def test_impossible_contents_are_refused(field, change, message, trusts_digests):
    slices = altered(lambda made: replace(made, **{field: change(getattr(made, field))}))

    with pytest.raises(CorruptSnapshot, match=message):
        load(slices, trusts_digests)


@BOTH
def test_a_key_of_a_missing_session_is_refused(trusts_digests):
    slices = altered(lambda made: replace(made, sessions=[7] * len(made.keys)))

    with pytest.raises(CorruptSnapshot, match="missing session"):
        load(slices, trusts_digests)


def test_every_damaged_byte_of_records_with_trusted_digests_is_noticed():
    machine = machine_of(
        [[RaiseVersion(COMMAND_VERSION)], [SetWithOptions(b"a", b"1", 9, True, None)]]
    )
    slices = slices_of(machine)
    assert type(decode_slice(slices[2], 2)) is RecordsWithDigests

    for position in range(len(slices[2])):
        for bit in range(8):
            damaged = bytearray(slices[2])
            damaged[position] ^= 1 << bit
            with pytest.raises(CorruptSnapshot):
                load([*slices[:2], bytes(damaged), *slices[3:]], trusts_digests=True)
