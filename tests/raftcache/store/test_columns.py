"""Records that are processed in columns give the same results as single records."""

import zlib
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.checksum import crc32
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    RaiseVersion,
    SetExpiring,
    encode_commands,
)
from raftcache.store.model.records import (
    COPIED_BYTES_MAX,
    HEADER_BYTES,
    MASK,
    RecordColumns,
    make_record,
    pack,
    record_digest,
    unpack_columns,
)
from raftcache.store.snapshots.reader import Restorer
from raftcache.store.state.containers import OrderedKeys

NUMBERS = st.sampled_from([0, MASK]) | st.integers(0, MASK)
VALUES = st.binary() | st.sampled_from([COPIED_BYTES_MAX, COPIED_BYTES_MAX + 1]).map(bytes)
REVISIONS = st.tuples(NUMBERS, NUMBERS, NUMBERS)
RECORDS = st.one_of(
    st.lists(st.builds(make_record, VALUES, REVISIONS, *[NUMBERS] * count)) for count in range(4)
)


@given(RECORDS)
def test_columns_have_the_fields_and_digests_of_their_records(records) -> None:
    keys = [b"%d" % number for number in range(len(records))]

    columns = unpack_columns([pack(record, MASK, MASK, 2**32 - 1) for record in records])

    assert columns == RecordColumns.of(records)
    assert columns.digests(keys) == list(map(record_digest, keys, records))


@given(RECORDS, RECORDS)
def test_columns_are_joined_and_selected(first, second) -> None:
    joined = RecordColumns.joined([RecordColumns.of(first), RecordColumns.of(second)])

    assert joined == RecordColumns.of(first + second)
    assert joined.select(lambda column: column[: len(first)]) == RecordColumns.of(first)


@given(st.none() | st.integers(0, 210), st.integers(0, 110))
def test_the_keys_after_a_cursor_span_several_lists(after, count) -> None:
    keys = OrderedKeys(b"%03d" % number for number in range(2, 200, 2))
    keys._reset(8)
    cursor = None if after is None else b"%03d" % after

    assert keys.keys_after(cursor, count) == list(keys.irange(cursor, None, (False, True)))[:count]


def test_the_checksum_is_that_of_zlib() -> None:
    random = Random(0)
    for length in [*range(300), 70_000]:
        data, start = random.randbytes(length), random.getrandbits(32)
        assert crc32(data, start) == zlib.crc32(data, start)


def expiring_keys(count):
    random = Random(0)
    sets = [SetExpiring(b"%d" % key, b"value", random.randint(1, 50)) for key in range(count)]
    machine = StateMachine()
    machine.apply(1, encode_commands([RaiseVersion(COMMAND_VERSION)], 1))
    machine.apply(2, encode_commands(sets, 2))
    return machine


def slices_of(machine, size):
    run = machine.begin_snapshot()
    return list(iter(lambda: run.next_slice(size), None))


@pytest.mark.parametrize("offset", [0, 8, 16, 32, HEADER_BYTES])
def test_a_snapshot_notices_a_record_that_was_damaged_in_memory(offset) -> None:
    machine = expiring_keys(100)
    records = machine.keyspace.table.packed
    damaged = bytearray(records[b"50"])
    damaged[offset] ^= 2
    records[b"50"] = bytes(damaged)

    with pytest.raises(AssertionError, match="records of the snapshot"):
        slices_of(machine, 4_096)


@pytest.mark.parametrize("slice_bytes", [4_096, 32_768])
def test_loaded_keys_expire_in_the_same_order(slice_bytes) -> None:
    machine = expiring_keys(1_500)
    restorer = Restorer()
    for data in slices_of(machine, slice_bytes):
        restorer.feed(data)
    loaded = StateMachine.resume(*restorer.finish())
    for each in (machine, loaded):
        each.keyspace.table.remove_all([b"%d" % key for key in range(0, 1_500, 3)])

    due = loaded.keyspace.deadlines.take_due(100, 2_000)

    assert due == machine.keyspace.deadlines.take_due(100, 2_000)
    assert len(due) == 1_000
