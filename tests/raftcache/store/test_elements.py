"""Collections in the store: their own operations, and how other operations treat them."""

import sys
from itertools import pairwise

import pytest

from raftcache.common.process.progress import listen_to_progress
from raftcache.protocol.refusals import Refused
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.apply.context import StoreLimits
from raftcache.store.collections.actions import (
    AddEntry,
    Count,
    Pop,
    Push,
    Ranks,
    Remove,
    Slice,
    Trim,
)
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import CollectionWrite, Evict, RaiseVersion, version_of
from raftcache.store.model.results import Watch
from raftcache.store.state import pinned_snapshots
from raftcache.store.state.discarded_trees import STEP_BYTES

from .elements import Store, add_members, add_scores, pop, push, read, write
from .snapshots import at


@pytest.fixture
def store():
    store = Store()
    store(push(b"list", b"a", b"b", b"c"))
    store(op="set", key=b"string", value=b"1")
    return store


def test_a_write_takes_a_revision_only_if_it_changes_the_collection(store):
    first = store(add_members(b"set", b"a"))
    again = store(add_members(b"set", b"a"))

    assert (first["count"], again["count"]) == (1, 0)
    assert first["mod_rev"] == again["mod_rev"] == store.machine.store_rev


def test_an_empty_collection_is_deleted_and_an_empty_stream_stays(store):
    entry = store(write(b"stream", "stream", AddEntry(b"v", 5)))["last_id"]

    store(write(b"stream", "stream", Remove([entry])))
    assert store(pop(b"list", 5))["members"] == [b"a", b"b", b"c"]

    assert not store.exists(b"list")
    assert store(read(b"stream", Count()))["last_id"] == entry


@pytest.mark.parametrize(
    "request_",
    [
        {"op": "get"},
        {"op": "incr"},
        {"op": "incr", "ttl_ms": 5},
        {"op": "incr_float", "by": b"1.5"},
        {"op": "append", "value": b"x"},
        {"op": "append", "value": b"", "offset": 0},
        {"op": "set", "value": b"x", "prev": True},
        {"op": "delete", "prev": True},
        add_members(b"", b"a"),
        read(b"", type="hash"),
    ],
    ids=str,
)
def test_an_operation_for_another_type_names_the_type_and_changes_nothing(store, request_):
    before = store.machine.store_rev

    reply = store(request_, key=b"list")

    assert (reply["error"], reply["type"]) == ("wrong_type", "list")
    assert store.machine.store_rev == before


def test_a_string_is_no_collection_and_a_bad_number_names_no_type(store):
    store(op="set", key=b"word", value=b"x")

    assert store(push(b"string", b"a"))["type"] == store(read(b"string"))["type"] == "string"
    assert "type" not in store(op="incr", key=b"word")


def test_conditions_never_see_a_value_in_a_collection(store):
    conflict = store(op="set", key=b"list", value=b"x", if_mod_rev=0)

    assert (conflict["error"], conflict["value_omitted"]) == ("conflict", True)
    assert store(op="delete", key=b"list", if_value=b"")["error"] == "conflict"
    for sign in ("=", "!=", "<", ">"):
        compare = {"key": b"list", "field": "value", "cmp": sign, "to": b""}
        assert not store(op="txn", compare=[compare])["succeeded"]


def test_operations_on_keys_work_on_collections(store):
    store(op="expire", key=b"list", ttl_ms=1_000)
    store(op="copy", key=b"list", target=b"copy")
    store(op="copy", key=b"list", target=b"moved", move=True)
    store(pop(b"copy"))

    stat = store(op="stat", key=b"copy")
    assert (stat["type"], stat["length"], stat["ttl_ms"]) == ("list", 2, 1_000)
    assert store.members(b"moved") == [b"a", b"b", b"c"]
    store(op="set", key=b"copy", value=b"x")
    assert store(op="get", key=b"copy")["value"] == b"x"
    store.wait(1_000)
    store(op="delete", key=b"copy")
    store(op="delete", key=b"string")
    assert (store.machine.key_count, store.machine.data_bytes) == (0, 0)


def test_a_failed_transaction_leaves_its_collections_as_they_were(store):
    reply = store(op="txn", then=[pop(b"list"), push(b"new", b"x"), push(b"string", b"x")])

    assert reply["error"] == "wrong_type"
    assert store.members(b"list") == [b"a", b"b", b"c"]
    assert not store.exists(b"new")


def test_a_move_changes_both_keys_or_none(store):
    assert store(pop(b"list", target=b"string"))["type"] == "string"
    assert store(pop(b"missing", target=b"string"))["ok"]
    assert store(pop(b"list", last=True, target=b"list", left=True))["members"] == [b"c"]
    assert store(pop(b"list", target=b"other"))["members"] == [b"c"]

    assert (store.members(b"list"), store.members(b"other")) == ([b"a", b"b"], [b"c"])


def test_rotating_a_single_element_keeps_the_deadline(store):
    store(push(b"one", b"x"))
    store(op="expire", key=b"one", ttl_ms=500)

    store(pop(b"one", target=b"one"))

    assert store(op="stat", key=b"one")["ttl_ms"] == 500


def test_a_member_moves_between_sets(store):
    store(add_members(b"from", b"a"))

    assert store(write(b"from", "set", Remove([b"x"]), target=b"to"))["count"] == 0
    assert store(write(b"from", "set", Remove([b"a"]), target=b"from"))["count"] == 1
    assert not store.exists(b"to")
    assert store(write(b"from", "set", Remove([b"a"]), target=b"to"))["count"] == 1
    assert (store.members(b"from"), store.members(b"to")) == ([], [b"a"])


def test_a_pop_uses_the_first_key_that_exists(store):
    reply = store(pop(b"missing", others=[b"list", b"string"]))

    assert (reply["position"], reply["members"]) == (1, [b"a"])
    assert store(pop(b"missing", others=[b"string", b"list"]))["error"] == "wrong_type"
    assert not store(pop(b"missing", others=[b"absent"]))["members"]


def test_a_quiet_write_returns_no_elements(store):
    reply = store(pop(b"list", quiet=True))

    assert (reply["members"], reply["length"]) == (None, 2)


@pytest.mark.parametrize(
    "request_",
    [
        {"op": "collection", "key": b"k"},
        write(b"k", "list", Count()),
        write(b"k", "list", [99]),
        write(b"k", "list", Remove([b"a"])),
        read(b"k", Pop()),
        pop(b"k", 2, target=b"t"),
        push(b"k", b"a", others=[b"t"]),
        pop(b"k", others=[b""]),
        push(b"redis/held/1", b"a"),
        {"op": "txn", "then": [pop(b"k", hold=b"redis/held/1")], "session": 1, "seq": 1},
        pop(b"k", target=b"redis/held/1"),
        pop(b"k", others=[b"redis/held/1"]),
        pop(b"k", hold=b"redis/held/1"),
        pop(b"k", hold=b"elsewhere", session=1, seq=1),
        {"op": "collection", "key": b"list", "give_back": True},
    ],
    ids=str,
)
def test_an_invalid_request_is_refused(store, request_):
    assert store(request_)["error"] == "bad_request"


@pytest.mark.parametrize(
    ("op", "kind", "action"),
    [
        ("collection", "list", "[17, NUMBER]"),
        ("collection", "hash", '[21, "YQ==", NUMBER]'),
        ("collection", "stream", '[28, "YQ==", NUMBER]'),
        ("collection", "stream", '[28, "YQ==", 1, 1, false, false, [23, [1, 0, NUMBER]]]'),
        ("collection_read", "list", "[2, [1, NUMBER]]"),
    ],
)
@pytest.mark.parametrize("number", [2**64, -(2**63) - 1, 10**30])
def test_an_action_in_json_has_no_integer_that_the_log_cannot_hold(op, kind, action, number):
    request = f'{{"op": "{op}", "key": "k", "type": "{kind}", "action": {action}}}'
    decode_request(request.replace("NUMBER", str(2**64 - 1)).encode(), Limits())

    with pytest.raises(Refused) as refused:
        decode_request(request.replace("NUMBER", str(number)).encode(), Limits())

    assert refused.value.code == "bad_request"


def test_an_element_is_limited_like_a_string():
    store = Store(limits=Limits(value_bytes=10))

    assert store(push(b"k", b"x" * 10, b"y" * 10))["ok"]
    assert store(push(b"k", b"x", b"y" * 11))["error"] == "too_large"


def test_data_of_a_version_without_collections_reads_as_having_none():
    machine = StateMachine()
    assert Store(machine)(read(b"k"))["length"] == 0

    at(machine, 1, RaiseVersion(6))

    assert Store(machine)(read(b"k"))["length"] == 0


def test_a_page_with_values_has_collections_only_on_request(store):
    def listed(**fields):
        items = store(op="range", prefix=b"", **fields)["items"]
        return [(item["key"], item.get("type"), item.get("length")) for item in items]

    both = [(b"list", "list", 3), (b"string", None, None)]
    assert listed() == listed(limit=1) == both[1:]
    assert listed(keys_only=True) == listed(collections=True) == both
    assert store(op="range", prefix=b"", count_only=True)["count"] == 2


def test_a_page_in_a_write_has_the_types_also_when_it_is_repeated(store):
    page = {"op": "range", "prefix": b"", "keys_only": True}
    request = {"op": "txn", "then": [page], "session": store.open_session(), "seq": 1}

    first, again = store(request), store(request)

    assert first == again
    assert first["results"][0]["items"] == store(page)["items"]


def test_a_page_that_announces_more_is_never_empty():
    store = Store(StateMachine(StoreLimits(page_bytes=200)))
    at(store.machine, 1, RaiseVersion(7))
    for number in range(20):
        store(push(b"%02d" % number, b"x"))
    store(op="set", key=b"last", value=b"v")

    assert [item["key"] for item in store(op="range", prefix=b"")["items"]] == [b"last"]


def test_earlier_revisions_and_events_show_only_type_and_length(store):
    store(pop(b"list"))
    store(op="set", key=b"list", value=b"x")
    feed = store.machine.feed

    (item,) = store(op="range", prefix=b"l", at_rev=1, collections=True)["items"]
    events = feed.events_for(feed.past(1), Watch(b"list", False, 1, 0, True)).events

    assert (item["length"], "value" in item) == (3, False)
    assert store(op="range", prefix=b"l", at_rev=1)["items"] == []
    assert [(event.value, event.type, event.length, event.prev_omitted) for event in events] == [
        (None, "list", 3, False),
        (None, "list", 2, True),
        (b"x", None, 0, True),
    ]
    assert {event.prev for event in events} == {None}


@pytest.mark.parametrize("end", ["delete", "change", "expire", "evict", "sets", "flush"])
def test_the_store_keeps_no_reference_to_a_removed_collection(store, end):
    store.machine.feed.follow()
    store(op="expire", key=b"list", ttl_ms=10)
    collection = store.machine.find(b"list").value

    if end == "expire":
        store.wait(10)
    elif end == "evict":
        at(store.machine, 1, Evict(b"list", 1))
    else:
        requests = {
            "delete": {"op": "delete", "key": b"list"},
            "change": pop(b"list"),
            "sets": {"op": "batch", "ops": [{"op": "set", "key": b"list", "value": b""}] * 4},
            "flush": {"op": "delete_range", "prefix": b"", "flush": True},
        }
        store(requests[end])

    unused = object()
    assert sys.getrefcount(collection) == sys.getrefcount(unused)
    assert store.machine.keyspace.history.size_bytes < 100


@pytest.mark.parametrize("end", ["delete", "trim", "expire"])
def test_a_large_collection_is_freed_in_steps(end):
    store = Store()
    store(push(b"k", *[bytes(4_000)] * 4_000))
    store(op="expire", key=b"k", ttl_ms=10)
    ends = {
        "delete": lambda: store(op="delete", key=b"k"),
        "trim": lambda: store(write(b"k", "list", Trim(Ranks(0, 0)))),
        "expire": lambda: store.wait(10),
    }
    nodes, left = store.machine.keyspace.discarded.nodes, []

    with listen_to_progress(lambda: left.append(sum(node.size for node in nodes))):
        ends[end]()

    steps = [before - after for before, after in pairwise(left)]
    assert max(left) > 15_000_000
    assert max(steps) <= STEP_BYTES
    assert not nodes


def test_a_dry_run_knows_the_growth(store):
    command = CollectionWrite(b"new", "list", Push([b"x" * 100]), False)
    before = store.machine.data_bytes
    predicted = store.machine.dry_run(command).growth
    estimated = command.growth(store.machine)

    at(store.machine, 1, command)

    assert version_of(command) == 7
    assert estimated >= predicted == store.machine.data_bytes - before


def test_the_digest_depends_on_the_elements():
    stores = [Store(), Store(), Store()]
    for store, score in zip(stores, (1, 1, 2), strict=True):
        store(add_scores(b"k", {b"a": score}))

    assert stores[0].machine.digest() == stores[1].machine.digest() != stores[2].machine.digest()


def test_all_parts_of_a_read_show_one_revision(store):
    mod_rev = store(read(b"list", Slice(Ranks(0, 0)), reader=7))["mod_rev"]
    store(op="delete", key=b"list")
    rest = read(b"list", Slice(Ranks(1)), mod_rev=mod_rev)

    assert store(rest)["error"] == store(rest, reader=8)["error"] == "compacted"
    assert store(rest, reader=7, last=True)["members"] == [b"b", b"c"]
    assert store(rest, reader=7)["error"] == "compacted"


def test_a_collection_is_kept_only_for_a_while_and_for_a_few_readers(store, monkeypatch):
    monkeypatch.setattr(pinned_snapshots, "PINNED_BYTES_MAX", 1)
    assert store(read(b"list", reader=1))["ok"]
    assert store(read(b"list", reader=2))["ok"]
    store(pop(b"list"))

    assert store(read(b"list", reader=3))["error"] == "overloaded"
    assert store(read(b"list", reader=3, last=True))["ok"]
    store.machine.prepare_expiry(store.now_ms + pinned_snapshots.IDLE_MS)
    assert store(read(b"list", reader=1, mod_rev=1))["error"] == "compacted"
    assert store(read(b"list", reader=3))["ok"]


def test_a_large_read_is_cut_only_for_a_reader():
    store = Store()
    store(push(b"k", *[bytes(600_000)] * 8))

    part = store(read(b"k", reader=1, last=True))
    store(pop(b"k"))

    assert store(read(b"k"))["error"] == "too_large"
    assert part["more"]
    assert store(read(b"k", Count(), reader=1, mod_rev=part["mod_rev"]))["length"] == 8
