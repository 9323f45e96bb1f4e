"""The loads reach each invariant of ``raftcache.node.memory``, and its check notices a bug."""

from contextlib import nullcontext

import pytest

from orchestrator.verification.simulation import run
from orchestrator.verification.simulation.profiles import NEVER_BYTES
from tests.mutation.bug import Edit, Planted, bug

from .helpers import run_and_check

pytestmark = pytest.mark.slow

RESERVES = run.RunOptions(profile="reserves", changes={"events": 1_500})
SEEDS = 30
EVICTING = {"eviction": "allkeys-lru"}
CHANGES = {
    "has no writes": EVICTING,
    "is negative": EVICTING,
    "begins with credit": EVICTING,
    "an entry of another term": {"nodes": 2, "faults": ["isolate"], "away_us": [600_000, 800_000]},
    "before an earlier save": {"disk_us": [20_000, 40_000]},
}
"""The settings with which a bug is found sooner."""


def options_for(message, **changes):
    quick = {"nodes": 1, "faults": [], "eviction": "none", "snapshot_log_bytes": NEVER_BYTES}
    return run.RunOptions(profile="reserves", changes=quick | CHANGES.get(message, {}) | changes)


def edit(target, old, new):
    return Edit(f"raftcache.node.memory.{target}", old, new)


BUGS = {
    "has no writes": edit("ledger:Ledger.evict", "bool(evictions)", "False"),
    "an entry of another term": edit(
        "ledger:Ledger.forget_applied",
        "term != self._term or self.unapplied[0][0] <= applied",
        "self.unapplied[0][0] <= applied",
    ),
    "free bytes instead of": edit("ledger:Ledger.begin_entry", "sum(freed_early.values())", "0"),
    "two writes reuse": edit("ledger:Ledger.reuse", "self.reused.update(keys)", "None"),
    "inherited entries": edit(
        "ledger:Ledger.forget_applied",
        "self._last_inherited = self._last_write",
        "self._last_inherited, self._last_write = self._last_write, 0",
    ),
    "reserve of locks rises": edit(
        "ledger:Ledger.update_lock_reserve", "max(cache_bytes, used - reserve)", "unbound"
    ),
    "a write overtakes": edit(
        "quota:Quota._admit_each", "self._waiting or position >= sharing", "position >= sharing"
    ),
    "is negative": edit(
        "quota:Quota._make_room",
        "max(0, self._credit - decision.growth)",
        "self._credit - decision.growth",
    ),
    "begins with credit": edit("quota:Quota.admit", "ledger.free >= 0", "False"),
    "before an earlier save": edit(
        "quota:Quota.save_job_reserves",
        "is_pending or not self.ledger.is_complete",
        "not self.ledger.is_complete",
    ),
}
"""A mistake for each check, by a part of the check's message."""


@pytest.mark.parametrize("message", BUGS, ids=lambda message: message.replace(" ", "_"))
def test_each_check_notices_its_bug(message):
    options = options_for(message)
    with Planted(bug(message, "an invariant of the memory", BUGS[message])):
        outcomes = (run.run_seed(seed, options) for seed in range(1, SEEDS + 1))
        failed = next((one for one in outcomes if message in (one.failure or "")), None)

    assert failed is not None
    run_and_check(failed.seed, options_for(message, events=failed.events + 1))


def test_the_checks_do_not_change_a_run(monkeypatch):
    checked = run_and_check(1, RESERVES)
    monkeypatch.setattr(run, "checked_memory", nullcontext)

    assert run_and_check(1, RESERVES).trace_hash == checked.trace_hash
