"""The store keeps popped elements until the pop is acknowledged or the elements are requeued."""

from itertools import count

import pytest

from raftcache.limits import TTL_MS_MAX
from raftcache.storage.restore import end_sessions
from raftcache.store.apply import flushes
from raftcache.store.collections.actions import ELEMENTS_MAX, Insert, Pop, Push
from raftcache.store.model.commands import COMMAND_VERSION
from raftcache.store.state import held_pops

from .elements import Store, add_members, add_scores, push, read, write
from .snapshots import restored, slices_of
from .transaction_steps import begin, execute, step

KEY = b"redis/0/jobs"
ALL = [b"a", b"b", b"c", b"d"]


class Holder(Store):
    def __init__(self, version=COMMAND_VERSION):
        super().__init__(version=version)
        self.session = self.open_session(1_000)
        self.numbers = count(1)
        self(push(KEY, *ALL))

    def hold(self, name, taken=1, *, key=KEY, kind="list", last=False, **fields):
        request = write(key, kind, Pop(taken, last), hold=b"redis/held/" + name, **fields)
        return self(request, session=self.session, seq=next(self.numbers))

    def deliver(self, name, *arguments, **fields):
        self.hold(name, *arguments, **fields)
        self.record_delivery(name)

    def record_delivery(self, name):
        self(op="expire", key=b"redis/held/" + name, ttl_ms=TTL_MS_MAX)

    def give_back(self, name):
        return self(op="collection", key=b"redis/held/" + name, give_back=True)

    def held(self):
        return self(op="range", prefix=b"redis/held/", count_only=True)["count"]

    def end_session(self, how):
        if how == "close":
            self(op="session_close", session=self.session)
        elif how == "expiry":
            self.wait(1_000)
        else:
            self.machine = restored(slices_of(self.machine))
            end_sessions(self.machine.keyspace, 1)


@pytest.fixture
def store():
    return Holder()


def test_deleting_the_key_delivers_the_elements(store):
    assert store.hold(b"1")["members"] == [b"a"]

    store(op="delete", key=b"redis/held/1")
    store.end_session("close")

    assert store.give_back(b"1")["count"] == 0
    assert store.members(KEY) == ALL[1:]


@pytest.mark.parametrize("last", [False, True])
@pytest.mark.parametrize("taken", [1, 3, 4])
def test_elements_return_to_their_place_once(store, taken, last):
    store(op="expire", key=KEY, ttl_ms=500)
    store.hold(b"1", taken, last=last)

    assert [store.give_back(b"1")["count"] for _ in range(2)] == [taken, 0]

    assert (store.members(KEY), store.held()) == (ALL, 0)
    assert store(op="stat", key=KEY)["ttl_ms"] == 500


@pytest.mark.parametrize("session_ends", [False, True])
@pytest.mark.parametrize(("old_ms", "new_ms"), [(500, 900), (900, 500), (500, None), (None, 500)])
def test_returned_elements_leave_the_present_ttl_of_their_key(store, old_ms, new_ms, session_ends):
    if old_ms:
        store(op="expire", key=KEY, ttl_ms=old_ms)
    store.hold(b"1", len(ALL))
    store(push(KEY, b"new"))
    if new_ms:
        store(op="expire", key=KEY, ttl_ms=new_ms)

    if session_ends:
        store.end_session("close")
    else:
        store.give_back(b"1")

    assert store.members(KEY) == [*ALL, b"new"]
    assert store(op="stat", key=KEY)["ttl_ms"] == new_ms


@pytest.mark.parametrize("how", ["close", "expiry", "restore"])
def test_the_end_of_the_session_returns_the_last_pop_first(store, how):
    for name in (b"2", b"3", b"1"):
        store.hold(name)
    store.hold(b"4", drop=True)

    store.end_session(how)

    assert (store.members(KEY), store.held()) == (ALL[:3], 0)


def test_a_member_returns_with_its_score_unless_it_was_added_again(store):
    store(add_scores(b"z", {b"a": 0, b"b": "-inf", b"c": 3}))
    store.hold(b"1", 2, key=b"z", kind="zset")
    store(add_scores(b"z", {b"b": 9}))

    store.give_back(b"1")

    found = store(read(b"z"))
    assert (found["members"], found["scores"]) == ([b"a", b"c", b"b"], [0, 3, 9])


@pytest.mark.parametrize("how", ["close", "expiry", "restore"])
@pytest.mark.parametrize("taken", [1, 2])
def test_an_element_that_was_pushed_back_is_not_requeued(store, how, taken):
    store.deliver(b"1", taken)
    store.deliver(b"2")
    store(push(KEY, b"a"))

    store.end_session(how)

    assert (store.members(KEY), store.held()) == ([b"b", b"c", b"d", b"a"], 0)


@pytest.mark.parametrize(
    "request_",
    [
        write(KEY, "list", Insert(b"d", b"a", after=True)),
        write(b"redis/0/busy", "list", Pop(), target=KEY),
        {"op": "txn", "then": [push(KEY, b"a")]},
        {"op": "group", "do": [{"op": "group", "do": [push(KEY, b"a")]}]},
    ],
    ids=["insert", "move", "txn", "nested group"],
)
def test_any_addition_pushes_an_element_back_even_after_a_snapshot(store, request_):
    store(push(b"redis/0/busy", b"a"))
    store.deliver(b"1")
    store.machine = restored(slices_of(store.machine))

    store(request_)
    store.end_session("close")

    assert store.members(KEY) == [b"b", b"c", b"d", b"a"]


@pytest.mark.parametrize("ending", ["commit", "abort", "acknowledge"])
def test_a_large_transaction_pushes_an_element_back_at_its_commit(store, ending):
    store.deliver(b"1")
    begin(store)
    execute(store, push(KEY, b"a"))
    store.machine = restored(slices_of(store.machine))
    if ending == "acknowledge":
        store(op="delete", key=b"redis/held/1")

    assert step(store, "abort" if ending == "abort" else "commit")["ok"]

    assert store.held() == (ending != "acknowledge")
    store.end_session("close")
    assert store.members(KEY) == (ALL if ending == "abort" else [b"b", b"c", b"d", b"a"])


def test_a_member_that_was_added_back_and_popped_again_is_not_requeued(store):
    store(add_scores(b"z", {b"a": 1, b"b": 2}))
    store.deliver(b"1", 2, key=b"z", kind="zset")
    store(add_scores(b"z", {b"a": 1}))
    store(write(b"z", "zset", Pop()))

    store.end_session("close")

    found = store(read(b"z"))
    assert (found["members"], found["scores"]) == ([b"b"], [2])


@pytest.mark.parametrize("op", ["batch", "txn"])
@pytest.mark.parametrize("pushes", [1, 2, 3])
def test_each_push_accounts_for_one_of_several_equal_elements(store, op, pushes):
    store(push(b"tokens", *[b"x"] * 4))
    store.deliver(b"1", key=b"tokens")
    store.deliver(b"2", 2, key=b"tokens")

    store({"op": op, "ops" if op == "batch" else "then": [push(b"tokens", b"x")] * pushes})
    store.end_session("close")

    assert store.members(b"tokens") == [b"x"] * 4


def test_an_element_is_requeued_after_other_writes(store):
    store.deliver(b"1", len(ALL))
    store(write(KEY, "list", Push([b"a"], if_exists=True)))
    store(push(b"redis/0/processing", b"a"))
    store(push(KEY, b"new"))
    assert not store(op="txn", then=[push(KEY, b"a"), add_members(KEY, b"x")])["ok"]

    store.end_session("close")

    assert store.members(KEY) == [*ALL, b"new"]


@pytest.mark.parametrize("how", ["request", "close", "expiry", "restore"])
def test_an_undelivered_element_is_requeued_although_an_equal_element_was_pushed(store, how):
    store.hold(b"1")
    store(push(KEY, b"a"))

    if how == "request":
        store.give_back(b"1")
    else:
        store.end_session(how)

    assert store.members(KEY) == [*ALL, b"a"]
    assert not store.machine.keyspace.table.held_pops


def test_a_push_counts_if_the_delivery_is_recorded_after_it(store):
    store.hold(b"1")
    store(push(KEY, b"a"))
    store.record_delivery(b"1")

    store.end_session("close")

    assert store.members(KEY) == [b"b", b"c", b"d", b"a"]


@pytest.mark.parametrize(("version", "elements_max"), [(10, 2), (COMMAND_VERSION, 1)])
def test_a_push_leaves_a_large_pop_or_a_pop_of_version_10_alone(version, elements_max, monkeypatch):
    monkeypatch.setattr(held_pops, "INDEXED_ELEMENTS_MAX", elements_max)
    store = Holder(version)
    store.deliver(b"1", 2)
    store(push(KEY, b"a"))

    store.end_session("close")

    assert store.members(KEY) == [*ALL, b"a"]


def test_elements_return_to_the_key_that_had_them(store):
    assert store.hold(b"1", key=b"missing", others=[KEY])["position"] == 1

    store.give_back(b"1")

    assert (store.members(KEY), store.exists(b"missing")) == (ALL, False)


@pytest.mark.parametrize("change", ["string", "set", "expired"])
def test_elements_are_dropped_if_their_key_has_another_type_or_would_have_expired(store, change):
    store(op="expire", key=KEY, ttl_ms=10)
    store.hold(b"1", 4)
    if change == "expired":
        store.wait(10)
    else:
        store(
            add_members(KEY, b"x") if change == "set" else {"op": "set", "key": KEY, "value": b""}
        )
    before = store(op="stat", key=KEY)

    assert store.give_back(b"1")["count"] == 0

    assert (store(op="stat", key=KEY), store.held()) == (before, 0)


@pytest.mark.parametrize("kind", ["range", "flush", "large flush", "txn"])
def test_a_flush_drops_the_held_elements_of_its_range_only(store, kind, monkeypatch):
    store(push(b"redis/1/jobs", b"x"))
    store.hold(b"1")
    store.hold(b"2", key=b"redis/1/jobs")
    if kind == "large flush":
        monkeypatch.setattr(flushes, "LISTED_MAX", 0)
    request = {"op": "delete_range", "prefix": b"redis/0/", "flush": "flush" in kind}

    assert store({"op": "txn", "then": [request]} if kind == "txn" else request)["ok"]
    store.end_session("close")

    assert (store.members(KEY), store.members(b"redis/1/jobs")) == ([], [b"x"])


def test_a_pop_of_nothing_holds_nothing(store):
    assert store.hold(b"1", key=b"missing")["ok"]
    assert store.held() == 0


def test_a_pop_that_cannot_hold_its_elements_removes_none(store):
    store.hold(b"1")
    request = write(KEY, "list", Pop(), hold=b"redis/held/2")

    assert store.hold(b"1")["error"] == "bad_request"
    assert store(op="batch", ops=[request], session=99)["results"][0]["error"] == "session_expired"
    assert store.members(KEY) == ALL[1:]


def test_the_largest_pop_returns(store):
    elements = [b"%d" % number for number in range(ELEMENTS_MAX)]
    store(push(b"many", *elements))
    store.hold(b"1", ELEMENTS_MAX, key=b"many")

    store.end_session("expiry")

    assert store.members(b"many") == elements


def test_other_keys_with_the_prefix_are_only_deleted(store):
    store(op="set", key=b"redis/held/1", value=b"x", session=store.session, bind=True)
    store(op="copy", key=KEY, target=b"redis/held/2")

    assert store.give_back(b"2")["count"] == 0
    store.end_session("close")

    assert (store.members(KEY), store.held()) == (ALL, 0)


def test_the_history_does_not_keep_held_elements(store):
    store(push(b"large", bytes(100_000)))
    store.hold(b"1", key=b"large")
    store(op="delete", key=b"redis/held/1")

    assert store.machine.keyspace.history.size_bytes < 1_000
