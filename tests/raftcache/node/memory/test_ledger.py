"""The leader's account of memory, to the byte, while the test decides when entries are applied."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftcache.node.memory import admission
from raftcache.node.memory.memory_alarms import CACHE, JOB_SHARE, WORKERS_RESERVE
from raftcache.node.memory.quota import GROWTH_MAX
from raftcache.settings import JOB_SHARE_SETTING
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from tests.raftcache.store.snapshots import at

from .leader import EMPTY, JOBS, SIZE, Leader, put


def swap(old, new, size=SIZE):
    return c.Txn((), (c.Delete(old), put(new, size)), ())


def test_writes_use_the_last_byte_and_count_once_before_and_after_they_are_applied():
    leader = Leader(keys=5)

    assert leader.offer(put(b"a")) == "admitted"
    assert leader.offer(put(b"b"), put(b"c", SIZE + 1), put(b"c")) == "admitted refused admitted"

    for _ in range(2):
        assert (leader.begin_entry().free, leader.ledger.has_unapplied_writes) == (0, True)
        leader.apply()
    assert (leader.begin_entry().free, leader.ledger.has_unapplied_writes) == (0, False)


@pytest.mark.parametrize(("percent", "job_growth"), [(100, 0), (50, 100 * GROWTH_MAX)])
def test_writes_that_fit_easily_are_charged_by_their_length(percent, job_growth):
    leader = Leader(keys=0, max_job_percent=percent)

    leader.offer(put(b"a"), frame=bytes(100))

    ledger = leader.begin_entry()
    assert (ledger.free, ledger.pending_job_growth) == (8 * SIZE - 100 * GROWTH_MAX, job_growth)


@pytest.mark.parametrize("write", [c.Delete(b"0"), put(b"0", SIZE // 2), swap(b"0", b"a", 500)])
def test_freed_memory_is_available_only_once_it_is_applied(write):
    leader = Leader()

    assert leader.offer(write, put(b"b", 500)) == "admitted refused"
    assert leader.begin_entry().free == 0
    leader.apply()
    assert leader.offer(put(b"b", 500)) == "admitted"


@pytest.mark.parametrize("freed", [1, SIZE])
def test_memory_that_a_later_entry_needs_again_is_not_free_in_between(freed):
    leader, key = Leader(keys=4, max_job_percent=50), JOBS + b"a"
    for write in (put(key), c.Delete(key) if freed == SIZE else put(key, SIZE - freed)):
        leader.offer(write)
    leader.apply()
    leader.offer(put(key))

    leader.apply()

    assert (leader.begin_entry().free, leader.ledger.pending_job_growth) == (3 * SIZE, freed)


def test_the_memory_of_a_key_is_reused_once_and_only_sessions_overtake_a_waiting_write():
    leader = Leader(eviction="volatile-lru")

    outcomes = leader.offer(
        swap(b"0", b"a"), swap(b"0", b"b"), c.Delete(b"1"), c.OpenSession(1_000)
    )

    assert outcomes == "admitted waits waits admitted"
    leader.apply()
    assert leader.offer(swap(b"0", b"b")) == "refused"


def test_neither_named_nor_reused_keys_count_as_evictable():
    leader = Leader(eviction="allkeys-lru")
    ledger = leader.begin_entry()
    assert ledger.evictable_bytes(put(b"0"), [b"1"]) == 6 * SIZE

    ledger.reuse([b"2"])

    assert ledger.evictable_bytes(put(b"0")) == 6 * SIZE
    assert leader.begin_entry().evictable_bytes(put(b"0")) == 6 * SIZE


@pytest.mark.parametrize(
    ("size", "evicted"), [(SIZE, 0), (SIZE + 1, 1), (2 * SIZE, 1), (8 * SIZE, 7)]
)
def test_a_write_evicts_no_more_than_it_needs(size, evicted):
    leader = Leader(keys=7, eviction="allkeys-lru")

    assert leader.offer(put(b"a", size)) == "admitted"

    assert leader.begin_entry().free == (1 + evicted) * SIZE - size


def test_a_key_is_kept_until_the_last_entry_that_names_it_is_applied():
    leader = Leader()
    leader.offer(put(b"0"), put(b"1"))
    leader.offer(put(b"1"))

    for expected in ([b"0", b"1"], [b"1"], []):
        kept = leader.begin_entry().kept_keys()
        assert [key for key in (b"0", b"1", b"2") if key in kept] == expected
        if expected:
            leader.apply()


def test_the_first_write_gets_an_entry_for_itself_if_the_others_name_all_keys():
    leader = Leader(keys=1, cache_bytes=SIZE, eviction="allkeys-lru")

    assert leader.offer(put(b"a"), c.Delete(b"0")) == "waits waits"
    assert leader.offer(put(b"a"), c.Delete(b"0")) == "admitted waits"


def test_a_write_waits_if_unapplied_keys_can_be_evicted_for_it():
    leader = Leader(keys=0, eviction="allkeys-lru")
    leader.offer(put(b"a", 4 * SIZE))

    assert leader.offer(put(b"b", 4 * SIZE), put(b"c", 8 * SIZE)) == "admitted waits"


def test_a_new_term_admits_nothing_until_the_earlier_entries_are_applied():
    leader = Leader(keys=6)
    leader.offer(put(b"a"))
    leader.node.raft.current_term += 1

    assert (leader.offer(put(b"b")), list(leader.ledger.unapplied)) == ("waits", [])
    leader.apply()
    assert [leader.offer(put(key)) for key in (b"b", b"c")] == ["admitted", "refused"]


@pytest.mark.parametrize("keys", [8, 12])
def test_the_reserve_of_locks_begins_after_the_data_and_is_not_used_by_workers(keys):
    leader = Leader(keys)
    assert leader.begin_entry().update_lock_reserve() == SIZE

    assert leader.offer(put(JOBS + b"a"), kind="worker") == "admitted"

    assert leader.begin_entry().update_lock_reserve() == SIZE
    leader.apply()
    assert leader.begin_entry().update_lock_reserve() == SIZE


def test_locks_use_the_last_byte_of_their_reserve_in_the_entry_of_a_worker():
    empty = c.SetWithOptions(b"lock", b"", None, False, 1)
    locks = [replace(empty, value=bytes(size - empty.growth(EMPTY))) for size in (SIZE + 1, SIZE)]

    assert Leader().offer(put(JOBS + b"a"), *locks, kind="worker") == "admitted refused admitted"


def test_only_writes_to_redis_databases_use_the_reserve_of_workers():
    writes = [put(b"a"), put(b"redis/0/a"), put(JOBS + b"b", 501), put(JOBS + b"b", 500)]

    assert Leader().offer(*writes, kind="other") == "refused admitted refused admitted"


def test_evictable_data_does_not_keep_a_saved_reserve():
    leader = Leader(keys=12)
    leader.offer(put(JOBS + b"a"), kind="worker")
    leader.quota.save_job_reserves(leader.propose)
    leader.apply()
    leader.apply()
    leader.node.limits = replace(leader.node.limits, eviction="allkeys-lru")

    leader.quota.save_job_reserves(leader.propose)

    assert [type(command) for (command,) in leader.entries] == [c.Delete]


def test_a_reserve_is_saved_once_and_only_while_the_log_accepts_it():
    leader = Leader(keys=12)
    leader.offer(put(JOBS + b"a"), kind="worker")
    leader.apply()

    for obstacle, entries in (("full disk", 0), ("transfer", 0), (None, 1), (None, 1)):
        leader.node.has_room = obstacle != "full disk"
        leader.node.raft.accepts_proposals = obstacle != "transfer"
        leader.quota.save_job_reserves(leader.propose)
        assert len(leader.entries) == entries

    leader.apply()
    leader.set_limit(13 * SIZE)  # The key of the reserve does not count.
    leader.quota.save_job_reserves(leader.propose)
    assert [type(command) for (command,) in leader.entries] == [c.Delete]


@pytest.mark.parametrize(
    ("write", "kind", "words", "alarms", "hints"),
    [
        (put(b"a", 8 * SIZE), None, "is full", [CACHE], {}),
        (put(b"a", 8 * SIZE + 1), None, "more than the whole cache", [], {}),
        (put(b"a", 8 * SIZE), "worker", "is full", [CACHE, WORKERS_RESERVE], {}),
        (put(b"a", 8 * SIZE), "other", "is full", [CACHE], {"library_keys"}),
        (put(JOBS + b"b", 4 * SIZE), None, JOB_SHARE_SETTING, [JOB_SHARE], {"setting"}),
        (put(JOBS + b"b", 4 * SIZE + 1), None, JOB_SHARE_SETTING, [], {"setting"}),
    ],
)
def test_a_refusal_raises_an_alarm_unless_the_write_could_never_fit(
    write, kind, words, alarms, hints
):
    leader = Leader(keys=0, max_job_percent=50)
    leader.offer(put(JOBS + b"a"))
    leader.apply()

    assert leader.offer(write, kind=kind) == "refused"

    (_, code, message), fields = leader.node.replies.refuse.call_args
    assert (code, fields.keys()) == ("over_quota", {"has_job_reserve", *hints})
    assert words in message
    assert [refusal.limit for refusal in leader.node.outbox.refusals] == alarms


@pytest.mark.parametrize("settings", [{}, {"never_evict": ()}])
def test_a_refusal_tells_the_gateway_what_else_it_can_try(settings):
    leader = Leader(**settings)

    leader.offer(put(b"a", 8 * SIZE), op="redis_transaction")

    fields = leader.node.replies.refuse.call_args.kwargs
    assert (fields["eviction"], fields.get("has_job_reserve")) == ("none", True)


@pytest.mark.parametrize(("excess", "steps"), [(0, []), (1, [1]), (100 * SIZE, [100])])
def test_the_data_above_a_lowered_limit_is_evicted_once(excess, steps):
    leader = Leader(keys=200, cache_bytes=200 * SIZE - excess, eviction="allkeys-lru")

    for _ in range(2):
        assert leader.quota.evict_excess(leader.propose) == bool(steps)

    assert list(map(len, leader.entries)) == steps


@pytest.mark.parametrize("obstacle", ["policy", "full disk", "transfer"])
def test_the_eviction_of_an_excess_is_not_retried_while_it_is_impossible(obstacle):
    leader = Leader(keys=9, eviction="none" if obstacle == "policy" else "allkeys-lru")
    leader.node.has_room = obstacle != "full disk"
    leader.node.raft.accepts_proposals = obstacle != "transfer"

    assert not leader.quota.evict_excess(pytest.fail)


def test_a_request_that_rewrites_too_much_may_be_split_by_its_client(monkeypatch):
    monkeypatch.setattr(admission, "REWRITTEN_BYTES_MAX", 1)
    leader = Leader(keys=1)

    assert leader.offer(c.Copy(b"0", b"a", move=False, replace=True), frame=b"") == "refused"

    (_, code, _), fields = leader.node.replies.refuse.call_args
    assert (code, fields) == ("too_large", {"in_operation": False})


def test_a_write_that_fits_easily_does_not_overtake_a_waiting_write_of_its_turn():
    leader = Leader(keys=0, eviction="allkeys-lru")
    leader.offer(put(b"a"))
    leader.quota.admit([Mock(frame=bytes(SIZE), request=Mock(command=put(b"b", 8 * SIZE)))])

    assert leader.offer(c.Delete(b"b"), frame=b"") == "waits"


@pytest.mark.parametrize("is_same_entry", [False, True])
def test_writes_share_an_entry_again_after_they_have_waited_for_an_earlier_write(is_same_entry):
    leader = Leader()
    first, later = swap(b"0", b"a"), [c.Delete(b"0"), c.Delete(b"1")]
    if is_same_entry:
        leader.offer(first, *later)
    else:
        leader.offer(first)
        leader.offer(*later)
    leader.apply()

    assert leader.offer(*later) == "admitted admitted"


def evict_one_key_per_turn(leader, monkeypatch):
    evict = leader.ledger.evict
    monkeypatch.setattr(leader.ledger, "evict", lambda _, kept: evict(SIZE, kept))


def test_above_a_lowered_limit_writes_use_what_was_evicted_for_them_only_once(monkeypatch):
    leader = Leader(keys=20, eviction="allkeys-lru")
    evict_one_key_per_turn(leader, monkeypatch)

    outcomes = [leader.offer(put(key, 2 * SIZE)) for key in (b"a", b"a", b"b", b"b")]

    assert outcomes == ["waits", "admitted", "waits", "admitted"]


def test_within_the_limit_earlier_evictions_do_not_let_a_write_exceed_it(monkeypatch):
    leader = Leader(eviction="allkeys-lru")
    evict_one_key_per_turn(leader, monkeypatch)

    assert leader.offer(put(b"a", 500), put(b"b", 500)) == "admitted admitted"
    assert leader.offer(put(b"c", 1_500)) == "waits"


def test_writes_stay_in_one_entry_while_evictions_advance(monkeypatch):
    leader, writes = Leader(eviction="allkeys-lru"), [put(b"a", 2 * SIZE), c.Delete(b"0")]
    evict_one_key_per_turn(leader, monkeypatch)

    assert [leader.offer(*writes) for _ in range(2)] == ["waits waits", "admitted admitted"]


def test_job_databases_without_a_share_are_limited_only_by_the_cache():
    leader = Leader(keys=0)

    assert leader.offer(put(JOBS + b"a", 8 * SIZE), put(JOBS + b"b")) == "admitted refused"


@pytest.mark.parametrize("unknown", ["earlier term", "flush"])
def test_no_key_is_evicted_while_the_excess_is_unknown(monkeypatch, unknown):
    leader = Leader(keys=9, eviction="allkeys-lru")
    if unknown == "flush":
        monkeypatch.setattr(StateMachine, "has_flushed_keys", True)
    else:
        leader.propose([c.Delete(b"0")])

    assert leader.quota.evict_excess(pytest.fail)


def test_a_job_reserve_is_not_saved_if_unused_or_before_earlier_terms_are_applied():
    leader = Leader(keys=12)
    leader.quota.save_job_reserves(pytest.fail)
    leader.offer(put(JOBS + b"a"), kind="worker")
    leader.node.raft.current_term += 1

    leader.quota.save_job_reserves(pytest.fail)


def test_the_reserve_of_locks_moves_with_the_limit_but_not_with_data_inside_it():
    leader = Leader(keys=7)
    assert leader.begin_entry().update_lock_reserve() == 2 * SIZE

    for key, size, room in ((b"a", SIZE + 400, 600), (b"b", 600, 0), (b"c", 500, SIZE)):
        at(leader.store, 1, put(key, size))
        assert leader.begin_entry().update_lock_reserve() == room

    leader.set_limit(16 * SIZE)
    assert leader.begin_entry().update_lock_reserve() == 18 * SIZE - leader.store.data_bytes


def test_an_expiry_does_not_free_memory_that_an_unapplied_entry_needs_again():
    leader = Leader()
    leader.begin_entry()
    leader.propose([c.Delete(b"0")])  # Like an expiry, it is not in the ledger.
    leader.offer(put(b"0"))
    assert leader.begin_entry().free == 0

    leader.apply()

    assert leader.begin_entry().free == 0


def test_the_largest_size_of_a_key_that_an_unapplied_entry_relies_on_stays_reserved():
    leader = Leader()
    leader.begin_entry()
    leader.propose([put(b"0", 500)])
    leader.propose([c.Delete(b"0")])

    for size in (SIZE, 500):
        assert leader.offer(put(b"0", size)) == "admitted"
        leader.apply()

    assert leader.begin_entry().free == 0


@pytest.mark.parametrize(("lock_bytes", "room"), [(500, 1_500), (SIZE, 1_500), (SIZE + 1, 1_499)])
def test_only_locks_beyond_their_own_reserve_take_memory_from_workers(lock_bytes, room):
    leader = Leader()
    at(leader.store, 1, c.OpenSession(1_000))
    lock = c.SetWithOptions(b"lock", b"", None, False, 1)
    at(leader.store, 1, replace(lock, value=bytes(lock_bytes - lock.growth(EMPTY))))

    writes = [put(JOBS + b"a", size) for size in (room + 1, room)]

    assert leader.offer(*writes, kind="other") == "refused admitted"
