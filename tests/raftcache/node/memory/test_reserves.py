"""The size and the position of each reserve, to the byte."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftcache.node.memory.job_reserve import JobReserve, cache_reserve_bytes
from raftcache.node.memory.job_share import JobShare
from raftcache.node.memory.ledger import reserve_bytes
from raftcache.settings import MIB, LimitSettings
from raftcache.store.model.commands import Delete, Group, Set
from tests.raftcache.store.elements import Store

LIMIT, SIZE = 4_000, 1_000


@pytest.fixture
def node():
    node = Mock(limits=LimitSettings(cache_bytes=100_000, max_job_percent=40, request_bytes=100))
    node.raft.current_term = 1
    node.store.find.return_value = None
    node.store.keyspace.transactions = None
    node.store.keyspace.table.protected = SimpleNamespace(
        prefixes=node.limits.protected_prefixes, job_prefixes=(), uncounted=0
    )
    return node


def reserve_after(node, *steps):
    """Return the reserve of a new leader that has seen these pairs of limit and usage."""
    reserve = JobReserve(node, b"cache")
    for limit, used in steps:
        reserve.update(limit=limit, size=SIZE, used=used)
    return reserve


@pytest.mark.parametrize(
    ("cache_bytes", "value_bytes", "for_locks", "for_workers"),
    [
        (80_000, MIB, 10_000, 20_000),
        (100 * MIB, 1_024, 8 * MIB, 8 * MIB),
        (100 * MIB, 2 * MIB, 8 * MIB, 16 * MIB),
    ],
)
def test_the_sizes_of_the_reserves(cache_bytes, value_bytes, for_locks, for_workers):
    limits = LimitSettings(cache_bytes=cache_bytes, value_bytes=value_bytes)

    assert (reserve_bytes(cache_bytes), cache_reserve_bytes(limits)) == (for_locks, for_workers)


@pytest.mark.parametrize(
    ("kind", "at_the_limit", "above_a_lowered_limit"),
    [
        (None, 0, -100),
        ("merged", 0, -100),
        ("delayed_job", 250, 150),
        ("other", 750, 750),
        ("worker", 1_000, 1_000),
    ],
)
def test_each_kind_of_write_has_its_part(node, kind, at_the_limit, above_a_lowered_limit):
    full = (LIMIT, LIMIT)

    assert reserve_after(node, full).room(kind, 0) == at_the_limit
    assert reserve_after(node, full, (LIMIT - 100, LIMIT)).room(kind, 0) == above_a_lowered_limit


@pytest.mark.parametrize(
    ("kind", "used", "request_bytes", "room"),
    [
        ("worker", 4_999, 2_000, 2_000),
        ("worker", 4_999, 9_000, LIMIT),
        ("worker", 5_000, 2_000, 0),
        ("other", 4_749, 2_000, 1),
    ],
)
def test_the_last_byte_admits_a_whole_request_of_a_worker(node, kind, used, request_bytes, room):
    assert reserve_after(node, (LIMIT, used)).room(kind, request_bytes) == room


@pytest.mark.parametrize(
    ("usage", "room"),
    [
        ([5_000], 0),
        ([5_001], SIZE),
        ([0, 5_001], -1),
        ([9_000, 9_100], 900),
        ([9_000, 7_000, 7_100], 900),
        ([9_000, 0, 4_100], 900),
    ],
)
def test_a_reserve_follows_the_data_down_to_the_limit_but_never_up(node, usage, room):
    assert reserve_after(node, *[(LIMIT, used) for used in usage]).room("worker", 0) == room


@pytest.mark.parametrize("facts", [{"uncounted": 1}, {"prefixes": (b"former",)}])
def test_a_reserve_is_neither_fixed_nor_saved_until_all_keys_are_counted(node, facts):
    vars(node.store.keyspace.table.protected).update(facts)

    reserve = reserve_after(node, (LIMIT, 0), (LIMIT, 9_000))

    assert (reserve.room("worker", 0), reserve.unsaved_changes()) == (SIZE, [])


@pytest.mark.parametrize(
    ("limit", "used", "kind", "is_saved"),
    [
        (LIMIT, 5_000, "worker", False),
        (LIMIT, 5_001, "worker", True),
        (LIMIT, 5_001, "delayed_job", False),
        (LIMIT - 1, LIMIT, "other", True),
    ],
)
def test_a_reserve_is_saved_if_the_next_leader_could_not_derive_it(
    node, limit, used, kind, is_saved
):
    reserve = reserve_after(node, (LIMIT, 0), (limit, used))
    room = reserve.room(kind, 0)
    reserve.room(None, 0)

    changes = reserve.unsaved_changes()

    assert bool(changes) == is_saved
    node.store.find.return_value = changes[0] if changes else None
    assert reserve_after(node, (limit, used)).room(kind, 0) == room


@pytest.mark.parametrize(
    ("limit", "used", "changes"),
    [
        (LIMIT, 8_000, []),
        (LIMIT, 7_999, [Set]),
        (LIMIT + 1, 9_000, [Set]),
        (LIMIT, LIMIT + 1, [Set]),
        (LIMIT, LIMIT, [Delete]),
    ],
)
def test_when_a_saved_reserve_is_replaced_or_deleted(node, limit, used, changes):
    node.store.find.return_value = SimpleNamespace(value=b'{"limit": 4000, "start": 9000}')

    assert list(map(type, reserve_after(node, (limit, used)).unsaved_changes())) == changes


@pytest.mark.parametrize(
    ("kind", "data_bytes", "room"),
    [(None, 0, 1_000), ("other", 0, 8_500), ("worker", 50_000, 40_000), ("worker", 90_000, 11_000)],
)
def test_only_workers_may_fill_nine_tenths_of_the_cache_with_jobs(node, kind, data_bytes, room):
    node.store.keyspace.table.job_bytes, node.store.data_bytes = 39_000, data_bytes

    share = JobShare(node)
    assert (share.free_bytes, share.room(Set(b"key", b""), kind)) == (1_000, room)


def test_open_transactions_count_towards_the_share_of_jobs(node):
    node.store.keyspace.table.job_bytes = 39_000
    node.store.keyspace.transactions = Mock(reserved_bytes=lambda _: 300)

    assert JobShare(node).free_bytes == 700


@pytest.mark.parametrize(
    ("percent", "prefixes", "is_limited"),
    [(99, (b"j",), True), (100, (b"j",), False), (99, (), False)],
)
def test_when_job_databases_have_a_limit_of_their_own(node, percent, prefixes, is_limited):
    node.limits = LimitSettings(max_job_percent=percent)
    node.store.keyspace.table.protected.job_prefixes = prefixes

    assert JobShare(node).is_limited == is_limited


def test_only_what_a_write_adds_to_job_databases_counts_towards_their_share(node, monkeypatch):
    store, share = Store(), JobShare(node)
    node.store = machine = store.machine
    monkeypatch.setattr(JobShare, "_prefixes", (b"job",))
    for key in (b"job1", b"cached"):
        store(op="set", key=key, value=bytes(100))
    job, shorter, other = Set(b"job2", bytes(100)), Set(b"job1", b""), Set(b"other", b"")
    size = job.growth(machine)

    assert share.growth(Group((), (job, shorter, other))) == size
    assert (share.growth(job, 7), share.growth(other, 7)) == (size + 7, 0)
    assert share.total_of({b"job1": 3, b"cached": 5}) == 3


@pytest.mark.parametrize("value", [b"text", ["a collection"]])
def test_a_saved_reserve_that_a_client_has_overwritten_is_ignored(node, value):
    node.store.find.return_value = SimpleNamespace(value=value)

    assert reserve_after(node, (LIMIT, LIMIT)).room("worker", 0) == SIZE
