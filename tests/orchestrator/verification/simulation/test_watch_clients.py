"""Simulated watchers receive the events of the log, and notice lost or repeated ones."""

from collections.abc import Callable
from typing import Any

import pytest

from orchestrator.verification.simulation.run import RunOptions, run_seed
from raftcache.store.apply.watch_events import EventFeed
from raftcache.store.model.results import Failure, Watch, WatchResult
from tests.support.effort import COVERS_THE_USUAL, scaled

from .helpers import run_and_check

WATCHED = RunOptions(profile="watch", changes={"events": 2_500})
SEEDS_MAX = 40


@pytest.mark.slow
def test_watchers_receive_the_events_of_the_log_under_faults() -> None:
    outcomes = [run_and_check(seed, WATCHED) for seed in range(1, 1 + scaled(3))]

    answered = sum(outcome.counts.get("watch ok", 0) for outcome in outcomes)
    assert answered > (10 * len(outcomes) if COVERS_THE_USUAL else 0)


def skips_a_revision(original: Callable[..., WatchResult]) -> Callable[..., WatchResult]:

    def events_for(feed: EventFeed, changes: Any, watch: Watch) -> WatchResult:
        result = original(feed, changes, watch)
        return WatchResult(result.events, result.next_rev + 1, result.prev, result.size_bytes)

    return events_for


def repeats_a_revision(original: Callable[..., Any]) -> Callable[..., Any]:

    def past_of(feed: EventFeed, watch: Watch, from_rev: int) -> Any:
        return original(feed, watch, max(feed.oldest, from_rev - 1))

    return past_of


def reports_compaction_too_early(original: Callable[..., Any]) -> Callable[..., Any]:

    def gone(feed: EventFeed, watch: Watch, from_rev: int) -> Any:
        if from_rev >= feed.store_rev:
            return original(feed, watch, from_rev)
        return Failure("compacted", "it is gone", oldest=feed.store_rev)

    return gone


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "bug"),
    [
        ("past_of", reports_compaction_too_early),
        ("events_for", skips_a_revision),
        ("past_of", repeats_a_revision),
    ],
)
def test_a_watch_that_loses_or_repeats_is_noticed(
    monkeypatch: pytest.MonkeyPatch, name: str, bug: Callable[[Any], Any]
) -> None:
    monkeypatch.setattr(EventFeed, name, bug(getattr(EventFeed, name)))

    assert not all(run_seed(seed, WATCHED).ok for seed in range(1, SEEDS_MAX))
