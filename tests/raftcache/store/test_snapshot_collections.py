"""Collections in snapshots."""

from random import Random

import msgspec
import pytest

from raftcache.store.collections import pages, tree
from raftcache.store.collections.actions import AddEntry, Pop, Put, Remove
from raftcache.store.snapshots.format import CorruptSnapshot, Pages, decode_slice
from tests.support.effort import scaled

from .elements import Store, add_members, add_scores, push, read, write
from .snapshots import assert_same, rest_of, restored, slices_of, with_end


def random_write(random):
    name = b"%d" % random.randrange(2)
    members = [random.randbytes(random.choice([0, 1, 3, 700])) for _ in range(random.randint(1, 9))]
    kind = random.choice(["list", "set", "hash", "zset", "stream"])
    key = kind.encode() + name
    additions = {
        "list": push(key, *members),
        "set": add_members(key, *members),
        "hash": write(key, "hash", Put(members, members[::-1])),
        "zset": add_scores(key, {member: random.random() for member in members}),
        "stream": write(key, "stream", AddEntry(members[0], 5)),
    }
    others = [
        write(key, kind, Pop(random.randint(1, 5))),
        {"op": "expire", "key": key, "ttl_ms": 10_000},
        {"op": "set", "key": key + b"s", "value": members[0]},
        {"op": "copy", "key": key, "target": key + b"c"},
    ]
    return additions[kind] if random.random() < 0.6 else random.choice(others)


def contents(store):
    items = store(op="range", prefix=b"", collections=True)["items"]
    return [(item, store(read(item["key"]))) for item in items]


@pytest.mark.parametrize("slice_bytes", [256, 2_000, 65_536])
@pytest.mark.parametrize("seed", range(scaled(4)))
def test_a_snapshot_has_the_collections_of_its_moment(seed, slice_bytes, monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", 6)
    monkeypatch.setattr(tree, "CHILDREN_MAX", 3)
    random = Random(seed)
    store = Store()
    for _ in range(120):
        store(random_write(random))
    expected = contents(store)
    run = store.machine.begin_snapshot()

    slices, later = [], []
    while (data := run.next_slice(slice_bytes)) is not None:
        slices.append(data)
        if len(slices) % 5 == 2:
            later.append(random_write(random))
            store(later[-1])
    copy = Store(restored(slices))

    assert max(map(len, slices)) <= slice_bytes
    assert contents(copy) == expected
    for request in later:
        copy(request)
    assert contents(copy) == contents(store)
    assert copy.machine.digest() == store.machine.digest()
    assert slices_of(copy.machine) == slices_of(store.machine)


def test_an_empty_stream_is_restored_with_its_last_id():
    store = Store()
    entry = store(write(b"k", "stream", AddEntry(b"v", 5)))["last_id"]
    store(write(b"k", "stream", Remove([entry])))

    assert_same(restored(slices_of(store.machine)), store.machine)


def test_the_estimate_of_the_size_is_not_too_small():
    store = Store()
    store(push(b"k", *[b"%d" % number for number in range(10_000)]))

    assert sum(map(len, slices_of(store.machine, 4_096))) <= store.machine.snapshot_bytes


@pytest.mark.parametrize("damage", ["element", "page", "missing", "tree", "type"])
def test_damaged_pages_are_refused(damage):
    store = Store()
    store(add_members(b"k", *[b"%d" % number for number in range(1_000)]))
    rows = rest_of(store.machine.begin_snapshot(), 2_000)[:-1]
    slices = [decode_slice(data, number) for number, data in enumerate(rows)]
    position = list(map(type, slices)).index(Pages)
    values = slices[position].values
    changes = {
        "element": {"values": [values[0].replace(b"10", b"1x"), *values[1:]]},
        "page": {"values": [b"\x01"]},
        "missing": {"values": values[1:]},
        "tree": {"tree": 2},
        "type": {"collection_type": "hash"},
    }
    slices[position] = msgspec.structs.replace(slices[position], **changes[damage])

    with pytest.raises(CorruptSnapshot):
        restored(with_end(*slices))
