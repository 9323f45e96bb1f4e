"""A large transaction reads a consistent snapshot, and commits at one revision or not at all."""

import pytest

from raftcache.limits import TRANSACTION_IDLE_MS, TRANSACTION_MS_MAX
from raftcache.store.apply import group_limits, large_transactions, transaction_view
from raftcache.store.apply import transactions as groups
from raftcache.store.collections.actions import Find, Ranks, RemoveRange
from raftcache.store.collections.values import pages_of
from raftcache.store.collections.work import CHUNK_WORK
from raftcache.store.model.commands import EvictByPolicy, Flush, RaiseVersion, Set
from raftcache.store.state import open_transactions

from .elements import Store, add_scores, pop, push, read, write
from .snapshots import assert_same, at, rest_of, restored, slices_of
from .transaction_steps import begin, execute, put, step

A, B, C, LIST = (b"redis/0/" + name for name in (b"a", b"b", b"c", b"list"))
KEYS = {"op": "range", "prefix": b"redis/0/", "keys_only": True}


def get(key):
    return {"op": "get", "key": key}


def delete(key):
    return {"op": "delete", "key": key}


def keys_in(result):
    return [item["key"] for item in result["items"]]


@pytest.fixture
def store():
    store = Store()
    store(put(A, ttl_ms=100))
    store(push(LIST, b"x", b"y"))
    return store


def test_changes_are_invisible_until_they_are_published_at_one_revision(store):
    begin(store)
    execute(store, put(B), pop(LIST))
    execute(store, delete(A), {"op": "incr", "key": B})
    rev = store(put(b"other"))["mod_rev"] + 1
    assert keys_in(store(KEYS)) == [A, LIST]
    assert keys_in(*execute(store, KEYS)) == [B, LIST]

    step(store, "commit")

    items = [(item["key"], item["create_rev"], item["mod_rev"]) for item in store(KEYS)["items"]]
    assert items == [(B, rev, rev), (LIST, 2, rev)]
    assert (store(get(B))["value"], store.members(LIST)) == (b"2", [b"y"])
    assert step(store, "commit")["error"] == "conflict"


@pytest.mark.parametrize("ending", ["abort", "timeout"])
def test_discarded_transaction_frees_its_memory_and_its_lock(store, ending):
    store.wait(100)
    before = store.machine.data_bytes
    begin(store)
    execute(store, put(B, bytes(1_000)))
    step(store, "reserve")
    store.wait(TRANSACTION_IDLE_MS - 1)
    assert store.machine.data_bytes > before + 1_000
    assert store.machine.next_deadline_ms == store.now_ms + 1

    step(store, "abort") if ending == "abort" else store.wait(1)

    assert step(store, "commit")["error"] == "conflict"
    assert store.machine.data_bytes == before
    assert store(put(B))["created"]


def test_renewals_keep_a_transaction_open_up_to_its_maximum(store):
    begin(store)
    for _ in range(TRANSACTION_MS_MAX // 1_000):
        assert step(store, "renew")["ok"]
        store.wait(1_000)
    assert step(store, "renew")["error"] == "conflict"


def test_new_leader_renews_a_transaction(store):
    begin(store)
    store.wait(TRANSACTION_IDLE_MS - 1)
    store.machine.apply_empty(store.machine.last_applied + 1, begins_term=True)
    store.wait(TRANSACTION_IDLE_MS - 1)
    assert step(store, "commit")["ok"]


@pytest.mark.parametrize("removal", ["expiry", "eviction"])
def test_removed_key_is_gone_for_others_but_not_for_the_transaction(store, removal):
    begin(store)
    assert keys_in(*execute(store, KEYS)) == [A, LIST]
    if removal == "eviction":
        at(store.machine, store.now_ms, EvictByPolicy(A, True))
    store.wait(100)

    assert not store.exists(A)
    found, listed, added = execute(store, get(A), KEYS, {"op": "incr", "key": A})
    assert (found["ttl_ms"], keys_in(listed), added["value"]) == (100, [A, LIST], 2)
    assert step(store, "commit")["ok"]
    assert not store.exists(A)


@pytest.mark.parametrize(
    "request_",
    [
        put(B),
        {"op": "expire", "key": A, "ttl_ms": None},
        {"op": "copy", "key": b"other", "target": B},
        {"op": "delete_range", "prefix": b""},
        {"op": "txn", "then": [put(B)]},
        {"op": "batch", "ops": [put(B)] * 5},
        pop(b"other", others=[LIST]),
        {"op": "collection", "key": b"redis/held/1", "give_back": True},
    ],
)
def test_write_to_a_locked_database_is_refused(store, request_):
    store(pop(LIST, hold=b"redis/held/1"), session=store.open_session(), seq=1)
    begin(store)
    assert store(request_)["error"] == "overloaded"
    assert step(store, "commit")["has_waiters"]
    assert store(request_)["ok"]


def test_refusal_of_a_numbered_group_is_final_and_an_applied_write_keeps_its_result(store):
    session = store.open_session()
    numbered = group(put(B)) | {"session": session}
    applied = [store(numbered, seq=1), store(put(C), session=session, seq=2)]
    begin(store)

    assert [store(numbered, seq=1), store(put(C), session=session, seq=2)] == applied
    refusal = store(numbered, seq=3)
    step(store, "abort")

    assert (refusal["error"], refusal["retry_after_ms"]) == ("results_full", 50)
    assert store(numbered, seq=3) == refusal


def test_each_database_has_one_writing_transaction(store):
    assert begin(store, 1, [0, 1])
    assert not begin(store, 2, [1, 2])
    assert begin(store, 2, [2])
    assert step(store, "locks")["databases"] == [0, 1, 2]


def test_element_that_an_ended_session_requeues_aborts_the_transaction(store):
    store(pop(LIST, hold=b"redis/held/1"), session=store.open_session(500), seq=1)
    begin(store)
    execute(store, push(LIST, b"z"))
    store.wait(500)

    assert step(store, "commit")["error"] == "conflict"
    assert store.members(LIST) == [b"x", b"y"]


def test_read_only_transaction_sees_its_begin_and_delays_no_write(store):
    begin(store, read_only=True)
    store(op="expire", key=A, ttl_ms=None)
    store(put(B))
    begin(store, 2)
    execute(store, delete(LIST), put(C), number=2)
    assert step(store, "commit", 2)["ok"]

    found, listed = execute(store, get(A), KEYS)

    assert (found["ttl_ms"], keys_in(listed)) == (100, [A, LIST])


@pytest.mark.parametrize("operation", [put(B), delete(A), pop(LIST)])
def test_read_only_transaction_refuses_a_write(store, operation):
    begin(store, read_only=True)

    [failure] = execute(store, operation)

    assert failure["error"] == "bad_request"
    assert step(store, "commit")["error"] == "conflict"
    assert (keys_in(store(KEYS)), store.members(LIST)) == ([A, LIST], [b"x", b"y"])


@pytest.mark.parametrize(("database", "error"), [(b"redis/0/", "conflict"), (b"redis/5/", None)])
def test_large_flush_aborts_only_the_readers_of_its_database(store, database, error):
    at(store.machine, store.now_ms, *(Set(b"%b%d" % (database, n), b"") for n in range(10_001)))
    begin(store, read_only=True)

    at(store.machine, store.now_ms, Flush(database, database + b"\xff", "nothing"))

    assert step(store, "renew").get("error") == error


def test_in_version_8_a_changed_collection_counts_once_when_its_key_is_removed():
    store = Store(version=8)
    store(push(LIST, bytes(1_000)))
    begin(store, read_only=True)
    sizes = []
    for operation in [push(LIST, b"z"), delete(LIST)] * 2:
        store(operation)
        sizes.append(store.machine.keyspace.transactions[1].pre_image_bytes)

    assert sizes[0] < 1_000 < sizes[1] == sizes[3]


@pytest.mark.parametrize(("at_begin", "at_rename", "left"), [(8, 8, 7), (8, 9, 6), (9, 9, 1)])
def test_each_version_aborts_its_own_number_of_readers(monkeypatch, at_begin, at_rename, left):
    monkeypatch.setattr(open_transactions, "PRE_IMAGE_BYTES_MAX", 15_000)
    store = Store(version=at_begin)
    store(push(LIST, bytes(10_000)))
    for number in range(1, 9):
        begin(store, number, read_only=True)
    at(store.machine, store.now_ms, RaiseVersion(at_rename))

    store(group(group({"op": "copy", "key": LIST, "target": B, "move": True})))

    assert len(store.machine.keyspace.transactions) == left


def test_pre_images_are_bounded(store, monkeypatch):
    monkeypatch.setattr(open_transactions, "PRE_IMAGE_BYTES_MAX", 1_000)
    store(put(B, bytes(1_000)))
    begin(store, read_only=True)
    store(put(B))
    assert step(store, "renew")["error"] == "conflict"


@pytest.mark.parametrize(
    "operation", [put(b"redis/1/a"), put(b"native"), {"op": "mark", "key": A}, put(B), put(C)]
)
def test_forbidden_write_aborts_the_transaction(store, monkeypatch, operation):
    monkeypatch.setattr(transaction_view, "TRANSACTION_KEYS_MAX", 2)
    begin(store)
    assert all(result["ok"] for result in execute(store, put(A), delete(LIST), delete(C)))

    [failure] = execute(store, operation)

    assert failure["error"] == ("too_large" if operation["key"] in {B, C} else "bad_request")
    assert step(store, "commit")["error"] == "conflict"


def test_chunk_ends_at_its_work_and_asks_to_divide_a_large_removal(store):
    store(add_scores(B, {b"%d" % n: n for n in range(CHUNK_WORK)}))
    begin(store)
    removal = write(B, "zset", RemoveRange(Ranks(1)))

    assert len(execute(store, *[put(C)] * (CHUNK_WORK + 1))) == CHUNK_WORK
    assert len(execute(store, put(C), removal)) == 1
    assert [result["error"] for result in execute(store, removal, put(A))] == ["too_large"]
    assert step(store, "commit")["ok"]


def group(*operations):
    return {"op": "group", "do": operations}


EXCESSES = {
    "values": (large_transactions, "REPLY_BYTES_MAX", [get(A)] * 8),
    "previous values": (large_transactions, "REPLY_BYTES_MAX", [put(A, prev=True)] * 8),
    "listed keys": (group_limits, "RANGE_LIMIT_MAX", [KEYS | {"limit": 1}]),
    "deleted keys": (
        large_transactions,
        "DELETED_MAX",
        [{"op": "delete_range", "prefix": b"redis/0/"}],
    ),
    "removals": (groups, "REMOVAL_WORK_MAX", [push(C, *[b""] * 99), pop(C, 98)]),
    "searches": (groups, "COMPARED_ELEMENTS_MAX", [read(LIST, Find(b"y"), type="list")] * 2),
}
"""Operations that exceed a limit of a module, if this limit is 1."""


@pytest.mark.parametrize("first", [put(B), group(put(B))], ids=["write", "nested write"])
@pytest.mark.parametrize("excess", EXCESSES)
def test_group_that_writes_and_exceeds_a_limit_is_never_committed(
    store, monkeypatch, excess, first
):
    module, limit, operations = EXCESSES[excess]
    monkeypatch.setattr(module, limit, 1)
    before = store(KEYS)
    begin(store)

    [failure] = execute(store, group(first, *operations))

    assert failure["error"] == "too_large"
    assert step(store, "commit").get("error") == "conflict"
    assert store(KEYS) == before


@pytest.mark.parametrize("excess", ["values", "listed keys", "searches"])
def test_group_that_only_reads_too_much_ends_only_its_chunk(store, monkeypatch, excess):
    module, limit, operations = EXCESSES[excess]
    monkeypatch.setattr(module, limit, 1)
    begin(store)

    results = execute(store, put(B), group(*operations), put(C))

    assert [result.get("error") for result in results] == [None, "too_large"]
    assert step(store, "commit")["ok"]
    assert keys_in(store(KEYS)) == [A, B, LIST]


def test_large_result_of_a_chunk_is_kept_for_a_retry(store):
    begin(store)
    fields = {"do": [put(B, bytes(100_000)), get(B)], "session": store.open_session(), "seq": 1}
    first = step(store, "execute", **fields)
    assert step(store, "execute", **fields) == first


STEPS = [
    begin,
    lambda store: begin(store, 2, read_only=True),
    lambda store: execute(store, put(B, bytes(900), ttl_ms=900), push(LIST, *[bytes(700)] * 20)),
    lambda store: store.wait(100),
    lambda store: execute(store, put(b"redis/channels/c"), delete(b"redis/channels/c"), KEYS),
    lambda store: store(put(C)),
    lambda store: execute(store, {"op": "expire", "key": A, "ttl_ms": None}, put(C), delete(C)),
    lambda store: step(store, "commit"),
    lambda store: execute(store, KEYS, get(A), number=2),
]


@pytest.mark.parametrize("slice_bytes", [256, 65_536])
@pytest.mark.parametrize("position", range(len(STEPS)))
def test_snapshot_between_any_two_entries_continues_the_transaction(store, position, slice_bytes):
    for take_step in STEPS[:position]:
        take_step(store)
    at_once = slices_of(store.machine, slice_bytes)
    running = store.machine.begin_snapshot()
    results = [take_step(store) for take_step in STEPS[position:]]
    assert rest_of(running, slice_bytes) == at_once

    copy = Store(restored(at_once))

    assert [take_step(copy) for take_step in STEPS[position:]] == results
    assert_same(store.machine, copy.machine)


@pytest.mark.parametrize("slice_bytes", [4_096, 2**21], ids=["page slices", "inline pages"])
@pytest.mark.parametrize("is_list", [True, False], ids=["list", "sorted set"])
def test_a_snapshot_stores_the_shared_pages_of_a_collection_once(store, is_list, slice_bytes):
    def add(number):
        member = b"%0500d" % number
        return push(B, member) if is_list else add_scores(B, {member: number})

    for number in range(600):
        store(add(number))
    alone = sum(map(len, slices_of(store.machine, slice_bytes)))
    begin(store, 2, read_only=True)
    store(add(600))
    begin(store)
    execute(store, add(601))

    slices = slices_of(store.machine, slice_bytes)
    loaded = restored(slices)

    assert sum(map(len, slices)) < 1.2 * alone
    for keyspace in (store.machine.keyspace, loaded.keyspace):
        transactions = keyspace.transactions
        records = [transactions[2].pre_images[B], keyspace.table.get(B), transactions[1].staged[B]]
        assert [record.value.trees[0].count for record in records] == [600, 601, 602]
        assert len({id(list(pages_of(record.value)[0])[1]) for record in records}) == 1
    step(store, "commit")
    original, store.machine = store.machine, loaded
    step(store, "commit")
    assert loaded.keyspace.digest() == original.keyspace.digest()
