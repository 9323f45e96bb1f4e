"""A snapshot stores the pages that a transaction shares with a committed key as references."""

from functools import partial

import msgspec
import pytest

from raftcache.common.process.progress import ITEMS_PER_REPORT, listen_to_progress
from raftcache.store.apply import flushes
from raftcache.store.collections import pages
from raftcache.store.collections.actions import COLLECTION_TYPES, AddEntry, Put
from raftcache.store.model.commands import Flush
from raftcache.store.snapshots.collections import (
    CollectionLoader,
    SharedPages,
    encode_value,
    page_data,
)
from raftcache.store.snapshots.format import CorruptSnapshot, Pages, decode_slice

from .elements import Store, add_members, add_scores, push, read, write
from .snapshots import at, rest_of, restored, slices_of, with_end

KEY, OTHER = b"redis/0/key", b"redis/0/other"
TRANSACTION = {"op": "redis_transaction", "transaction": 1}
DELETE = {"op": "delete", "key": KEY}


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", 4)


def additions(kind, numbers=range(12)):
    """Return writes of members that begin with the same byte as a reference."""
    add = {
        "list": lambda member: push(KEY, member),
        "set": lambda member: add_members(KEY, member),
        "hash": lambda member: write(KEY, "hash", Put([member], [b""])),
        "zset": lambda member: add_scores(KEY, {member: 1}),
        "stream": lambda member: write(KEY, "stream", AddEntry(member, 5)),
    }[kind]
    return [add(b"\xc1" + number.to_bytes(4)) for number in numbers]


def apply(store, writes):
    assert all(store(request)["ok"] for request in writes)
    return store


def begin(store, **fields):
    assert store(TRANSACTION, step="begin", databases=[0], **fields)["succeeded"]


def execute(store, *operations):
    return store(TRANSACTION, step="execute", do=operations)["results"]


CHANGES = {
    "extended": lambda kind: additions(kind, [12]),
    "deleted": lambda _: [DELETE],
    "renamed": lambda _: [{"op": "copy", "key": KEY, "target": OTHER, "move": True}],
    "recreated": lambda kind: [DELETE, *additions(kind, range(4, 16))],
    "a string": lambda _: [{"op": "set", "key": KEY, "value": b"1"}],
    "another type": lambda kind: [DELETE, *additions("hash" if kind == "set" else "set")],
}


@pytest.mark.parametrize("is_staged", [True, False], ids=["staged", "pre-image"])
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("kind", COLLECTION_TYPES)
def test_a_restored_transaction_reads_its_own_version(kind, change, is_staged):
    store = apply(Store(), additions(kind))
    begin(store, read_only=not is_staged)
    if is_staged:
        execute(store, *CHANGES[change](kind))
    else:
        apply(store, CHANGES[change](kind))
    expected = execute(store, read(KEY), read(OTHER))
    inline = slices_of(store.machine)
    running = store.machine.begin_snapshot()
    store(TRANSACTION, step="commit")
    apply(store, [DELETE, *additions(kind, range(8, 20))])

    for slices in (inline, rest_of(running, 256)):
        assert execute(Store(restored(slices)), read(KEY), read(OTHER)) == expected


def test_a_flushed_collection_that_is_not_freed_yet_can_be_the_base(monkeypatch):
    monkeypatch.setattr(flushes, "LISTED_MAX", 0)
    store = apply(Store(), additions("list"))
    members = store.members(KEY)
    at(store.machine, store.now_ms, Flush(KEY, OTHER, "nothing"))
    begin(store)
    execute(store, *additions("list"))
    assert store.machine.keyspace.table.flush_of(KEY) is not None

    copy = Store(restored(slices_of(store.machine)))

    assert not copy.exists(KEY)
    copy(TRANSACTION, step="commit")
    assert copy.members(KEY) == members


@pytest.mark.parametrize(
    ("which", "page_number"), [(0, 0), (-1, 3)], ids=["in a committed key", "after the last page"]
)
def test_a_reference_to_a_missing_page_is_refused(which, page_number):
    store = apply(Store(), additions("list"))
    begin(store)
    execute(store, push(KEY, b"last"))
    rows = slices_of(store.machine, 256)[:-1]
    slices = [decode_slice(data, number) for number, data in enumerate(rows)]
    intact = [made for made in slices if isinstance(made, Pages)][which]
    reference = b"\xc1" + page_number.to_bytes(4)
    slices[intact.number] = msgspec.structs.replace(intact, values=[reference])

    with pytest.raises(CorruptSnapshot, match="a page that does not exist"):
        restored(with_end(*slices))


def test_each_pass_over_the_pages_of_a_base_reports_progress():
    """The writer lists and indexes the pages. The loader lists them and resolves the references."""
    reports_per_pass = 10
    count = reports_per_pass * ITEMS_PER_REPORT * pages.PAGE_ITEMS_MAX
    store = apply(Store(), [push(KEY, *[b"%d" % number for number in range(count)])])
    base = store.machine.keyspace.get(KEY).value
    encoded = encode_value(base, SharedPages.of(base, "list"))
    reports = []

    with listen_to_progress(lambda: reports.append("writer")):
        next(page_data(base, SharedPages.of(base, "list")))
    with listen_to_progress(lambda: reports.append("loader")):
        CollectionLoader().finish(encoded, partial(SharedPages.of, base))

    assert reports.count("writer") >= 2 * reports_per_pass
    assert reports.count("loader") >= 2 * reports_per_pass
