"""append, incr_float, copy, set_deadline, stat, mark and group, from the request to the reply."""

import msgspec
import pytest

from raftcache.limits import GROUP_DEPTH_MAX, GROUP_OPS_MAX
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_reply
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.storage.restore import skip_revisions
from raftcache.store.apply import context
from raftcache.store.apply.context import REWRITTEN_BYTES_MAX
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands
from raftcache.store.snapshots.reader import Restorer
from raftcache.store.state import watch_tokens

VALUE_MAX = Limits().value_bytes
YEAR_3021_MS = 33_166_368_000_000


class Store:
    """A state machine with a clock that only the test advances."""

    def __init__(self):
        self.machine, self.now_ms = StateMachine(), 1_000
        self.apply(commands.RaiseVersion(commands.COMMAND_VERSION))

    def apply(self, *entry):
        data = commands.encode_commands(entry, self.now_ms)
        return self.machine.apply(self.machine.last_applied + 1, data)

    def __call__(self, op, key=None, **fields):
        fields |= {} if key is None else {"key": key}
        request = decode_request(msgspec.json.encode({"op": op, **fields}), Limits())
        command = request.command
        result = self.apply(command)[0] if command else self.machine.read(request.query)
        return msgspec.json.decode(encode_reply(request, ReplyHeader("n1", 1, None, 0), result))

    def value(self, key):
        return self("get", key)["value"]

    def holds(self, key, field, to):
        return self("group", do=[], compare=[equal(key, field, to)])["succeeded"]

    def restore(self, slice_bytes=4_096):
        """Continue with a snapshot of the state."""
        run, restorer = self.machine.begin_snapshot(), Restorer()
        while (piece := run.next_slice(slice_bytes)) is not None:
            assert len(piece) <= slice_bytes
            restorer.feed(piece)
        self.machine = StateMachine.resume(*restorer.finish())


def equal(key, field, to):
    return {"key": key, "field": field, "cmp": "=", "to": to}


def op(name, key, **fields):
    return {"op": name, "key": key, **fields}


@pytest.fixture
def store():
    return Store()


@pytest.mark.parametrize(
    ("old", "fields", "new"),
    [
        (None, {"value": "ab"}, "ab"),
        (None, {"value": ""}, ""),
        (None, {"value": "", "offset": 2**62}, None),
        (None, {"value": "x", "offset": 2}, "\0\0x"),
        ("abc", {"value": "de"}, "abcde"),
        ("abc", {"value": "x", "offset": 0}, "xbc"),
        ("abc", {"value": "xy", "offset": 2}, "abxy"),
        ("abc", {"value": "x", "offset": 4}, "abc\0x"),
        ("abc", {"value": "", "offset": 9}, "abc"),
        (None, {"value": "", "offset": 0}, None),
    ],
)
def test_append_writes_at_the_end_or_at_an_offset(store, old, fields, new):
    if old is not None:
        store("set", "k", value=old)

    assert store("append", "k", **fields)["size"] == len(new or "")
    assert store.value("k") == new


def test_append_reaches_the_limit_of_a_value_and_does_not_exceed_it(store):
    assert store("append", "k", value="x", offset=VALUE_MAX - 1)["size"] == VALUE_MAX

    for fields in ({}, {"offset": VALUE_MAX}, {"offset": 2**63 - 1}):
        assert store("append", "k", value="x", **fields)["error"] == "too_large"
    assert store("stat", "k")["size"] == VALUE_MAX


def test_gaps_and_copies_of_one_request_are_limited(store):
    count = REWRITTEN_BYTES_MAX // VALUE_MAX
    gap = op("append", "k", value="x", offset=VALUE_MAX - 1)
    copies = [op("copy", "k", target=f"copy{number}") for number in range(count)]

    results = store("group", do=[gap, *copies, op("copy", "k", target="m", move=True)])["results"]

    assert [one.get("error") for one in results] == [None] * count + ["too_large", None]
    assert store("copy", "m", target="k")["copied"]


@pytest.mark.parametrize(("offset", "fits"), [(8, [True, False]), (9, [False, True])])
def test_only_gaps_that_are_filled_count_against_the_limit(store, monkeypatch, offset, fits):
    monkeypatch.setattr(context, "REWRITTEN_BYTES_MAX", 5)
    store("set", "k", value="abc")
    do = [op("append", "k", value="x", offset=at) for at in (0, offset)]

    results = store("group", do=[*do, op("copy", "k", target="other")])["results"]

    assert [one["ok"] for one in results] == [True, *fits]


EDITS = pytest.mark.parametrize(
    "edit",
    [
        op("append", "k", value="1"),
        op("incr", "k", strict=True),
        op("incr_float", "k", by="1"),
        op("set", "k", value="1", keep_ttl=True),
    ],
)


@EDITS
def test_an_edit_keeps_a_key_sliding_and_bound(store, edit):
    session = store("session_open", ttl_ms=9_000)["session"]
    store("set", "k", value="1", ttl_ms=500, sliding=True, bind=True, session=session)

    assert store(**edit)["ok"]

    record = store.machine.find(b"k")
    assert (record.is_sliding, record.ttl_ms, record.session) == (True, 500, session)
    assert (record.create_rev, record.mod_rev, record.key_version) == (1, 2, 2)


@EDITS
def test_an_edit_keeps_the_deadline_and_its_unix_time(store, edit):
    store("set", "k", value="1")
    store("set_deadline", "k", ttl_ms=500, unix_ms=YEAR_3021_MS)
    store.now_ms += 100

    assert store(**edit)["ok"]
    assert store("copy", "k", target="other")["copied"]
    store.restore()

    for key in ("k", "other"):
        stat = store("stat", key)
        assert (stat["ttl_ms"], stat["deadline_ms"], stat["unix_ms"]) == (400, 1_500, YEAR_3021_MS)
    store.now_ms += 400
    store.apply()
    assert store.machine.key_count == 0


@pytest.mark.parametrize(
    ("value", "by", "expected"),
    [
        ("10.50", "0.1", "10.6"),
        ("5.0e3", "2.0e2", "5200"),
        ("0.1", "0.2", "0.3"),
        ("1000", "0.1", "1000.09999999999999998"),
        ("18446744073709551616", "1", "18446744073709551616"),
        ("1", "-1", "0"),
        ("0", "-1e-20", "0"),
        ("+.5", "-0X1.8p1", "-2.5"),
        ("0e99999999999", "1.", "1"),
        *[("1", by, "wrong_type") for by in ("", ".", " 1", "1 ", "1e", "nan", "0x", "1_0")],
        *[("1", by, "wrong_type") for by in ("1e4933", "1e-4952", "1e99999999999", "0" * 5_120)],
        ("1", "0" * 5_119, "1"),
        ("18446744073709551618", "1", "18446744073709551620"),
        ("0", "4e-4951", "0"),
        ("text", "1", "wrong_type"),
        ("", "1", "wrong_type"),
        ("inf", "1", "out_of_range"),
        ("1", "-Inf", "out_of_range"),
        ("1e4932", "1e4932", "out_of_range"),
    ],
    ids=lambda text: text[:20],
)
def test_incr_float_adds_like_a_long_double(store, value, by, expected):
    store("set", "k", value=value)

    reply = store("incr_float", "k", by=by)

    assert reply.get("error", reply.get("value")) == expected
    assert store.value("k") == (expected if reply["ok"] else value)


def test_incr_float_returns_the_longest_number_and_reads_it_again(store):
    longest = store("incr_float", "k", by="1e4932")["value"]

    assert len(longest) > 4_900
    assert store("incr_float", "k", by="1")["value"] == longest


def test_strict_incr_takes_a_value_beyond_64_bits_for_no_integer(store):
    store("set", "k", value=str(2**63))

    assert store("incr", "k", by=-1, strict=True)["error"] == "wrong_type"
    assert store("incr", "k", by=-1)["value"] == 2**63 - 1
    assert store("incr", "k", strict=True)["error"] == "out_of_range"


@pytest.mark.parametrize(
    ("source", "fields", "copied", "values"),
    [
        ("a", {"target": "b"}, True, ["1", "1", None]),
        ("a", {"target": "b", "replace": False, "move": True}, False, ["1", "2", None]),
        ("a", {"target": "c", "replace": False, "move": True}, True, [None, "2", "1"]),
        ("a", {"target": "a", "move": True}, True, ["1", "2", None]),
        ("a", {"target": "a", "replace": False}, False, ["1", "2", None]),
        ("c", {"target": "a"}, False, ["1", "2", None]),
    ],
)
@pytest.mark.parametrize(("whole", "field"), [("txn", "then"), ("group", "do"), ("batch", "ops")])
def test_copy_obeys_its_options(store, whole, field, source, fields, copied, values):
    store("set", "a", value="1")
    store("set", "b", value="2")

    [result] = store(whole, **{field: [op("copy", source, **fields)]})["results"]

    assert result == {"ok": True, "copied": copied, "found": source == "a"}
    assert list(map(store.value, "abc")) == values


@pytest.mark.parametrize("lifetime", [{}, {"ttl_ms": 5}, {"ttl_ms": 5, "sliding": True}])
def test_a_copy_replaces_an_empty_value_and_the_lifetime_of_its_target(store, lifetime):
    session = store("session_open", ttl_ms=9_000)["session"]
    store("set", "a", value="", **lifetime)
    store("set", "b", value="", ttl_ms=900, bind=True, session=session)

    assert not store("copy", "a", target="b", replace=False)["copied"]
    assert store("copy", "a", target="b")["copied"]

    source, target = map(store.machine.find, (b"a", b"b"))
    assert (target.deadline_ms, target.ttl_ms) == (source.deadline_ms, source.ttl_ms)
    assert (target.session, target.create_rev, target.key_version) == (0, 2, 2)


@pytest.mark.parametrize(("keep_bound", "left"), [(True, ["1", None]), (False, [None, None])])
def test_delete_range_can_keep_bound_keys(store, keep_bound, left):
    session = store("session_open", ttl_ms=9_000)["session"]
    store("set", "a", value="1", bind=True, session=session)
    store("set", "b", value="1")

    assert store("delete_range", prefix="", keep_bound=keep_bound)["deleted"] == left.count(None)
    assert list(map(store.value, "ab")) == left


def test_a_copy_of_a_bound_key_outlives_the_session(store):
    session = store("session_open", ttl_ms=9_000)["session"]
    store("set", "a", value="1", bind=True, session=session)
    store("copy", "a", target="b")

    store("session_close", session=session)

    assert list(map(store.value, "ab")) == [None, "1"]


@pytest.mark.parametrize(
    ("old_ms", "fields", "changed"),
    [
        (None, {"ttl_ms": 5, "if_ttl": False}, True),
        (None, {"ttl_ms": 5, "if_ttl": True}, False),
        (None, {"ttl_ms": 5, "only": "later"}, False),
        (None, {"ttl_ms": 5, "only": "earlier"}, True),
        (None, {"ttl_ms": 5, "only": "earlier", "if_ttl": True}, False),
        (5, {"ttl_ms": 5, "if_ttl": False}, False),
        (5, {"ttl_ms": None, "if_ttl": True}, True),
        (5, {"ttl_ms": 5, "only": "later"}, False),
        (5, {"ttl_ms": 6, "only": "later"}, True),
        (5, {"ttl_ms": 5, "only": "earlier"}, False),
        (5, {"ttl_ms": 4, "only": "earlier"}, True),
        (5, {"ttl_ms": -1, "only": "later"}, False),
        (5, {"ttl_ms": 0, "only": "later"}, False),
        (5, {"ttl_ms": 1}, True),
        (5, {"ttl_ms": None, "only": "later"}, True),
        (5, {"ttl_ms": None, "only": "earlier"}, False),
        (5, {"ttl_ms": 6, "unix_ms": 1, "only": "later"}, True),
    ],
)
def test_set_deadline_obeys_its_conditions(store, old_ms, fields, changed):
    store("set", "k", value="v")
    store("expire", "k", ttl_ms=old_ms)

    assert store("set_deadline", "k", **fields)["changed"] is changed
    assert store("get", "k")["ttl_ms"] == (fields["ttl_ms"] if changed else old_ms)


@pytest.mark.parametrize("ttl_ms", [0, -(2**63)])
def test_a_deadline_that_has_passed_deletes_the_key(store, ttl_ms):
    store("set", "k", value="v")

    assert store("set_deadline", "k", ttl_ms=ttl_ms)["changed"]
    assert not store("stat", "k")["found"]
    assert not store("set_deadline", "k", ttl_ms=ttl_ms)["changed"]


@pytest.mark.parametrize("name", ["set_deadline", "expire"])
@pytest.mark.parametrize("sliding", [True, False])
@pytest.mark.parametrize("ttl_ms", [700, None])
def test_a_new_deadline_keeps_the_revision_the_session_and_sliding(store, name, sliding, ttl_ms):
    session = store("session_open", ttl_ms=9_000)["session"]
    store("set", "k", value="", ttl_ms=5, sliding=sliding, bind=True, session=session)

    store("txn", then=[op(name, "k", ttl_ms=ttl_ms)])

    record = store.machine.find(b"k")
    assert (store.machine.store_rev, record.session) == (1, session)
    assert record.ttl_ms == (ttl_ms if sliding and ttl_ms else 0)
    assert store("stat", "k")["ttl_ms"] == ttl_ms


def test_unix_times_are_compared_with_each_other_and_never_slide(store):
    mod_rev = store("set", "k", value="v", ttl_ms=100, sliding=True)["mod_rev"]
    store("set_deadline", "k", ttl_ms=500, unix_ms=7_000)

    assert not store("set_deadline", "k", ttl_ms=502, unix_ms=7_000, only="later")["changed"]
    assert not store("set_deadline", "k", ttl_ms=499, only="later")["changed"]
    store.apply(commands.Touch(b"k", mod_rev))
    assert store.holds("k", "deadline_ms", 1_500)
    store("expire", "k", ttl_ms=100)
    assert store("stat", "k")["unix_ms"] is None
    assert not store.machine.find(b"k").is_sliding


def test_the_longest_time_to_live_of_a_sliding_key_is_not_taken_for_a_unix_time(store):
    store("set", "k", value="v", ttl_ms=100, sliding=True)

    store("set_deadline", "k", ttl_ms=2**63 - 1)

    assert (store.machine.find(b"k").ttl_ms, store("stat", "k")["unix_ms"]) == (2**62, None)


def test_a_key_that_is_overdue_has_no_negative_time_to_live(store):
    store("set", "k", value="v", ttl_ms=5)
    queries = (commands.Get(b"k"), commands.Stat(b"k"), commands.Range(b"", None, 1))
    store.machine.latest_time_ms = store.now_ms + 6

    get, stat, page = map(store.machine.read, queries)

    assert [get.ttl_ms, stat.ttl_ms, page.items[0].ttl_ms] == [0, 0, 0]


@pytest.mark.parametrize("write", [op("delete", "k"), op("set", "k", value="w", keep_ttl=True)])
@pytest.mark.parametrize("condition", [{"if_mod_rev": 0}, {"if_value": ""}])
def test_a_condition_on_revision_0_or_an_empty_value_is_checked(store, write, condition):
    store("set", "k", value="v")

    assert store(**write, **condition)["error"] == "conflict"


def test_a_transaction_cannot_read_revision_0(store):
    txn = commands.Txn((), (commands.Range(b"", None, 1, at_rev=0),), ())

    assert store.apply(txn)[0].error == "bad_request"


def test_the_latest_deadline_survives_a_snapshot(store):
    store("set", "k", value="v")
    store("set_deadline", "k", ttl_ms=2**63 - 1, unix_ms=2**63 - 1)

    store.restore()

    assert store("stat", "k")["unix_ms"] == 2**63 - 1


@pytest.mark.parametrize(
    "change",
    [
        [op("set", "k", value="v")],
        [op("set", key, value="v") for key in "ijkl"],
        [op("delete", "k")],
        [op("expire", "k", ttl_ms=900), op("expire", "k", ttl_ms=None)],
        [op("set_deadline", "k", ttl_ms=900)],
        [op("copy", "k", target="l", move=True)],
        [{"op": "delete_range", "prefix": "k"}],
    ],
)
@pytest.mark.parametrize(("whole", "field"), [("txn", "then"), ("batch", "ops")])
def test_a_mark_ends_with_any_change_of_its_key(store, whole, field, change):
    store("set", "k", value="v")
    mark, other = store("mark", "k")["mark"], store("mark", "other")["mark"]
    assert store.holds("k", "mark", mark)

    store(whole, **{field: change})

    assert store("mark", "k")["mark"] not in {mark, other}
    assert not store.holds("k", "mark", mark)
    assert store.holds("other", "mark", other)


def test_a_mark_ends_when_its_key_was_created_and_deleted_expired_or_evicted(store):
    store("set", "expired", value="v", ttl_ms=5)
    mod_rev = store("set", "evicted", value="v")["mod_rev"]
    keys = ["expired", "evicted", "gone"]
    store("group", do=[op("mark", key) for key in keys])

    store.now_ms += 5
    store.apply(commands.Evict(b"evicted", mod_rev))
    store("txn", then=[op("set", "gone", value="v"), op("delete", "gone")])

    assert all(store.holds(key, "mark", 0) for key in keys)


def test_a_mark_outlasts_reads_failed_writes_other_marks_and_the_history(store):
    mod_rev = store("set", "k", value="v", ttl_ms=100, sliding=True)["mod_rev"]
    mark = store("mark", "k")["mark"]

    store.now_ms += 50
    store.apply(commands.Touch(b"k", mod_rev))
    store("txn", then=[op("delete", "k"), op("delete", "k", if_mod_rev=99)])
    store("set_deadline", "k", ttl_ms=5, if_ttl=False)
    store("compact")
    store.restore()

    assert store("mark", "k")["mark"] == mark


def test_the_key_that_was_marked_longest_ago_loses_its_mark_also_after_a_snapshot(store):
    store.apply(*[commands.Mark(b"%d" % number) for number in range(watch_tokens.WATCH_TOKENS_MAX)])
    store("mark", "0")
    store.restore()
    assert store.holds("1", "mark", 2)

    assert store("mark", "new")["mark"] == watch_tokens.WATCH_TOKENS_MAX + 1

    assert [store.holds(str(key), "mark", key + 1) for key in range(3)] == [True, False, True]


def test_a_snapshot_has_the_marks_of_its_start_and_the_last_number_without_marks(store):
    mark = store("mark", "k")["mark"]
    run, restorer = store.machine.begin_snapshot(), Restorer()
    store("set", "k", value="v")
    while (piece := run.next_slice(256)) is not None:
        restorer.feed(piece)

    assert restorer.finish()[1].watch_tokens.numbers == {b"k": mark}
    store.restore()
    assert store("mark", "k")["mark"] == mark + 1


def test_a_restored_cluster_has_no_mark_of_the_old_one(store):
    store("mark", "k")

    skip_revisions(store.machine.keyspace, 10**15)

    assert store("mark", "k")["mark"] > 10**15


def test_a_failure_in_a_group_undoes_nothing_and_inner_conditions_see_earlier_writes(store):
    def unless_exists(key):
        ops, compare = [op("set", key, value="2")], [equal(key, "exists", to=False)]
        return {"op": "group", "do": ops, "compare": compare}

    do = [
        op("set", "a", value="x"),
        op("incr", "a"),
        op("get", ""),
        *map(unless_exists, ["a", "b", ""]),
    ]
    results = store("group", do=do)["results"]

    outcomes = [one.get("error", one.get("succeeded")) for one in results]
    assert outcomes == [None, "wrong_type", "bad_request", False, True, "bad_request"]
    assert list(map(store.value, "ab")) == ["x", "2"]


@pytest.mark.parametrize("deadlines", [(0, 0), (0, 1), (1, 0)])
def test_a_group_runs_only_if_all_conditions_hold(store, deadlines):
    compare = [equal(key, "deadline_ms", to) for key, to in zip("ab", deadlines, strict=True)]
    inner = {"op": "group", "do": [op("set", "k", value="v")]}

    assert store("group", do=[inner], compare=compare)["succeeded"] is (deadlines == (0, 0))
    assert store("stat", "k")["found"] is (deadlines == (0, 0))


def test_a_repeated_group_returns_what_it_read_the_first_time(store):
    numbered = {"session": store("session_open", ttl_ms=9_000)["session"], "seq": 1}
    do = [op("get", "k"), op("stat", "k"), op("append", "k", value="x"), op("mark", "k")]
    first = store("group", do=do, **numbered)

    store.restore()

    assert store("group", do=do, **numbered) == first
    assert store.value("k") == "x"


def test_a_group_of_reads_is_not_written_to_the_log(store):
    applied = store.machine.last_applied

    reply = store("group", do=[op("stat", "k"), {"op": "group", "do": [op("get", "k")]}])

    assert reply["succeeded"]
    assert store.machine.last_applied == applied
    store("group", do=[{"op": "group", "do": [op("delete", "k")]}])
    assert store.machine.last_applied == applied + 1


def test_a_fence_guards_a_whole_group(store):
    fence = {"key": "lock", "create_rev": store("set", "lock", value="me")["mod_rev"]}
    assert store("group", do=[op("append", "k", value="x")], fence=fence)["succeeded"]
    inner = store("group", do=[op("delete", "k", fence=fence), op("delete", "lock")])["results"]

    assert store("group", do=[op("delete", "k")], fence=fence)["error"] == "fenced"
    assert inner[0]["error"] == "unsupported"
    assert store.value("k") == "x"


@pytest.mark.parametrize("encode", [msgspec.json.encode, msgspec.msgpack.encode])
def test_nested_groups_share_the_limit_of_their_size(encode):
    def nested(count):
        inner = {"op": "group", "do": [op("get", "k")] * count, "compare": [equal("k", "mark", 1)]}
        return encode({"op": "group", "do": [inner]})

    assert decode_request(nested(GROUP_OPS_MAX - 1), Limits()).query.work() == GROUP_OPS_MAX
    with pytest.raises(Refused, match="10000 operations and conditions"):
        decode_request(nested(GROUP_OPS_MAX), Limits())


@pytest.mark.parametrize("depth", [GROUP_DEPTH_MAX, GROUP_DEPTH_MAX + 1, 100])
def test_groups_are_nested_to_a_limit(store, depth):
    request = op("set", "k", value="v")
    for _ in range(depth):
        request = {"op": "group", "do": [request]}

    store(**request)

    assert store("stat", "k")["found"] is (depth == GROUP_DEPTH_MAX)


@pytest.mark.parametrize(
    ("request_", "message"),
    [
        ({"op": "txn", "then": [op("mark", "k")]}, "can't contain `mark`"),
        ({"op": "txn", "then": [{"op": "group", "do": []}]}, "`group` is not allowed"),
        ({"op": "txn", "compare": [equal("k", "mark", 1)]}, "only a group"),
        ({"op": "txn", "compare": [equal("k", "deadline_ms", 1)]}, "only a group"),
        ({"op": "group"}, "`do` is missing"),
        ({"op": "group", "do": [], "fence": {"key": "k", "create_rev": 1}}, "only to writes"),
        (op("incr", "k", strict=True, ttl_ms=1), "excludes"),
        (op("append", "k", value="v", offset=-1), "`offset` must be a whole number"),
        (op("copy", "k", target=""), "`target` is empty"),
        (op("incr_float", "k", by=1.5), "`by` must be a string"),
        (op("set_deadline", "k", ttl_ms=None, unix_ms=1), "needs `ttl_ms`"),
        (op("set_deadline", "k", ttl_ms=1, unix_ms=0), "`unix_ms` must be"),
    ],
)
def test_an_invalid_request_is_explained(store, request_, message):
    with pytest.raises(Refused, match=message):
        store(**request_)


@pytest.mark.parametrize(
    "request_",
    [
        op("append", "a", value="more"),
        op("append", "a", value="x", offset=1),
        op("append", "new", value="x", offset=5_000),
        op("append", "new", value="", offset=5_000),
        op("append", "new", value="x", offset=VALUE_MAX),
        op("copy", "a", target="new"),
        op("copy", "a", target="b"),
        op("copy", "a", target="a", move=True),
        op("copy", "new", target="a"),
        op("append", "a", value=""),
        op("append", "new", value=""),
        op("append", "new", value="", offset=0),
        op("append", "a", value="x", offset=0),
        op("append", "new", value="x", offset=VALUE_MAX - 1),
    ],
)
def test_the_estimated_growth_is_the_actual_one(store, request_):
    store("set", "a", value="x" * 900, ttl_ms=900)
    store("set", "b", value="x" * 300)
    command = decode_request(msgspec.json.encode(request_), Limits()).command
    expected = store.machine.data_bytes + command.growth(store.machine)

    store.apply(command)

    assert store.machine.data_bytes == expected
    assert commands.may_rewrite([commands.Fenced(b"k", 1, commands.Group((), (command,)))])


@pytest.mark.parametrize("key", ["timed", "plain", "new"])
@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("set", {"value": ""}),
        ("set", {"value": "xy", "ttl_ms": 5}),
        ("set", {"value": "xy", "ttl_ms": 5, "sliding": True}),
        ("set", {"value": "xy", "keep_ttl": True}),
        ("incr", {"by": -(2**63)}),
        ("incr", {"by": -(2**63), "ttl_ms": 5}),
        ("incr", {"by": -(2**63), "strict": True}),
    ],
)
def test_the_estimated_growth_of_a_write_includes_its_deadline(store, key, name, fields):
    """A counter without a deadline reserves one, because an earlier write may delete the key."""
    store("set", "timed", value="0", ttl_ms=900)
    store("set", "plain", value="0")
    command = decode_request(msgspec.json.encode(op(name, key, **fields)), Limits()).command
    expected = store.machine.data_bytes + command.growth(store.machine)

    store.apply(command)

    is_reserved = (name, key) == ("incr", "plain") and "ttl_ms" in fields
    assert expected - store.machine.data_bytes == (deadline_bytes(store) if is_reserved else 0)


def test_a_copy_reserves_memory_for_a_deadline_that_its_source_may_get(store):
    store("set", "a", value="x" * 900, ttl_ms=900)
    store("set", "b", value="x" * 300)
    command = decode_request(msgspec.json.encode(op("copy", "b", target="a")), Limits()).command

    assert command.growth(store.machine) == 300 - 900


def deadline_bytes(store):
    size = store.machine.record_bytes
    return size(b"k", 1, timed=True) - size(b"k", 1, timed=False)


def test_the_estimate_of_a_transaction_is_its_larger_branch_without_what_it_frees(store):
    store("set", "k", value="x" * 900)
    new = commands.Set(b"new", b"")
    branch = (commands.Set(b"k", b""), new, commands.DeleteRange(b"a", b"b"))

    for txn in (commands.Txn((), branch, ()), commands.Txn((), (), branch)):
        assert txn.growth(store.machine) == new.growth(store.machine)
        assert txn.work() == 2 + commands.RANGE_WORK
