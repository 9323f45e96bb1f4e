"""No request grows the data by more than the leader has reserved for it."""

from hashlib import sha256
from itertools import product
from types import SimpleNamespace

import msgspec
import pytest

from benchmarks.worst_requests import worst_cases
from raftcache.node.memory import quota
from raftcache.node.memory.rewrites import Rewrites
from raftcache.node.messages.pending import Pending
from raftcache.operations import OPERATIONS
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_reply
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.collections.actions import (
    AddEntry,
    AutoClaim,
    Claim,
    CreateGroup,
    Deliver,
    Increment,
    Pop,
    Push,
    Put,
    PutScores,
    Remove,
    RestorePending,
    SetGroupId,
)
from raftcache.store.collections.streams import pack_id
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    Batch,
    CollectionMove,
    CollectionWrite,
    RaiseVersion,
    encode_commands,
)
from raftcache.store.model.records import memory_costs
from tests.raftcache.store.snapshots import restored, slices_of
from tests.support.effort import thinned

LIMITS = Limits(cache_bytes=2**40)
FEW = 40
WITH_LARGE_COLLECTIONS = ("a long list", "a long zset", "consumer groups")


class Leader:
    """A store with two quotas: one takes the cache for nearly empty, one examines each write."""

    def __init__(self, store=None):
        self.store = store or StateMachine()
        raft = SimpleNamespace(current_term=0)
        node = SimpleNamespace(store=self.store, limits=LIMITS, raft=raft)
        evictor = SimpleNamespace(forget=lambda _: None, staged_by=lambda _: None, chosen={})
        self._quotas = {
            growth_max: quota.Quota(node, evictor, cluster_time_ms=lambda: 0)
            for growth_max in (quota.GROWTH_MAX, LIMITS.cache_bytes)
        }
        self._apply(RaiseVersion(COMMAND_VERSION))

    def _apply(self, command):
        return self.store.apply(self.store.last_applied + 1, encode_commands([command], 1))[0]

    def _reserve(self, pending, index):
        """Return the lower of the two reservations for a write."""
        reserved = []
        for growth_max, one in self._quotas.items():
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(quota, "GROWTH_MAX", growth_max)
                assert one.admit([pending]) == ([], [pending])
            one.ledger.on_proposed(index)
            reserved.append(one.ledger.entry.added)
        return min(reserved)

    def write(self, *requests, unreserved=0):
        """Propose an entry for each request, then apply them all; return the last reply."""
        reserved, before, decoded = 0, self.store.data_bytes, []
        for index, fields in enumerate(requests, self.store.last_applied + 1):
            frame = msgspec.msgpack.encode(fields)
            decoded.append(decode_request(frame, LIMITS))
            reserved += self._reserve(Pending(None, decoded[-1], frame, 0), index)
        results = [self._apply(request.command) for request in decoded]
        assert self.store.data_bytes - before <= reserved + unreserved, str(requests)[:1_000]
        header = ReplyHeader("n1", 1, None, self.store.store_rev)
        return msgspec.msgpack.decode(encode_reply(decoded[-1], header, results[-1]))


@pytest.fixture(scope="module")
def snapshots():
    """The states that several cases share, by the digest of the requests that build them."""
    return {}


def prepared(case, snapshots):
    """Return a leader with the data of a case, and the case's request."""
    if not case.title.startswith(WITH_LARGE_COLLECTIONS):
        leader = Leader()
        return leader, case.prepare(leader.write)
    requests = []
    fields = case.prepare(requests.append)
    digest = sha256(msgspec.msgpack.encode(requests)).digest()
    if digest in snapshots:
        return Leader(restored(snapshots[digest])), fields
    leader = Leader()
    for request in requests:
        leader.write(request)
    snapshots[digest] = slices_of(leader.store)
    return leader, fields


def send(case, snapshots):
    leader, fields = prepared(case, snapshots)
    try:
        request = decode_request(msgspec.msgpack.encode(fields), LIMITS)
    except Refused:
        assert OPERATIONS[case.op].scope == "node", "a request for data is within the limits"
        return
    before = leader.store.data_bytes
    if request.is_mutation:
        leader.write(fields)
    elif request.query is not None:
        leader.store.read(request.query)
        assert leader.store.data_bytes == before


def title_of(case):
    return f"{case.op}: {case.title}"


@pytest.mark.completeness
def test_every_operation_has_a_worst_case():
    assert {case.op for case in worst_cases(FEW)} == set(OPERATIONS)


@pytest.mark.completeness
def test_every_operation_of_batches_is_repeated_in_each_kind_of_them():
    titles = list(map(title_of, worst_cases(FEW)))

    for name in [name for name, row in OPERATIONS.items() if row.in_batch]:
        assert any(one.startswith(f"{name}:") and "group on many keys" in one for one in titles)


@pytest.mark.parametrize("case", thinned(worst_cases(FEW)), ids=title_of)
def test_worst_arguments_stay_within_the_reservation(case, snapshots):
    send(case, snapshots)


@pytest.mark.slow
@pytest.mark.parametrize("case", worst_cases(), ids=title_of)
def test_worst_requests_at_their_limits_stay_within_the_reservation(case, snapshots):
    send(case, snapshots)


STEPS = [
    {"op": "set", "key": "a", "value": "1e4900"},
    {"op": "set", "key": "a", "value": "9" * 100, "ttl_ms": 1_000},
    {"op": "set", "key": "a", "value": "1", "keep_ttl": True},
    {"op": "delete", "key": "a"},
    {"op": "incr", "key": "a", "by": -(2**63), "ttl_ms": 1_000},
    {"op": "incr_float", "key": "a", "by": "-0.1"},
    {"op": "incr_float", "key": "b", "by": "0x1p16000"},
    {"op": "append", "key": "a", "value": "e4000"},
    {"op": "append", "key": "a", "value": "1", "offset": 60},
    {"op": "expire", "key": "a", "ttl_ms": 1_000},
    {"op": "copy", "key": "a", "target": "b"},
    {"op": "copy", "key": "b", "target": "a", "move": True},
]


ON_LISTS = [
    {"op": "collection", "key": "a", "type": "list", "action": Push([bytes(5_000), b"x"])},
    {"op": "collection", "key": "a", "type": "list", "action": Pop(), "target": "b"},
    {"op": "collection", "key": "b", "type": "list", "action": Pop(), "target": "a", "left": True},
    {"op": "delete", "key": "a"},
    {"op": "copy", "key": "a", "target": "b"},
    {"op": "copy", "key": "b", "target": "c"},
    {"op": "copy", "key": "b", "target": "a", "move": True},
]


@pytest.mark.parametrize(
    "stored", [None, "1", "1e4900", "x" * 25, "x" * 100], ids=lambda text: f"{text!s:.6}"
)
@pytest.mark.parametrize("length", [2, pytest.param(3, marks=pytest.mark.slow)])
def test_an_operation_stays_within_the_reservation_after_any_others(stored, length):
    leader = Leader()
    reset = [{"op": "delete_range", "prefix": ""}]
    reset += [{"op": "set", "key": key, "value": stored} for key in "ab" if stored]
    # A shorter value pays for its own deadline, which stays if a later write lengthens it again.
    unreserved = memory_costs(COMMAND_VERSION).deadline_bytes if stored == "x" * 25 else 0

    for steps in product(STEPS, repeat=length):
        for requests in ([{"op": "batch", "ops": steps}], steps):
            leader.write({"op": "batch", "ops": reset})
            leader.write(*requests, unreserved=unreserved)


def on_hash(key, action):
    return {"op": "collection", "key": key, "type": "hash", "action": action}


ON_HASHES = [
    on_hash("a", Put([b"f"], [b"1e4900"])),
    on_hash("a", Increment(b"f", b"0.5")),
    on_hash("a", Increment(b"g", b"0x1p16000")),
    on_hash("b", Increment(b"f", b"0")),
    {"op": "copy", "key": "a", "target": "b"},
    {"op": "copy", "key": "a", "target": "b", "move": True},
]
REPLACING_LISTS = [
    *ON_LISTS[:2],
    {"op": "copy", "key": "a", "target": "b", "move": True},
    {"op": "copy", "key": "b", "target": "a"},
    {"op": "set", "key": "a", "value": bytes(5_000)},
    {"op": "append", "key": "a", "value": "1", "offset": 5_000},
]


@pytest.mark.slow
@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(
    "ops", [ON_LISTS, ON_HASHES, REPLACING_LISTS], ids=["lists", "sums", "replaced"]
)
def test_an_operation_on_collections_stays_within_the_reservation_after_any_others(ops, is_stored):
    leader = Leader()
    stored = ops[:1] if is_stored else []

    for steps in product(ops, repeat=3):
        for requests in ([{"op": "batch", "ops": steps}], steps):
            leader.write({"op": "batch", "ops": [{"op": "delete_range", "prefix": ""}, *stored]})
            leader.write(*requests)


def on_stream(action, key="a"):
    return {"op": "collection", "key": key, "type": "stream", "action": action}


ENTRIES = [on_stream(AddEntry(b"", 0))] * 500
DELIVERY = on_stream(Deliver(b"group", b"consumer" * 100))
FULL_GROUP = [*ENTRIES, on_stream(CreateGroup(b"group", bytes(16)))]
COPY = {"op": "copy", "key": "a", "target": "b"}
IDS = [pack_id(0, number) for number in range(1, 501)]
AUTO_CLAIM = on_stream(AutoClaim(b"group", bytes(1_024), bytes(16), limit=500))
DELIVERIES = {
    "alone": (FULL_GROUP, [DELIVERY]),
    "small": (FULL_GROUP, [on_stream(Deliver(b"group", bytes(1_024), 4))] * 20),
    "after additions": (FULL_GROUP[-2:], [*ENTRIES, DELIVERY]),
    "after a rewind": (
        [*ENTRIES, on_stream(CreateGroup(b"group"))],
        [on_stream(SetGroupId(b"group", bytes(16))), DELIVERY],
    ),
    "after a copy": (FULL_GROUP, [COPY, DELIVERY | {"key": "b"}]),
    "before copies": (FULL_GROUP, [DELIVERY, COPY, COPY | {"target": "c"}]),
    "claim after a delivery": (FULL_GROUP, [on_stream(Deliver(b"group", b"")), AUTO_CLAIM]),
    "claim after small deliveries": (
        FULL_GROUP,
        [*[on_stream(Deliver(b"group", b"", 4))] * 125, AUTO_CLAIM],
    ),
    "claim after a forced claim": (
        FULL_GROUP,
        [on_stream(Claim(b"group", b"", IDS, force=True)), AUTO_CLAIM],
    ),
    "claim after an import": (
        FULL_GROUP,
        [on_stream(RestorePending(b"group", [(each, b"", 0, 1) for each in IDS])), AUTO_CLAIM],
    ),
}


@pytest.mark.parametrize(("stored", "steps"), DELIVERIES.values(), ids=DELIVERIES)
def test_the_pending_entries_of_a_delivery_stay_within_the_reservation(stored, steps):
    for requests in ([{"op": "batch", "ops": steps}], steps):
        leader = Leader()
        leader.write({"op": "batch", "ops": stored})

        assert leader.write(*requests)["ok"]


def test_ordinary_sums_in_a_hash_do_not_reserve_the_longest_number():
    ops = [CollectionWrite(b"a", "hash", Put([b"name"], [b"text"]), quiet=False)]
    ops += [CollectionWrite(b"a", "hash", Increment(b"f", b"0.5"), quiet=False)] * 100

    assert Rewrites(Batch(tuple(ops)), Leader().store, []).more_growth == 0


@pytest.mark.parametrize("length", [500, 1_000, 1_360, 2_040, 4_090])
@pytest.mark.parametrize("kind", ["set", "zset", "moved"])
def test_growth_covers_long_members_that_become_the_first_of_a_page(kind, length):
    store = Leader().store

    def addition(key, members):
        if kind == "zset":
            return CollectionWrite(key, kind, PutScores(members, [0.0] * len(members)), False)
        return CollectionWrite(key, "set", Put(members), False)

    def apply(command):
        before, declared = store.data_bytes, command.growth(store)
        store.apply(store.last_applied + 1, encode_commands([command], 1))
        assert store.data_bytes - before <= declared

    apply(addition(b"a", [(b"%02d" % number).ljust(length) for number in range(40)]))
    short = [(b"%02d!" % number).ljust(100) for number in range(0, 40, 4)]
    apply(addition(b"b", short))
    for member in short:
        move = CollectionMove(b"b", "set", Remove([member]), False, b"a", False)
        apply(move if kind == "moved" else addition(b"a", [member]))
