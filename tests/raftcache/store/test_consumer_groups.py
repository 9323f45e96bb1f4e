"""Consumer groups in the store: versions, snapshots, memory, partial copies and bounded work."""

from cProfile import Profile
from random import Random

import msgspec
import pytest

from raftcache.protocol.requests import decode_request
from raftcache.store.collections import actions as a
from raftcache.store.collections import pages, partial, sorted_tree, tree
from raftcache.store.collections.execute import execute, growth
from raftcache.store.collections.streams import pack_id
from raftcache.store.collections.values import NO_ID, from_pages
from raftcache.store.model.commands import RaiseVersion, version_of
from tests.support.effort import scaled

from .elements import LIMITS, Store, read, write
from .snapshots import at, restored, slices_of

NAMES = [b"", b"a", b"a\xff", b"b" * 300]


def on_stream(action):
    return read(b"s", action) if type(action) in a.READ_ACTIONS else write(b"s", "stream", action)


def random_write(random):
    group, consumer = random.choice(NAMES[1:]), random.choice(NAMES)
    ids = [pack_id(1, random.randrange(60)) for _ in range(random.randint(1, 8))]
    common = [
        *[a.AddEntry(random.randbytes(3), 1)] * 2,
        a.CreateGroup(group, NO_ID, creates_stream=True),
        a.Deliver(group, consumer, random.choice([1, 5, None])),
        a.Acknowledge(group, ids),
        a.Claim(group, consumer, ids, random.randrange(9), force=random.random() < 0.5),
    ]
    rare = [
        a.Deliver(group, consumer, 3, ids[0]),
        a.Deliver(group, consumer, 10, others=NAMES),
        a.AutoClaim(group, consumer, ids[0], random.randrange(30), limit=3),
        a.RestorePending(group, [(entry_id, consumer, 5, 2) for entry_id in ids]),
        a.SetGroupId(group, ids[0]),
        a.CreateConsumer(group, consumer),
        a.DeleteConsumer(group, consumer),
        a.DestroyGroup(group),
        a.Remove(ids),
        a.RemoveRange(a.Ranks(0, random.randrange(20))),
    ]
    return random.choice(common if random.random() < 0.8 else rare)


def random_stream(random):
    stream = None
    for now_ms in range(200):
        stream, _ = execute("stream", stream, random_write(random), now_ms=now_ms)
    return stream


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", 6)
    monkeypatch.setattr(tree, "CHILDREN_MAX", 3)


@pytest.mark.parametrize("slice_bytes", [256, 65_536])
@pytest.mark.parametrize("seed", range(scaled(3)))
def test_a_node_that_loads_snapshots_stays_equal(small_pages, seed, slice_bytes):
    random, store, copy = Random(seed), Store(), Store()
    for step in range(300):
        store.now_ms = copy.now_ms = step + 1
        request = on_stream(random_write(random))
        assert store(request) == copy(request)
        if step % 20 == 0:
            copy = Store(restored(slices_of(copy.machine, slice_bytes)))
        assert copy.machine.digest() == store.machine.digest()
        assert copy.machine.data_bytes == store.machine.data_bytes


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_the_estimate_covers_the_memory_of_a_write(seed):
    random, stream = Random(seed), None
    for _ in range(500):
        before, action = stream, random_write(random)
        stream, _ = execute("stream", before, action)
        if type(action) in a.GROUP_ACTIONS and (estimate := growth("stream", action, before)):
            assert len(stream or b"") - len(before or b"") <= estimate


@pytest.mark.parametrize("seed", range(scaled(3)))
def test_destroyed_groups_free_all_their_memory(small_pages, seed):
    stream = before = random_stream(Random(seed))
    for name in NAMES:
        stream, _ = execute("stream", stream, a.DestroyGroup(name))

    assert stream.groups is None
    assert len(before) - len(stream) == before.groups.size
    assert before.digest != stream.digest


@pytest.mark.parametrize("seed", range(scaled(10)))
def test_a_partial_copy_gives_the_same_outcomes(small_pages, seed):
    random = Random(seed)
    stream = original = random_stream(random)
    copy = partial.copy_of(execute("stream", original, a.ReadPages())[1])
    for action in [
        *(random_write(random) for _ in range(30)),
        a.ListGroups(),
        a.ListGroupDetails(),
    ]:
        stream, expected = execute("stream", stream, action, now_ms=200)
        outcome = None
        while outcome is None:
            try:
                copy, outcome = execute("stream", copy, action, now_ms=200)
            except tree.GapError as gap:
                copy = partial.filled(copy, execute("stream", original, a.ReadPages(gap.wanted))[1])
        assert outcome == expected


@pytest.mark.parametrize(
    "action",
    [
        a.ListGroups(),
        a.ListConsumers(b"a"),
        a.ListPending(b"a"),
        a.ListPending(b"a", consumer=b"a", min_idle_ms=1),
        a.ListGroupDetails(),
        a.ListGroupDetails(pending_max=4),
    ],
)
def test_the_chunks_of_a_listing_have_each_row_once(small_pages, action):
    stream = None
    for name in NAMES:
        rows = [(pack_id(1, number), NAMES[number % 4], number % 3, 1) for number in range(40)]
        for step in (a.CreateGroup(name, creates_stream=True), a.RestorePending(name, rows)):
            stream, _ = execute("stream", stream, step)

    chunks = [execute("stream", stream, action, 1)[1]]
    while chunks[-1].more:
        rest = msgspec.structs.replace(action, start=chunks[-1].cursor)
        chunks.append(execute("stream", stream, rest, 1)[1])

    assert len(chunks) > 1
    assert [row for chunk in chunks for row in chunk.rows] == execute("stream", stream, action)[
        1
    ].rows


def test_editing_pages_in_place_gives_the_same_tree_as_packing_them(small_pages):
    random, root = Random(0), None
    for _ in range(2_000):
        keys = [bytes([random.randrange(226, 256)]) for _ in range(random.randint(1, 4))]
        values = {key: random.choice([None, b"", key]) for key in keys}
        expected = sorted_tree.updated(root, sorted(values), values.get)
        root = sorted_tree.with_values(root, values)
        assert list(tree.leaves_of(root)) == list(tree.leaves_of(expected))


def test_removed_entries_are_counted_only_from_version_9_on():
    store = Store(version=8)
    for action in [*[a.AddEntry(b"v", 1)] * 5, a.Remove([pack_id(1, 3)])]:
        store(on_stream(action))
    assert store.machine.find(b"s").value.removals is None

    at(store.machine, 1, RaiseVersion(9))
    store(on_stream(a.CreateGroup(b"g", NO_ID)))
    assert store(on_stream(a.ListGroups()))["rows"][0].lag == 4
    store(on_stream(a.Remove([pack_id(1, 1), pack_id(1, 9)])))
    assert store(on_stream(a.DescribeStream()))["rows"] == [(4, pack_id(1, 1), pack_id(1, 0), 1)]


SET = {"op": "set", "key": b"k", "value": b""}
HAS_GROUP = {"key": b"s", "field": "consumer_group", "cmp": "=", "to": b"g"}
ACKNOWLEDGE = on_stream(a.Acknowledge(b"g", [NO_ID]))


@pytest.mark.parametrize(
    "request_",
    [
        ACKNOWLEDGE,
        {**ACKNOWLEDGE, "session": 1, "seq": 1},
        {"op": "batch", "session": 1, "ops": [{**SET, "seq": 1}, {**ACKNOWLEDGE, "seq": 2}]},
        {"op": "txn", "then": [SET], "else": [ACKNOWLEDGE]},
        {"op": "group", "do": [{"op": "group", "do": [SET, on_stream(a.ListGroups())]}]},
        {"op": "group", "compare": [HAS_GROUP], "do": [SET]},
        {"op": "redis_transaction", "step": "execute", "transaction": 1, "do": [ACKNOWLEDGE]},
    ],
)
def test_every_write_that_mentions_a_group_needs_version_9(request_):
    assert version_of(decode_request(msgspec.msgpack.encode(request_), LIMITS).command) == 9


@pytest.mark.parametrize(
    "action",
    [
        a.Acknowledge(b"g", [b"short"]),
        a.CreateGroup(b"g" * (a.NAME_BYTES_MAX + 1), creates_stream=True),
        a.CreateConsumer(b"g", b"c", 2**63),
        a.Deliver(b"g", b"c", 3, others=[b"d"]),
        a.RestorePending(b"g", [(NO_ID, b"c", -1, 1)]),
    ],
)
def test_an_invalid_action_is_refused(action):
    assert Store()(on_stream(action))["error"] == "bad_request"


def test_a_retried_delivery_returns_the_same_entry_after_a_snapshot():
    store = Store()
    for action in (a.AddEntry(b"v", 1), a.AddEntry(b"w", 1), a.CreateGroup(b"g", NO_ID)):
        store(on_stream(action))
    request = on_stream(a.Deliver(b"g", b"c", 1)) | {"session": store.open_session(), "seq": 1}
    first = store(request)

    copy = Store(restored(slices_of(store.machine)))

    assert copy(request) == first
    assert copy(on_stream(a.CountPending(b"g")))["count"] == 1


def test_the_work_of_one_request_is_limited_even_if_it_returns_nothing():
    store = Store()
    store(on_stream(a.CreateGroup(b"g", creates_stream=True)))
    store(op="group", do=[on_stream(a.AddEntry(b"", 1))] * 1_000)
    again = [
        on_stream(a.SetGroupId(b"g", NO_ID)),
        on_stream(a.Deliver(b"g", b"c")) | {"quiet": True},
    ]

    [nested] = store(op="group", do=[{"op": "group", "do": again * 100}])["results"]

    assert nested["error"] == "too_large"
    assert store(on_stream(a.CountPending(b"g")))["count"] == 0


@pytest.mark.slow
def test_actions_read_few_pages_of_a_large_stream_with_many_consumers(monkeypatch):
    items = [item for number in range(1_000_000) for item in (pack_id(1, number), b"v")]
    stream = from_pages("stream", [pages.pages_with(items, 2, fill=True)], items[-2])
    stream, _ = execute("stream", stream, a.CreateGroup(b"g", NO_ID))
    for number in range(1_000):
        stream, _ = execute("stream", stream, a.Deliver(b"g", b"%d" % number, 100))
    decoded = []
    for module in (tree, sorted_tree):
        monkeypatch.setattr(
            module, "items_of", lambda data: decoded.append(1) or pages.items_of(data)
        )
    middle = pack_id(1, 50_000)

    for action in (
        a.Deliver(b"g", b"500", 1),
        a.Deliver(b"g", b"500", 1, NO_ID),
        a.Acknowledge(b"g", [middle]),
        a.Claim(b"g", b"7", [middle]),
        a.AutoClaim(b"g", b"7", middle, limit=1),
        a.ListPending(b"g", limit=1, consumer=b"999"),
        a.CountPending(b"g"),
        a.ListGroups(),
        a.DeleteConsumer(b"g", b"500"),
        a.DestroyGroup(b"g"),
    ):
        decoded.clear()
        with Profile() as profile:
            assert execute("stream", stream, action)[1].count
        assert len(decoded) < 25, action
        # Some actions edit packed pages without decoding them, so count all function calls too.
        calls = sum(entry.callcount for entry in profile.getstats())
        assert 0 < calls < 5_000, action
