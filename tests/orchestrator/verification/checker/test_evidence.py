"""A search that is stuck looks for a contradiction among the answers near that point."""

import random

import pytest

from orchestrator.verification.checker import search
from orchestrator.verification.checker.linearizability import Verdict, check
from orchestrator.verification.checker.moves import moves_of
from orchestrator.verification.checker.search import Evidence, Found
from tests.support.effort import scaled

from .brute_force import explained
from .builders import draw, op
from .simulated import FaultyStore, Load, Recording, record


@pytest.fixture
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    """Look for a contradiction at every node of the search, starting with two answers."""
    monkeypatch.setattr(search, "FIRST_ANSWERS", 2)
    monkeypatch.setattr(search, "_NO_PROGRESS_AFTER", 1)
    monkeypatch.setattr(search, "_CHECK_BUDGET_EVERY", 1)


@pytest.mark.usefixtures("eager")
def test_verdict_matches_brute_force() -> None:
    for seed in range(scaled(500)):
        history = draw(random.Random(seed))
        assert (check(history).verdict is Verdict.VALID) is explained(history), f"seed {seed}"


@pytest.mark.usefixtures("eager")
def test_correct_history_yields_no_contradiction() -> None:
    for seed in range(scaled(8)):
        history = record(Load(operations=100, keys=1, values=seed % 3), seed)
        for operation in history:
            evidence = Evidence(history, lambda _nodes: True)
            assert not evidence.contradicts(operation.return_ns or 0), f"seed {seed}"


@pytest.mark.slow
def test_late_contradiction_is_found_without_exhaustive_search() -> None:
    load = Load(operations=6_000, clients=32, keys=1, unknown=0.01)
    store = FaultyStore("stale read", 5_400)
    history = Recording(load, 1, store).run()

    checked = check(history)

    assert checked.verdict is Verdict.INVALID
    assert store.affected is not None
    assert checked.faults[0].stuck_ns >= store.affected.call_ns
    exhaustive = search.search(moves_of(history), lambda _nodes: True)
    assert checked.nodes < exhaustive.nodes // 2


@pytest.mark.usefixtures("eager")
def test_unsuccessful_evidence_searches_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    searches: list[int] = []

    def count(*_: object) -> Found:
        searches.append(1)
        return Found(None, 0, 0)

    monkeypatch.setattr(search, "search", count)
    history = [op("a", f"set v{i}", i, i) for i in range(200)]
    evidence = Evidence(history, lambda _nodes: True)

    assert not any(evidence.contradicts(moment) for moment in range(100))
    assert len(searches) < 50
