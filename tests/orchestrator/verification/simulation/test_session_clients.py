"""Simulated clients with sessions: a repeated write takes effect once."""

from typing import Any

import pytest

from orchestrator.verification.simulation.run import RunOptions, run_seed
from raftcache.store.model.results import Failure, Result
from raftcache.store.state.expiry import DeadlineIndex
from raftcache.store.state.sessions import Sessions
from tests.mutation.bug import Edit, Planted, bug

from .helpers import run_and_check

SESSIONS = RunOptions(profile="sessions", changes={"events": 2_000})
SEEDS = range(1, 5)


@pytest.mark.slow
def test_retried_writes_are_applied_once() -> None:
    counts = [item for seed in SEEDS for item in run_and_check(seed, SESSIONS).counts.items()]

    assert sum(count for name, count in counts if name.endswith("numbered ok")) > 50
    assert sum(count for name, count in counts if name.endswith("numbered timeout/unknown")) > 5


@pytest.mark.slow
def test_session_table_that_forgets_replies_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    look_up = Sessions.look_up

    def forgetful(self: Sessions, session_id: int, *numbers: int) -> Any:
        answer: Result | None = look_up(self, session_id, *numbers)
        if answer is None or isinstance(answer, Failure):
            return answer
        before = self.get(session_id)
        assert before is not None
        self.end(session_id)
        before.replies.clear()
        before.reply_cache_bytes = before.share = 0
        self.load(before)
        return None

    monkeypatch.setattr(Sessions, "look_up", forgetful)

    assert not all(run_seed(seed, SESSIONS).ok for seed in SEEDS)


@pytest.mark.slow
def test_session_table_that_forgets_runs_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Sessions, "record_run", lambda *_: None)

    assert not all(run_seed(seed, SESSIONS).ok for seed in SEEDS)


def test_a_fence_without_effect_is_found() -> None:
    """A client that has lost its lock writes between the writes of the next holder."""
    edit = Edit(
        "raftcache.store.apply.transactions:execute_fenced",
        "if record is None or record.create_rev != command.create_rev:",
        "if False:",
    )
    with Planted(bug("ignores fences", "", edit)):
        assert not all(run_seed(seed, SESSIONS).ok for seed in range(1, 13))


@pytest.mark.slow
def test_key_that_outlives_its_ttl_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DeadlineIndex, "take_due", lambda *_: [])

    assert not run_seed(1, SESSIONS).ok


@pytest.mark.slow
def test_jobs_are_claimed_and_their_history_is_valid() -> None:
    outcome = run_and_check(2, RunOptions(profile="jobs", changes={"events": 2_000}))

    assert outcome.counts["claim_job numbered ok"] > 10
