"""The decision about a write, for each reason and on both sides of each limit."""

from types import SimpleNamespace
from typing import get_args

import pytest

from raftcache.common.formats.job_keys import DATA, JOBS, encode_state, job_key
from raftcache.common.formats.redis_databases import NOTIFICATION_FLAGS_KEY
from raftcache.node.memory import exemptions
from raftcache.node.memory.admission import (
    ENTRY_REWRITTEN_BYTES_MAX,
    Admit,
    Refuse,
    Wait,
    Write,
    decide,
    fits_easily,
)
from raftcache.node.memory.evictor import Evictor
from raftcache.node.memory.exemptions import (
    certain_deletes,
    grows_by_deadlines_only,
    may_free,
    needs_disk_space,
    only_delivers,
    retries_jobs,
    takes_lock,
)
from raftcache.node.memory.job_share import JobShare
from raftcache.node.memory.key_usage import KeyUsage
from raftcache.node.memory.ledger import Ledger, reserve_bytes
from raftcache.settings import LimitSettings
from raftcache.store.apply.context import REWRITTEN_BYTES_MAX
from raftcache.store.collections.actions import Deliver, Pop, Push
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from tests.raftcache.store.elements import Store

CACHE_BYTES = 80_000
FLOOR = CACHE_BYTES // 10
HALF_RESERVE = reserve_bytes(CACHE_BYTES) // 2
QUEUE = b"queue/mail/"

SET = c.Set(b"new", bytes(50))
LOCK = c.SetWithOptions(b"lock", b"", None, False, 1)
RETRY = c.Set(job_key(QUEUE, JOBS, 1), encode_state(0, 0))
DELIVERY = c.CollectionWrite(b"stream", "stream", Deliver(b"group", b"consumer", 1), False)
SWAP = c.Txn((), (c.Delete(b"old"), SET), ())
"""It is sure to free as much as it adds."""
GROUP_SWAP = c.Group((), SWAP.then)
"""Only a dry run shows what it frees."""


def full_ledger():
    store = Store()
    for key in (b"old", job_key(QUEUE, DATA, 1)):
        store(op="set", key=key, value=SET.value)
    limits = LimitSettings(cache_bytes=CACHE_BYTES, eviction="volatile-lru")
    node = SimpleNamespace(store=store.machine, limits=limits, server_id="n", now_ms=0)
    return Ledger(node, Evictor(node, KeyUsage(node)))


N = SET.growth(Store().machine)
"""The growth of every write in the table."""
BEHIND = Wait("earlier_writes")
FULL = Refuse("cache", N)
FITS = Admit("fits", N)
IN_JOBS = {"job_growth": N, "free": N}
ALMOST = ENTRY_REWRITTEN_BYTES_MAX - 1

TABLE = [
    (SET, {"free": N}, FITS),
    (SET, {"free": N - 1}, FULL),
    (SET, {"free": -1, "growth": 0}, Admit("fits", 0)),
    (SET, {"free": 1, "evictable": N - 1}, Admit("evicts", N, evict_bytes=N - 1)),
    (SET, {"evictable": N - 1}, FULL),
    (SET, {"free": -5, "evictable": FLOOR + 9 * N}, Admit("evicts", N, evict_bytes=N + 5)),
    (SET, {"free": -5, "evictable": FLOOR + N + 2}, Admit("evicts", N, evict_bytes=N + 2)),
    (SET, {"free": -5, "evictable": N}, Admit("evicts", N, evict_bytes=N)),
    (SET, {"added": N}, BEHIND),
    (SET, {"added": N - 1}, FULL),
    (SET, {"free": N, "reused": {SET.key}}, BEHIND),
    (SET, {"free": N, "reused": {b"other"}}, FITS),
    (SET, {"free": N, "_last_inherited": 99}, Wait("earlier_term")),
    (SET, {"chosen": {SET.key: N}}, Wait("evicted_key")),
    (SET, {"has_flushed_keys": True, "evictable": N}, Wait("flush")),
    (SET, {"has_flushed_keys": True, "free": N}, FITS),
    (SET, {"has_flushed_keys": True, "free": -1, "growth": 0}, Admit("fits", 0)),
    # Copies and appends
    (SET, {"free": N, "rewritten": REWRITTEN_BYTES_MAX}, FITS),
    (SET, {"rewritten": REWRITTEN_BYTES_MAX + 1}, Refuse("rewrites", REWRITTEN_BYTES_MAX + 1)),
    (SET, {"free": N, "rewritten": 1, "entry_rewritten": ALMOST}, FITS),
    (SET, {"free": N, "rewritten": 2, "entry_rewritten": ALMOST}, Wait("full_entry")),
    # Exemptions
    (c.Expire(b"old", 1), {}, Admit("deadlines", N)),
    (c.Expire(b"old", 1), {"more_growth": 1}, FULL),
    (RETRY, {}, Admit("retried_job", N)),
    (LOCK, {"lock_room": N}, Admit("lock", N)),
    (LOCK, {"lock_room": N - 1}, FULL),
    (LOCK, {"lock_room": N, "evictable": N}, Admit("evicts", N, evict_bytes=N)),
    (LOCK, {"lock_room": N, "more_growth": 1}, FULL),
    (LOCK, {"lock_room": N, "free": -5, "evictable": N}, Admit("evicts", N, evict_bytes=N)),
    (LOCK, {"lock_room": N, "evictable": N - 1}, Admit("lock", N)),
    (SET, {"lock_room": CACHE_BYTES}, FULL),
    (DELIVERY, {"lock_room": HALF_RESERVE + N}, Admit("delivery", N)),
    (DELIVERY, {"lock_room": HALF_RESERVE + N - 1, "kind": "merged"}, FULL),
    (SET, {"worker_room": N}, Admit("worker", N)),
    (SET, {"worker_room": N - 1}, FULL),
    # Memory that the write frees itself
    (SWAP, {"has_writes": True}, Admit("fits", 0, {b"old"})),
    (SWAP, {"has_writes": True, "free": -5}, Admit("fits", 0, {b"old"})),
    (SWAP, {"has_writes": True, "growth": N + 1}, BEHIND),
    (SWAP, {"kind": "merged"}, FULL),
    (GROUP_SWAP, {}, Admit("fits", 0, {b"old"})),
    (GROUP_SWAP, {"has_writes": True}, BEHIND),
    (c.Group((), (SET,)), {"has_writes": True}, FULL),
    (c.Group((), (SET, SET)), {"has_writes": True, "growth": 2 * N}, BEHIND),
    (c.Group((), (SET, c.Delete(b"unapplied"))), {"has_writes": True}, BEHIND),
    # The limit of the job databases
    (SET, IN_JOBS | {"job_room": N}, FITS),
    (SET, IN_JOBS | {"job_room": N, "free": 0}, FULL),
    (SET, IN_JOBS | {"job_room": N, "added_to_jobs": 1}, BEHIND),
    (SET, IN_JOBS | {"job_room": N - 1}, Refuse("job_share", N)),
    (SET, IN_JOBS | {"has_flushed_keys": True}, Wait("flush")),
    (LOCK, IN_JOBS, FITS),
    (SWAP, IN_JOBS, FITS),
    (SWAP, IN_JOBS | {"job_room": -5}, FITS),
    (SWAP, IN_JOBS | {"has_writes": True}, BEHIND),
    (SWAP, IN_JOBS | {"kind": "merged"}, Refuse("job_share", N)),
]


def state_of(write, ledger):
    return repr((write, ledger.entry, ledger.free, ledger.reused, ledger.evictor.chosen))


@pytest.mark.parametrize(("command", "facts", "decision"), TABLE)
def test_a_decision_follows_from_the_facts_and_changes_nothing(
    monkeypatch, command, facts, decision
):
    write, ledger, facts = Write(command, None, growth=N), full_ledger(), dict(facts)
    ledger.entry.rewritten = facts.pop("entry_rewritten", 0)
    owners = (write, ledger, ledger.entry, ledger.evictor, StateMachine)
    for name, value in facts.items():
        monkeypatch.setattr(next(owner for owner in owners if hasattr(owner, name)), name, value)
    before = state_of(write, ledger), ledger.node.store.digest()

    assert decide(write, ledger) == decision
    assert (state_of(write, ledger), ledger.node.store.digest()) == before


@pytest.mark.parametrize("kind", [Admit, Wait, Refuse])
def test_the_table_has_every_reason(kind):
    reasons = {decision.reason for *_, decision in TABLE if type(decision) is kind}
    assert reasons == set(get_args(kind.__annotations__["reason"]))


def test_writes_fit_easily_within_half_of_the_cache_and_the_share_of_jobs():
    ledger = full_ledger()
    ledger.free, share = CACHE_BYTES // 2 + N, ledger.job_share.free_bytes

    assert fits_easily(N, share, ledger)
    assert not fits_easily(N + 1, 0, ledger)
    assert not fits_easily(N, share + 1, ledger)


def test_unapplied_jobs_count_when_writes_seem_to_fit_easily():
    ledger = full_ledger()
    ledger.free, ledger.entry.added_to_jobs = CACHE_BYTES, 1

    assert not fits_easily(N, ledger.job_share.free_bytes, ledger)


def test_consumers_of_job_databases_leave_the_reserve_to_locks(monkeypatch):
    monkeypatch.setattr(JobShare, "growth", lambda *_: N)

    assert decide(Write(DELIVERY, "merged", growth=N, lock_room=CACHE_BYTES), full_ledger()) == FULL


@pytest.mark.parametrize(
    ("rule", "command", "result"),
    [
        (takes_lock, c.SetWithOptions(b"lock", bytes(1_024), None, False, 1), True),
        (takes_lock, c.SetWithOptions(b"lock", bytes(1_025), None, False, 1), False),
        (takes_lock, c.SetWithOptions(b"lock", b"", None, False, None), False),
        (takes_lock, c.Set(NOTIFICATION_FLAGS_KEY, bytes(1_024)), True),
        (takes_lock, c.Set(NOTIFICATION_FLAGS_KEY, bytes(1_025)), False),
        (takes_lock, c.CollectionMove(b"jobs", "list", Pop(1, False), False, b"taken", True), True),
        (takes_lock, c.Set(b"old", SET.value), False),
        (takes_lock, c.Group((), (LOCK, c.Set(b"old", SET.value))), True),
        (takes_lock, c.Group((), (LOCK, c.Set(b"old", SET.value + b"x"))), False),
        (retries_jobs, c.Set(job_key(QUEUE, JOBS, 2), RETRY.value), False),
        (retries_jobs, c.Set(job_key(QUEUE, DATA, 1), RETRY.value), False),
        (retries_jobs, c.SetWithOptions(RETRY.key, RETRY.value, None, False, None), False),
        (retries_jobs, c.Set(RETRY.key, b"no state"), False),
        (retries_jobs, c.Group((), (RETRY, SET)), False),
        (may_free, c.Delete(b"new"), True),
        (may_free, c.Set(b"old", b""), True),
        (may_free, c.Group((), (SET, c.Set(b"old", b""))), True),
        (may_free, SET, False),
        (grows_by_deadlines_only, c.Set(b"old", SET.value), True),
        (grows_by_deadlines_only, c.Set(b"old", SET.value + b"x"), False),
        (needs_disk_space, c.Expire(b"old", 1), False),
        (needs_disk_space, LOCK, False),
        (needs_disk_space, c.Set(b"old", b""), True),
        (needs_disk_space, SWAP, True),
        (needs_disk_space, c.Txn((), (c.Delete(b"old"), c.Set(b"new", bytes(49))), ()), False),
        (needs_disk_space, c.Txn((), (), (SET,)), False),
    ],
)
def test_a_memory_exemption_covers_only_its_own_commands(rule, command, result):
    assert rule(command, full_ledger().node.store) == result


def test_a_delete_is_not_certain_beside_another_branch_or_a_write_of_its_key():
    assert not certain_deletes(c.Txn((), SWAP.then, (SET,)))
    assert not certain_deletes(c.Txn((), (c.Delete(SET.key), SET), ()))


def test_no_other_write_passes_as_a_delivery():
    assert not only_delivers(c.Group((), (DELIVERY, SET)))
    assert not only_delivers(c.CollectionWrite(b"jobs", "list", Push([b"job"]), False))


@pytest.mark.parametrize("value", [b"holder", b"data"])
def test_a_fenced_write_belongs_to_a_lock_only_if_it_names_the_holder(value):
    command = c.Fenced(key=b"holder", create_rev=1, op=c.Set(b"new", value))

    assert takes_lock(command, full_ledger().node.store) == (value == b"holder")


@pytest.mark.parametrize("excess", [0, 1])
def test_a_full_disk_accepts_a_shrinking_write_up_to_the_limit_of_rewrites(monkeypatch, excess):
    monkeypatch.setattr(exemptions, "REWRITTEN_BYTES_MAX", len(SET.value) - excess)
    rename = c.Copy(b"old", b"o", move=True, replace=True)

    assert needs_disk_space(rename, full_ledger().node.store) == bool(excess)
