"""A large flush has the same effect as a deletion, no matter when its records are freed."""

from random import Random

import pytest

from raftcache.common.formats.job_keys import CLAIMS, DATA, JOBS, encode_state, job_key
from raftcache.store import machine
from raftcache.store.apply import flushes
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.model.records import Span, prefix_end
from raftcache.store.model.results import DeleteRangeResult, Watch
from raftcache.store.state import flushed_keys
from raftcache.store.state.containers import OrderedKeys
from tests.support.effort import scaled

from .snapshots import assert_same, at, keys, rest_of, restored, slices_of

HOUR_MS = 3_600_000
NAMES = [b"1", b"2", b"3", b"4", b"5~pinned", b"lock-held/6", b"queue/q/last~pinned"]
KEYS = [folder + name for folder in (b"a/", b"a/b/", b"c/") for name in NAMES]


def flush(prefix, keep="nothing"):
    return c.Flush(prefix, prefix_end(prefix), keep)


def started(*commands):
    store = StateMachine()
    at(store, 1, c.RaiseVersion(c.COMMAND_VERSION), c.OpenSession(HOUR_MS), *commands)
    return store


def sets(prefix, count):
    return [c.Set(b"%b%06d" % (prefix, number), b"v") for number in range(count)]


def free_all(store):
    while store.has_flushed_keys:
        at(store, store.time_ms)


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(flushes, "LISTED_MAX", 2)
    monkeypatch.setattr(machine, "FREED_MAX", 2)


def random_write(random):
    key = random.choice(KEYS)
    other = random.choice(KEYS)
    return random.choice(
        [
            c.Set(key, random.choice([b"1", b"a/lock/x"])),
            c.Set(key, b"2", if_mod_rev=0),
            c.SetExpiring(key, b"3", random.choice([20, 200])),
            c.SetWithOptions(key, b"4", None, False, 1),
            c.Batch(tuple(c.Set(name, b"5") for name in random.choices(KEYS, k=8))),
            c.Incr(key),
            c.Delete(key),
            c.Expire(key, random.choice([None, 50])),
            c.Copy(key, other, True, False),
            c.Mark(key),
            c.Evict(key, random.randrange(60)),
            c.Txn((), (c.Set(key, b"6"), c.Delete(other), c.Range(b"", None, 99)), ()),
            c.Txn((), (c.Set(key, b"7"), c.Delete(key)), ()),
            flush(random.choice([b"", b"a/", b"a/b/"]), random.choice(c.FlushKeeps.__args__)),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(12)))
def test_large_flushes_equal_deletions_also_with_snapshots_in_between(seed, monkeypatch):
    random = Random(seed)
    monkeypatch.setattr(machine, "FREED_MAX", 1)
    monkeypatch.setattr(flushed_keys, "FLUSHES_KEPT", 3)
    plain = started()
    large = started()
    copy = started()
    run = None
    for now_ms in range(2, 400):
        entry = [random_write(random) for _ in range(random.randrange(3))]
        monkeypatch.setattr(flushes, "LISTED_MAX", 100)
        expected = at(plain, now_ms, *entry)
        monkeypatch.setattr(flushes, "LISTED_MAX", 1)
        assert at(large, now_ms, *entry) == expected
        assert_equal_to_readers(large, plain)
        if run is None:
            at(copy, now_ms, *entry)
            assert_same(copy, large)
            run = large.begin_snapshot()
            slices = []
            missed = []
            continue
        missed.append((now_ms, entry))
        slices.append(run.next_slice(256))
        if random.random() < 0.15 or run.over:
            copy = restored(slices + rest_of(run))
            run = None
            for stamp_ms, commands in missed:
                at(copy, stamp_ms, *commands)
    assert large.keyspace.flushed.flushes
    free_all(large)
    assert large.data_bytes == plain.data_bytes
    assert large.keyspace.table.digest_sum == plain.keyspace.table.digest_sum


def assert_equal_to_readers(large, plain):
    assert (large.store_rev, large.key_count) == (plain.store_rev, plain.key_count)
    assert large.keyspace.watch_tokens.numbers == plain.keyspace.watch_tokens.numbers
    assert list(map(large.find, KEYS)) == list(map(plain.find, KEYS))
    assert list(large.keyspace.jobs.prefixes) == list(plain.keyspace.jobs.prefixes)
    for at_rev in (None, max(0, plain.store_rev - 3)):
        for count_only in (False, True):
            query = c.Range(b"a/", b"c/4", 99, count_only=count_only, at_rev=at_rev)
            page = large.read(query)
            assert page == plain.read(query) or (at_rev is not None and page.error == "compacted")


@pytest.mark.parametrize("count", [flushes.LISTED_MAX, flushes.LISTED_MAX + 1])
def test_the_history_lists_deletions_up_to_the_limit(count):
    store = started(*sets(b"a/", count))
    assert at(store, 2, flush(b"a/")) == [DeleteRangeResult(count)]
    assert (store.store_rev, store.key_count) == (count + 1, 0)
    is_large = count > flushes.LISTED_MAX
    assert store.has_flushed_keys == is_large
    assert len(store.feed.past(count + 1)) == (1 if is_large else count)
    at(store, 3)
    assert store.keyspace.flushed.count == (count - machine.FREED_MAX if is_large else 0)


@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("others", [0, 5])
@pytest.mark.parametrize(
    ("keep", "left"),
    [
        ("nothing", []),
        ("bound", [b"a/bound"]),
        ("recipes", [b"a/bound", b"a/lock-held/delay", b"a/x~pinned"]),
    ],
)
def test_a_flush_keeps_what_it_is_asked_to(keep, left, others):
    store = started(
        *sets(b"a/", others),
        c.SetWithOptions(b"a/bound", b"", None, False, 1),
        c.Set(b"a/lock-held/delay", b"a/lock/holder"),
        c.Set(b"a/lock-held/data", b"other"),
        c.Set(b"a/x~pinned", b""),
        c.SetExpiring(b"a/y~pinned", b"", HOUR_MS),
    )
    assert at(store, 2, flush(b"a/", keep)) == [DeleteRangeResult(others + 5 - len(left))]
    at(store, 3, c.Expire(b"a/x~pinned", HOUR_MS))
    assert keys(store) == keys(restored(slices_of(store))) == left
    at(store, 4, c.CloseSession(1))
    assert keys(store) == left[1:]


@pytest.mark.usefixtures("small_limits")
def test_flushed_jobs_can_not_be_claimed_and_too_many_are_refused(monkeypatch):
    queue = b"a/queue/q/"
    jobs = [
        c.Set(job_key(queue, folder, job), encode_state(0, 0))
        for job in (1, 2)
        for folder in (DATA, JOBS)
    ]
    store = started(*jobs, *sets(b"a/", 5))
    at(store, 2, c.ClaimJob(queue, b"token", 3, 1))
    monkeypatch.setattr(machine, "DELETED_MAX", 3)
    assert at(store, 3, flush(b"a/", "bound"))[0].error == "too_large"
    assert store.key_count == 10
    monkeypatch.setattr(machine, "DELETED_MAX", 4)
    assert at(store, 4, flush(b"a/", "bound")) == [DeleteRangeResult(9)]
    assert store.read(c.NextJob(queue)).wait_ms is None
    assert store.find(job_key(queue, CLAIMS, 1)) is None


@pytest.mark.usefixtures("small_limits")
def test_only_the_flushed_range_loses_its_history():
    store = started(*sets(b"a/", 5), *sets(b"b/", 5), flush(b"a/"))
    for state in (store, restored(slices_of(store))):
        assert len(state.read(c.Range(b"b/", None, 9, at_rev=7)).items) == 2
        assert state.read(c.Range(b"", None, 9, at_rev=10)).oldest == 11
        assert len(state.read(c.Range(b"", None, 9, at_rev=11)).items) == 5
        watch = Watch(b"a/000003", False, None, 0, False)
        assert state.feed.flush_failure(watch, 11).oldest == 12
        assert state.feed.flush_failure(watch, 12) is None
        assert state.feed.flush_failure(Watch(b"b", True, None, 0, False), 1) is None


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_cutting_a_range_keeps_the_order_of_keys_valid(seed):
    random = Random(seed)
    names = [b"%05d" % number for number in range(random.randrange(1, 6_000))]
    ordered = OrderedKeys(names)
    start = random.randrange(len(names))
    stop = random.choice([start + 1, random.randrange(start, len(names)) + 1, len(names)])
    taken = ordered.cut(Span(names[start], names[stop] if stop < len(names) else None))
    ordered._check()
    assert list(ordered) == names[:start] + names[stop:]
    assert list(taken) == names[start:stop]
    taken.remove_all(random.sample(names[start:stop], stop - start))
    assert not taken
