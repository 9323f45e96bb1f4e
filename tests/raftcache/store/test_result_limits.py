"""Size limits of replies and of the reply cache.

A retried pop returns the same elements. A pop whose result does not fit changes nothing.
"""

import pytest

from raftcache.store.apply import list_searches
from raftcache.store.apply.result_limits import BATCH_BYTES_MAX, RESULT_BYTES_MAX
from raftcache.store.collections.actions import Count, Find, Increment, Ranks, RemoveEqual, Slice

from .elements import Store, pop, push, read, write
from .snapshots import restored, slices_of

MIB = 1024 * 1024
INCR = {"op": "incr", "key": b"n"}


def filled(count, size):
    store = Store()
    for number in range(count):
        store(push(b"k", bytes([number]) * size))
    return store, store.open_session()


def numbered(first, *ops):
    return {"op": "batch", "ops": [{**op, "seq": seq} for seq, op in enumerate(ops, first)]}


def errors(reply):
    return [result.get("error") for result in reply["results"]]


def length(store):
    return store(read(b"k", Count()))["length"]


@pytest.mark.parametrize("size", [1_200, 100_000])
@pytest.mark.parametrize(
    "request_",
    [
        {**pop(b"k"), "seq": 1},
        numbered(1, pop(b"k")),
        numbered(1, INCR, pop(b"k")),
        {"op": "batch", "ops": [pop(b"k")], "seq": 1},
        {"op": "txn", "then": [pop(b"k")], "seq": 1},
        {"op": "group", "do": [{"op": "group", "do": [pop(b"k")]}], "seq": 1},
    ],
    ids=["alone", "batch", "run", "whole batch", "txn", "group"],
)
def test_a_repeated_pop_returns_its_element_also_after_a_snapshot(request_, size):
    store, session = filled(1, size)
    first = store(request_, session=session)

    copy = Store(restored(slices_of(store.machine, MIB)))

    assert not store.exists(b"k")
    assert store(request_, session=session) == copy(request_, session=session) == first
    sessions = [each.machine.keyspace.sessions.get(session) for each in (store, copy)]
    assert sessions[0].element_bytes == sessions[1].element_bytes > size


def test_a_single_element_is_saved_whatever_its_size():
    store, session = filled(1, RESULT_BYTES_MAX + 1)

    replies = [store(pop(b"k"), session=session, seq=1) for _ in range(2)]

    assert [len(reply["members"][0]) for reply in replies] == [RESULT_BYTES_MAX + 1] * 2


def test_elements_leave_the_room_for_other_results():
    store, session = filled(1, MIB)
    store(pop(b"k"), session=session, seq=1)

    replies = [store(INCR, session=session, seq=2) for _ in range(2)]

    assert [reply["value"] for reply in replies] == [1, 1]


@pytest.mark.parametrize("kind", ["batch", "mixed batch", "group"])
def test_a_full_session_gets_elements_again_after_it_has_acknowledged_some(kind):
    store, session = filled(6, MIB)
    for seq in range(1, 5):
        assert store(pop(b"k"), session=session, seq=seq)["ok"]

    def request(seq):
        ops = [INCR, pop(b"k"), INCR]
        if kind == "group":
            return {"op": "group", "do": ops, "seq": seq}
        batch = numbered(seq, *ops)
        batch["ops"] += [{"op": "get", "key": b"n"}] * (kind == "mixed batch")
        return batch

    refused = store(request(5), session=session)
    late_copy = store(request(5), session=session, ack=4)

    assert late_copy == refused
    if kind == "group":
        assert (refused["error"], store.exists(b"n")) == ("results_full", False)
    else:
        assert errors(refused)[0] is None
        assert set(errors(refused)[1:]) == {"results_full"}
    assert length(store) == 2
    assert not any(errors(store(request(8), session=session, ack=7)))


def test_a_batch_ends_when_it_has_returned_enough():
    store, session = filled(6, BATCH_BYTES_MAX // 2)
    request = numbered(1, *[pop(b"k")] * 3, INCR)

    replies = [store(request, session=session) for _ in range(2)]

    assert errors(replies[0]) == [None, None, "results_full", "results_full"]
    assert replies[0] == replies[1]
    assert (length(store), store(INCR)["value"]) == (4, 1)


def test_a_batch_ends_when_it_has_searched_enough():
    store, session = filled(4, MIB)

    writes = store(numbered(1, *[write(b"k", "list", RemoveEqual(b"x"))] * 20), session=session)
    reads = store(op="batch", ops=[read(b"k", Find(b"x"))] * 20)

    assert errors(writes) == [None] * 16 + ["results_full"] * 4
    assert errors(reads) == [None] * 16 + ["too_large"] * 4


@pytest.mark.parametrize(
    "together",
    [
        lambda ops: {"op": "group", "do": ops},
        lambda ops: {"op": "group", "do": [{"op": "group", "do": [op]} for op in ops]},
        lambda ops: {"op": "txn", "then": ops},
    ],
    ids=["group", "nested", "txn"],
)
@pytest.mark.parametrize("search", [write(b"k", "list", RemoveEqual(b"x")), read(b"k", Find(b"x"))])
def test_a_transaction_that_searches_too_much_is_refused_whole(monkeypatch, together, search):
    store, _ = filled(4, 100)
    size = store(op="stat", key=b"k")["size"]
    monkeypatch.setattr(list_searches, "SEARCHED_BYTES_MAX", 3 * size)

    assert store(together([INCR, *[search] * 3]))["ok"]
    assert store(together([INCR, *[search] * 4]))["error"] == "too_large"
    monkeypatch.setattr(list_searches, "SEARCHED_BYTES_MAX", 1)
    assert store(together([INCR, search]))["ok"]
    assert store(INCR)["value"] == 3


def test_a_group_deletes_no_list_that_it_could_not_return():
    store, _ = filled(3, RESULT_BYTES_MAX // 2 - 100)
    delete = {"op": "delete", "key": b"k"}

    assert store(op="group", do=[read(b"k", Slice(Ranks())), delete])["error"] == "too_large"
    assert store(op="group", do=[*[read(b"k", Slice(Ranks(0, 0)))] * 4, delete])["error"]
    assert length(store) == 3
    assert errors(store(op="group", do=[read(b"k", Slice(Ranks(0, 1))), delete])) == [None, None]


def test_a_pop_whose_result_is_too_large_removes_nothing():
    store, session = filled(3, RESULT_BYTES_MAX // 2)

    assert store(pop(b"k", 2), session=session, seq=1)["error"] == "too_large"
    assert length(store) == 3
    assert errors(store(op="group", do=[pop(b"k")] * 2)) == [None, "too_large"]
    assert store(pop(b"k", 2, quiet=True))["ok"]


@pytest.mark.parametrize(("version", "error"), [(7, "too_large"), (8, None)])
def test_an_increment_needs_no_room_in_the_reply(version, error):
    store, _ = filled(1, RESULT_BYTES_MAX)
    store.machine.keyspace.command_version = version
    increment = write(b"h", "hash", Increment(b"n", -(2**63)))

    assert errors(store(op="group", do=[pop(b"k"), increment])) == [None, error]


@pytest.mark.parametrize(("writes", "limit"), [(0, "4 MiB"), (1, "1,000,000 bytes")])
def test_a_read_in_a_large_transaction_names_its_own_limit(writes, limit):
    store, key = Store(), b"redis/0/k"
    store(push(key, *[bytes(MIB)] * 6))
    transaction = {"op": "redis_transaction", "transaction": 1}
    store(transaction, step="begin", databases=[0])
    operations = [push(key, b"a")] * writes + [read(key, Slice(Ranks()))]

    reply = store(transaction, step="execute", do=operations)

    assert f"the limit is {limit}" in reply["results"][-1]["message"]


def test_acknowledged_results_take_no_memory():
    store, session = filled(3, MIB)
    sessions = store.machine.keyspace.sessions
    store(pop(b"k"), session=session, seq=1)
    store(numbered(2, pop(b"k"), pop(b"k")), session=session)

    store(INCR, session=session, seq=4, ack=3)

    assert sessions.get(session).element_bytes == 0
    assert sessions.size_bytes < 1_000
