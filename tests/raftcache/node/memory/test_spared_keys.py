"""Eviction spares the keys that may be locks and logins."""

from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

from raftcache.node.memory.explanation import SPARED_KEYS
from raftcache.store.collections.actions import Push
from raftcache.store.model import commands as c
from tests.raftcache.store.snapshots import at
from tests.support.memory_store import MemoryStore
from tests.support.simulated_nodes import alarms, ready

from .full_cache import CACHE_BYTES, POLICIES, keys, limit, put, weight
from .leader import EMPTY, JOBS, SIZE, Leader

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
VALUE = bytes(100)
PUSH = c.CollectionWrite(b"k", "list", Push([VALUE]), False)


def expiring(key, size=SIZE):
    """Return a write of a key that expires after a day, and takes exactly this much memory."""
    return c.SetExpiring(key, bytes(size - c.SetExpiring(key, b"", 1).growth(EMPTY)), DAY_MS)


def locks(count, prefix=b"lock"):
    return [c.SetExpiring(b"%b%05d" % (prefix, n), bytes(32), HOUR_MS) for n in range(count)]


def full(policy, *writes, cache_bytes=100 * SIZE):
    """Return a leader with these keys, and a pinned key that takes the rest of the cache."""
    leader = Leader(keys=0, eviction=policy, cache_bytes=cache_bytes)
    at(leader.store, 1, c.Set(b"rest~pinned", b""), *writes)
    at(leader.store, 1, c.Set(b"rest~pinned", bytes(cache_bytes - leader.store.data_bytes)))
    return leader


def write(leader, command, **fields):
    """Offer a write until it is decided, and apply all entries."""
    for _ in range(50):
        outcome = leader.offer(command, **fields)
        while leader.entries:
            leader.apply()
        if outcome != "waits":
            return outcome
    raise AssertionError("the write waits for ever")


def shrink(leader):
    """Let the leader evict what it may of the data above its limit."""
    while leader.quota.evict_excess(leader.propose):
        while leader.entries:
            leader.apply()


def group(*ops):
    return c.Group((), ops)


SET, EXPIRING = c.Set(b"k", VALUE), c.SetExpiring(b"k", VALUE, DAY_MS)
NEVER_EVICTABLE = [
    c.Set(b"k~pinned", VALUE),
    c.Set(JOBS + b"k", VALUE),
    c.SetExpiring(JOBS + b"k", VALUE, DAY_MS),
    c.SetWithOptions(b"k", bytes(2_000), DAY_MS, False, 1),
    c.Copy(b"expires", JOBS + b"k", False, False),
    group(EXPIRING, c.Set(b"k~pinned", VALUE)),
]
WITHOUT_TTL = [
    SET,
    PUSH,
    c.Incr(b"k"),
    c.SetKeepingTtl(b"k", VALUE),
    c.Append(b"k", VALUE, None, 10**6),
    c.Set(b"expires", bytes(2 * SIZE)),
    c.IdempotentCommand(1, 1, 0, 0, SET),
    c.Batch((c.Expire(b"k", DAY_MS), SET)),
    group(EXPIRING, c.SetDeadline(b"k", None)),
    group(SET, c.SetDeadline(b"other", DAY_MS)),
    group(EXPIRING, c.Delete(b"k"), PUSH),
    c.Txn((), (SET,), (EXPIRING,)),
    c.Txn((), (EXPIRING,), (SET,)),
]
WITH_TTL = [
    EXPIRING,
    c.SetExpiring(b"k~pinned", VALUE, DAY_MS),
    c.SetWithOptions(b"k", VALUE, DAY_MS, True, None),
    c.IncrExpiring(b"k", 1, DAY_MS),
    c.SetKeepingTtl(b"expires", bytes(2 * SIZE)),
    c.Append(b"expires", VALUE, None, 10**6),
    c.Copy(b"expires", b"k", False, False),
    c.Batch((SET, c.Expire(b"k", DAY_MS))),
    group(group(PUSH), c.SetDeadline(b"k", DAY_MS), PUSH),
    group(EXPIRING, c.Set(b"channel", VALUE), c.Delete(b"channel")),
    c.IdempotentCommand(1, 1, 0, 0, c.Txn((), (SET, c.Expire(b"k", DAY_MS)), ())),
]


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize("evictable", [10 * SIZE - 1, 10 * SIZE])
@pytest.mark.parametrize("command", [*NEVER_EVICTABLE, *WITHOUT_TTL, *WITH_TTL])
def test_below_a_tenth_only_a_write_of_evictable_keys_evicts(policy, evictable, command):
    leader = full(policy, expiring(b"expires"), expiring(b"login", evictable - SIZE))
    is_volatile = policy.startswith("volatile")
    is_unevictable = command in NEVER_EVICTABLE or (command in WITHOUT_TTL and is_volatile)
    is_refused = is_unevictable and evictable < 10 * SIZE

    assert write(leader, command) == ("refused" if is_refused else "admitted")
    assert all(map(leader.store.find, [b"expires", b"login"])) == is_refused


def test_nothing_is_reserved():
    leader = full("volatile-lru", expiring(b"login"), c.Set(b"old", VALUE))
    at(leader.store, 1, c.Delete(b"old"))

    assert write(leader, c.Set(b"new", VALUE + b"x")) == "refused"
    assert write(leader, c.Set(b"new", VALUE)) == "admitted"
    assert write(leader, c.Txn((), (c.Delete(b"new"), c.Set(b"old", VALUE)), ())) == "admitted"
    assert leader.store.find(b"login")


@pytest.mark.parametrize(
    ("kind", "outcome", "evicts"),
    [
        ("worker", "admitted", True),
        ("other", "admitted", False),
        ("delayed_job", "admitted", False),
        ("new_job", "refused", False),
        ("merged", "refused", False),
    ],
)
def test_of_the_writes_to_a_job_database_only_those_of_workers_evict(kind, outcome, evicts):
    leader = full("volatile-lru", expiring(b"login"), *locks(1))
    leader.node.raft.has_unapplied = False
    leader.quota.follow_limit()

    assert write(leader, c.Set(JOBS + b"k", VALUE), kind=kind) == outcome
    shrink(leader)

    assert (leader.store.find(b"login") is None) == evicts
    assert leader.store.find(b"lock00000")


def test_a_worker_uses_its_reserve_if_only_locks_are_left():
    leader = full("volatile-lru", *locks(30))
    leader.set_limit(50 * SIZE)
    leader.quota.save_job_reserves(leader.propose)

    assert write(leader, c.Set(JOBS + b"k", VALUE), kind="worker") == "admitted"


@pytest.mark.parametrize("last_step", ["reserve", "commit"])
@pytest.mark.parametrize("expires", [True, False])
def test_a_large_transaction_evicts_by_the_lifetime_that_it_gives_its_keys(last_step, expires):
    store = MemoryStore(cache_bytes=CACHE_BYTES, eviction="volatile-lru")
    store.set(b"login", bytes(5_000), ttl_ms=DAY_MS)
    store.set(b"rest", bytes(CACHE_BYTES - 6_000))
    chunks = [{"op": "set", "key": b"redis/0/k", "value": bytes(2_000)}]
    chunks += [{"op": "set_deadline", "key": b"redis/0/k", "ttl_ms": DAY_MS}] * expires
    store.ask("redis_transaction", step="begin", databases=[0])
    for chunk in chunks:
        assert store.ask("redis_transaction", step="execute", do=[chunk])["ok"]

    assert store.ask("redis_transaction", step=last_step)["ok"] == expires
    assert (b"login" in store.values) != expires


@pytest.mark.parametrize(
    ("fields", "mebibytes", "fits"),
    [
        ({"ttl_ms": DAY_MS}, 29, True),
        ({"ttl_ms": DAY_MS}, 31, False),
        ({}, 27, True),
        ({}, 29, False),
    ],
)
def test_nothing_is_evicted_for_a_large_transaction_that_a_later_step_would_refuse(
    fields, mebibytes, fits
):
    store, value = MemoryStore(cache_bytes=30 << 20, eviction="volatile-lru"), bytes(2**20 - 250)
    for number in range(30):
        store.set(b"page%d" % number, value, ttl_ms=DAY_MS)
    store.ask("redis_transaction", step="begin", databases=[0])
    for number in range(mebibytes):
        chunk = [{"op": "set", "key": b"redis/0/%d" % number, "value": value, **fields}]
        assert store.ask("redis_transaction", step="execute", do=chunk)["ok"]

    while (reply := store.ask("redis_transaction", step="reserve")).get("succeeded") is False:
        pass

    assert reply["ok"] == fits
    assert (len(store.values) == 30) != fits


@pytest.mark.parametrize("kind", ["new_job", "delayed_job", "other"])
@pytest.mark.parametrize(
    ("percent", "mebibytes", "fits"), [(50, 15, True), (50, 25, False), (100, 50, False)]
)
def test_nothing_is_evicted_for_a_large_transaction_that_a_job_database_would_refuse(
    kind, percent, mebibytes, fits
):
    store, value = MemoryStore(cache_bytes=30 << 20, eviction="volatile-lru"), bytes(2**20 - 250)
    jobs = {"never_evict": (JOBS.decode(),), "max_job_percent": percent}
    store.server.limits = replace(store.server.limits, **jobs)
    for number in range(30):
        store.set(b"page%d" % number, value, ttl_ms=DAY_MS)
    step = partial(store.ask, "redis_transaction", job_write=kind)
    step(step="begin", databases=[1])
    for number in range(mebibytes):
        chunk = [{"op": "set", "key": JOBS + b"%d" % number, "value": value}]
        assert step(step="execute", do=chunk)["ok"]

    while (reply := step(step="reserve")).get("succeeded") is False:
        pass

    assert reply["ok"] == fits
    assert (sum(key.startswith(b"page") for key in store.values) == 30) != fits


def test_a_refusal_is_explained_and_raises_the_alarm_until_there_is_room():
    cluster, leader, others = ready()
    put(cluster, leader, b"login", DAY_MS)
    assert cluster.ask(leader, "set", key=b"rest", value=bytes(CACHE_BYTES))["ok"]
    assert cluster.ask(leader, "set", key=b"page", value=bytes(2_000), ttl_ms=DAY_MS)["ok"]
    limit(cluster, "volatile-lru", weight(cluster, leader))

    message = put(cluster, leader, b"new")["message"]
    cluster.run_until(lambda: "over_quota" in alarms(cluster, others[0]))

    assert "give them a time to live" in message
    assert SPARED_KEYS in message
    assert put(cluster, leader, b"new", DAY_MS)["ok"]
    assert "over_quota" in alarms(cluster, leader)
    assert cluster.ask(leader, "set", key=b"rest", value=bytes(CACHE_BYTES - 1_000))["ok"]
    assert "over_quota" not in alarms(cluster, leader)


def test_a_group_that_fits_only_without_the_spared_keys_may_be_split():
    cluster, leader, _ = ready()
    assert cluster.ask(leader, "set", key=b"lock", value=b"mine", ttl_ms=HOUR_MS)["ok"]
    sets = [{"op": "set", "key": b"page", "value": bytes(20_000), "ttl_ms": DAY_MS}]
    assert cluster.ask(leader, "group", compare=[], do=sets)["ok"]
    limit(cluster, "volatile-lru", weight(cluster, leader) - 1)
    assert cluster.ask(leader, "delete", key=b"page")["ok"]

    refusal = cluster.ask(leader, "group", compare=[], do=sets)

    assert SPARED_KEYS in refusal["message"]
    assert refusal["eviction"] == "volatile-lru"


def test_native_locks_above_the_limit_evict_no_login_until_the_limit_is_lowered():
    cluster, leader, _ = ready()
    put(cluster, leader, b"login", DAY_MS)
    assert cluster.ask(leader, "set", key=b"rest", value=bytes(CACHE_BYTES))["ok"]
    size = weight(cluster, leader)
    limit(cluster, "volatile-lru", size)
    session = cluster.ask(leader, "session_open", ttl_ms=HOUR_MS)["session"]
    cluster.run_ms(1_000)

    assert put(cluster, leader, b"lock", session=session, bind=True)["ok"]
    cluster.kill(leader)
    leader = cluster.elect()
    cluster.run_ms(1_000)

    assert keys(cluster, leader) == [b"lock", b"login", b"rest"]
    limit(cluster, "volatile-lru", size - 1)
    cluster.run_until(lambda: b"login" not in keys(cluster, leader))


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(
    ("writes", "is_spared"),
    [
        ([c.SetExpiring(b"k", bytes(64), HOUR_MS)], True),
        ([c.SetExpiring(b"k", bytes(65), HOUR_MS)], False),
        ([c.SetExpiring(b"k", bytes(64), HOUR_MS + 1)], False),
        ([c.SetWithOptions(b"k", b"", HOUR_MS, True, None)], True),
        ([c.CollectionWrite(b"k", "list", Push([b""]), False), c.Expire(b"k", HOUR_MS)], False),
    ],
)
def test_only_short_strings_that_expire_within_an_hour_are_spared(policy, writes, is_spared):
    leader = full(policy, *writes)

    assert write(leader, c.SetExpiring(b"n", b"", 1)) == ("refused" if is_spared else "admitted")
    assert bool(leader.store.find(b"k")) == is_spared


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(("more", "outcome"), [(0, "admitted"), (10, "refused")])
def test_short_lived_keys_are_spared_only_below_a_tenth_of_the_cache(policy, more, outcome):
    size = sum(lock.growth(EMPTY) for lock in locks(40))
    leader = full(policy, *locks(40), cache_bytes=10 * size + more)

    assert write(leader, expiring(b"page")) == outcome


def test_nothing_is_evicted_for_a_write_that_would_need_the_locks_too():
    leader = full("volatile-lru", expiring(b"login"), *locks(10))

    assert write(leader, expiring(b"page", SIZE + 1)) == "refused"
    assert leader.store.find(b"login")
    assert write(leader, expiring(b"page")) == "admitted"


def test_a_candidate_is_spared_once_it_expires_within_an_hour():
    old = [c.SetExpiring(b"old%d" % number, b"", DAY_MS) for number in range(9)]
    leader = full("volatile-lru", *old)
    assert write(leader, c.SetExpiring(b"new0", b"", DAY_MS)) == "admitted"
    at(leader.store, 1, c.Expire(b"old1", HOUR_MS))

    assert write(leader, c.SetExpiring(b"new1", b"", DAY_MS)) == "admitted"

    assert leader.store.find(b"old1")
    assert not leader.store.find(b"old2")


def test_the_hour_counts_from_the_present_time_of_an_idle_cluster():
    cluster, leader, _ = ready()
    assert cluster.ask(leader, "set", key=b"lock", value=b"", ttl_ms=HOUR_MS + 2_000)["ok"]
    assert cluster.ask(leader, "set", key=b"rest", value=bytes(CACHE_BYTES))["ok"]
    limit(cluster, "volatile-lru", weight(cluster, leader))
    cluster.run_ms(3_000)

    assert cluster.ask(leader, "set", key=b"new", value=b"", ttl_ms=DAY_MS)["error"] == "over_quota"


@pytest.mark.slow
@pytest.mark.parametrize("policy", POLICIES)
def test_a_bulk_load_evicts_no_lock_of_more_keys_than_a_sample_has(policy):
    held, draw = locks(1_000), Random(1)  # They take 8% of the cache.
    leader = Leader(keys=0, eviction=policy, cache_bytes=3_100 * SIZE)
    at(leader.store, 1, *held)

    for _ in range(120):
        pages = [expiring(draw.randbytes(8)) for _ in range(50)]
        assert write(leader, c.Batch(tuple(pages)), frame=bytes(50 * SIZE)) == "admitted"

    assert leader.store.key_count < 4_000
    assert all(leader.store.find(lock.key) for lock in held)


@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lfu"])
def test_a_rare_large_key_is_found_among_many_locks_and_then_no_write_waits_for_ever(policy):
    held = [*locks(2_000), *locks(1_000, b"a lock with a longer name")]
    leader = full(policy, *held, expiring(b"page", 200 * SIZE), cache_bytes=10_000 * SIZE)

    assert write(leader, c.Set(JOBS + b"k", bytes(100 * SIZE)), kind="worker") == "admitted"
    assert not leader.store.find(b"page")
    assert write(leader, c.Set(b"more~pinned", bytes(99 * SIZE))) == "admitted"

    assert write(leader, expiring(b"page")) == "refused"
    assert all(leader.store.find(lock.key) for lock in held)


@pytest.mark.parametrize("policy", POLICIES)
def test_a_lowered_limit_evicts_everything_but_locks(policy):
    leader = full(policy, *locks(3), *[expiring(b"page%d" % number) for number in range(20)])
    leader.set_limit(50 * SIZE)

    shrink(leader)

    assert leader.store.key_count == 1 + 3
