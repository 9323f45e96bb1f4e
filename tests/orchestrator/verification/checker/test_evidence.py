"""A search that is stuck asks a few answers around that place: often quick, and never wrong."""

import random

import pytest

from orchestrator.verification.checker import (
    search,
)
from orchestrator.verification.checker.linearizability import Verdict, check
from orchestrator.verification.checker.moves import moves_of
from orchestrator.verification.checker.search import Evidence, Found

from .brute_force import explained
from .builders import draw, op
from .simulated import FaultyStore, Load, Recording, record

pytestmark = pytest.mark.slow


@pytest.fixture
def eager(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let searches ask at every node, and look at few answers first."""
    monkeypatch.setattr(search, "FIRST_ANSWERS", 2)
    monkeypatch.setattr(search, "_NO_PROGRESS_AFTER", 1)
    monkeypatch.setattr(search, "_CHECK_BUDGET_EVERY", 1)


@pytest.mark.usefixtures("eager")
def test_verdict_matches_brute_force() -> None:
    verdicts = []
    for seed in range(500):
        history = draw(random.Random(seed))
        verdicts.append(check(history).verdict is Verdict.VALID)
        assert verdicts[-1] is explained(history), f"seed {seed}: {history}"

    assert set(verdicts) == {True, False}


@pytest.mark.usefixtures("eager")
def test_correct_history_yields_no_contradiction() -> None:
    for seed in range(8):
        history = record(Load(operations=100, keys=1, values=seed % 3), seed)
        for operation in history:
            look = Evidence(history, lambda _nodes: True)
            assert not look.contradicts(operation.return_ns or 0), f"seed {seed}"


def test_late_contradiction_is_found_without_exhaustive_search() -> None:
    """To rule out every other way for hundreds of unknown outcomes takes many times longer."""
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
    """They may cost a little, not more than the search itself."""
    looks: list[int] = []

    def look(*_: object) -> Found:
        looks.append(1)
        return Found(None, 0, 0)

    monkeypatch.setattr(search, "search", look)
    history = [op("a", f"set v{i}", i, i) for i in range(200)]
    tired = Evidence(history, lambda _nodes: True)

    assert not any(tired.contradicts(moment) for moment in range(100))
    assert len(looks) < 50
