"""A failing run is made as small as it gets, and still fails in the same way."""

import msgspec
import pytest

from orchestrator.verification.simulation import shrink as shrinking
from orchestrator.verification.simulation.run import Outcome, RunOptions, run_seed
from orchestrator.verification.simulation.shrink import shrink, signature
from tests.mutation.bug import Planted
from tests.mutation.catalogue import bug_named

NEEDED = (4, "kill")


def fake_run(seed: int, options: RunOptions) -> Outcome:
    """Fake a run that needs one fault, one point and two clients to fail."""
    world = options.world(seed)
    all_of_them = [(number, "kill" if number % 2 == 0 else "pause") for number in range(9)]
    strikes = [one for one in all_of_them if world.strikes is None or one[0] in world.strikes]
    needs = NEEDED in strikes and "reply.after_send" in world.points and world.clients >= 2
    return Outcome(
        seed=seed,
        profile=world,
        failure=f"entry {seed} is gone" if needs else None,
        trace_hash="",
        trace=(),
        detail="",
        events=1_000,
        operations=0,
        virtual_ms=0,
        strikes=tuple(strikes),
        faults={},
        points={},
        counts={},
    )


def test_shrink_removes_options_that_the_failure_does_not_need(monkeypatch) -> None:
    monkeypatch.setattr(shrinking, "run_seed", fake_run)
    points = ["reply.after_send", "leader_tick.after_receive", "shutdown.in_progress"]
    options = RunOptions(
        profile="frequent_faults", changes={"points": points, "clients": 8, "nodes": 5}
    )

    found = shrink(fake_run(7, options), options)

    assert found.outcome.strikes == (NEEDED,)
    assert found.outcome.profile.points == ("reply.after_send",)
    assert (found.outcome.profile.clients, found.outcome.profile.nodes) == (2, 1)
    assert (found.outcome.profile.loss, len(set(found.outcome.profile.mix))) == (0, 1)


def test_shrink_stops_on_request_or_at_its_run_limit(monkeypatch) -> None:
    monkeypatch.setattr(shrinking, "run_seed", fake_run)
    monkeypatch.setattr(shrinking, "RUNS_MAX", 5)
    options = RunOptions(changes={"points": ["reply.after_send"]})

    unchanged = shrink(fake_run(7, options), options, go_on=lambda: False)
    bounded = shrink(fake_run(7, options), options)

    assert (unchanged.options, unchanged.runs) == (options, 0)
    assert bounded.runs == 5


def test_shrink_rejects_a_different_failure(monkeypatch) -> None:
    options = RunOptions()
    failed = msgspec.structs.replace(fake_run(7, options), failure="entry 7 is gone")

    def otherwise(seed: int, options: RunOptions) -> Outcome:
        return msgspec.structs.replace(fake_run(seed, options), failure="two leaders in term 3")

    monkeypatch.setattr(shrinking, "run_seed", otherwise)

    found = shrink(failed, options)

    assert found.options == options


def test_failure_signature_ignores_numbers() -> None:
    assert signature("entry 4@2 is gone: n1") == signature("entry 17@9 is gone: n3")
    assert signature("entry 4 is gone") != signature("terms never fall")
    assert signature("n1: entry 4 is gone") != signature("n1: terms never fall")
    assert signature(None) == ""


@pytest.mark.slow
def test_a_planted_bug_is_found_shrunk_and_repeated(monkeypatch) -> None:
    monkeypatch.setattr(shrinking, "RUNS_MAX", 60)
    with Planted(bug_named("lets promises leave before the disk has them")):
        failed = next(one for seed in range(1, 20) if not (one := run_seed(seed)).ok)
        found = shrink(failed, RunOptions())
        again = run_seed(failed.seed, found.options)

    assert found.outcome.events < failed.profile.events
    assert signature(found.outcome.failure) == signature(failed.failure)
    assert again == found.outcome
