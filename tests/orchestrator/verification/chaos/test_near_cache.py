"""The check of near caches: its rules at their limits, and a run with a bug."""

import pytest

from orchestrator.verification.chaos.load import near_load
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.checker.near_cache import Change, NearCacheCall, check_near_caches
from raftcache.client.near.memory import Memory

CHANGES = [
    Change(1, "a", "a1"),
    Change(2, "b", "b2"),
    Change(3, "a", "a3"),
    Change(4, "b", None),
    Change(5, "b", "b5"),
]
"""Each happens at the second of its revision."""
SETS = [
    NearCacheCall("set", one.key, one.value, one.rev, one.rev, one.rev)
    for one in CHANGES
    if one.value
]


def get(key, value, at):
    return NearCacheCall("get", key, value, at, at)


@pytest.mark.parametrize(
    ("calls", "why"),
    [
        ([get("a", "a1", 5)], None),
        ([get("a", "a1", 5.001)], "out of date for more than 2 s"),
        ([get("a", None, 3)], None),
        ([get("a", None, 3.001)], "out of date for more than 2 s"),
        ([get("b", None, 7)], None),
        ([get("b", None, 7.001)], "out of date for more than 2 s"),
        ([get("a", "b2", 3)], "no write has stored that"),
        ([get("a", "a1", 3), get("b", None, 3), get("a", "a3", 3), get("b", "b2", 3)], None),
        ([get("a", "a3", 3), get("a", "a1", 3)], "a later state"),
        ([get("b", "b5", 5), get("a", "a1", 5)], "a later state"),
        ([get("b", "b2", 4), get("b", None, 4), get("a", "a1", 4)], "a later state"),
        ([SETS[2], get("a", "a3", 3)], None),
        ([SETS[2], get("a", "a1", 3)], "older than its own write"),
        ([NearCacheCall("delete", "b", None, 4, 4), get("b", None, 4)], None),
        ([NearCacheCall("delete", "b", None, 4, 4), get("b", "b2", 4)], "older than its own write"),
    ],
)
def test_checker_finds_each_broken_guarantee(calls, why):
    found = check_near_caches(CHANGES, {"writer": SETS, "reader": calls}, 2)

    assert [one.endswith(why) for one in found] == ([] if why is None else [True])


@pytest.mark.processes
def test_run_finds_near_caches_that_ignore_changes(run, monkeypatch):
    changes, start = [], near_load.NearLoad.start

    def start_and_share_changes(self):
        self.changes = changes
        start(self)

    monkeypatch.setattr(near_load.NearLoad, "start", start_and_share_changes)
    monkeypatch.setattr(Memory, "_apply", lambda _self, _event: None)
    monkeypatch.setattr(Memory, "drop", lambda _self, _key: None)
    scenario = b"duration: 3m\ncluster: {nodes: 1}\nload: {clients: 1, near_cache: 5s}\nsteps: []"

    results = run(parse_scenario(scenario), lambda _: len(changes) > 40)

    assert results.exit_code == 1
    assert "VIOLATED: near cache: get near/" in results.judgement.sentence
