"""How steps inject and undo faults, on a fake cluster."""

import random
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from orchestrator.admin.selectors import Candidates
from orchestrator.errors import TryAgain
from orchestrator.verification.chaos.injection import faults as module
from orchestrator.verification.chaos.injection.faults import Fault, FaultInjector, drive
from orchestrator.verification.chaos.scenario import ScheduledStep, Step

NAMES = ["n1", "n2", "n3"]


class World:
    def __init__(self) -> None:
        self.state = dict.fromkeys(NAMES, "ready")
        self.log: list[str] = []
        self.fail: dict[str, BaseException] = {}
        self.paths = None
        self.changed_ms = 0.0

    def node(self, name: str) -> SimpleNamespace:
        state = self.state[name]
        return SimpleNamespace(state=state, has_process=state in {"ready", "paused"})

    def observe(self, *_: object) -> SimpleNamespace:
        up = [name for name in NAMES if self.node(name).has_process]
        paused = [name for name in NAMES if self.state[name] == "paused"]
        found = Candidates(NAMES, up, paused, "n1" if "n1" in up else None, None)
        return SimpleNamespace(
            leader=found.leader, term=1, candidates=lambda _state: found, node=self.node
        )

    def action(self, word: str, before: set[str], after: str) -> Callable[..., SimpleNamespace]:
        """Return a command that changes the state of nodes."""

        def do(_paths: object, names: list[str], **_: object) -> SimpleNamespace:
            if word in self.fail:
                raise self.fail[word]
            changed = [name for name in names if self.state[name] in before]
            self.state.update(dict.fromkeys(changed, after))
            if changed:
                self.changed_ms = time.monotonic() * 1_000
                self.log.append(f"{word} {','.join(changed)}")
            return SimpleNamespace(at_ms=time.monotonic() * 1_000)

        return do


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    made = World()
    actions = SimpleNamespace(
        kill=made.action("kill", {"ready", "paused"}, "down"),
        stop=made.action("stop", {"ready", "paused"}, "down"),
        pause=made.action("pause", {"ready"}, "paused"),
        resume=made.action("resume", {"paused"}, "ready"),
        start=made.action("start", {"down"}, "ready"),
    )
    monkeypatch.setattr(module, "process_control", actions)
    monkeypatch.setattr(module, "observe", made.observe)
    monkeypatch.setattr(module, "endpoints", lambda _state: {})
    monkeypatch.setattr(module, "LEADER_SECONDS_MAX", 0.0)
    return made


def faults_of(world: Any) -> FaultInjector:
    return FaultInjector(world, random.Random(1))


def step(action: str, selector: str, for_ms: int | None = None) -> ScheduledStep:
    return ScheduledStep(0, Step(line=1, action=action, selector=selector, at_ms=0, for_ms=for_ms))


def test_fault_records_the_nodes_selected_at_injection(world: World) -> None:
    fault = faults_of(world).fire(step("kill", "leader"))

    assert fault == Fault(
        number=1, line=1, action="kill", selector="leader", planned_ms=0, at_ms=fault.at_ms,
        targets=["n1"], leader="n1", term=1,
    )  # fmt: skip


def test_timed_fault_is_undone_when_due(world: World) -> None:
    faults = faults_of(world)
    faults.fire(step("pause", "n2", for_ms=3_600_000))
    faults.fire(step("kill", "n3", for_ms=0))

    faults.undo_due()

    assert world.log == ["pause n2", "kill n3", "start n3"]
    assert faults.faults[0].undone_ms is None


def test_a_fault_lasts_as_long_as_asked_however_long_its_injection_took(world: World) -> None:
    faults = faults_of(world)
    kill = module.process_control.kill

    def slow_kill(*args: Any, **options: Any) -> SimpleNamespace:
        time.sleep(0.02)
        return kill(*args, **options)

    module.process_control.kill = slow_kill
    fault = faults.fire(step("kill", "n3", for_ms=10_000))

    assert faults.next_due_ms() == fault.at_ms + 10_000


def test_a_step_that_earlier_ones_delayed_until_the_end_is_recorded(world: World) -> None:
    reported: list[str] = []
    faults = FaultInjector(world, random.Random(1), lambda fault: reported.append(fault.skipped))
    turns = iter([True, False])

    drive(
        faults,
        [step("kill", "n1"), step("pause", "n2"), ScheduledStep(10_000, step("stop", "n3").step)],
        began_ms=time.monotonic() * 1_000,
        end_ms=60_000.0,
        go_on=lambda _: next(turns),
    )

    assert world.log == ["kill n1"]
    assert reported == ["", "the run ended before its turn"]


@pytest.mark.parametrize(("word", "undo"), [("kill", "start"), ("pause", "resume")])
def test_the_end_of_a_fault_is_no_later_than_its_effects(
    world: World, word: str, undo: str
) -> None:
    faults = faults_of(world)
    undone = faults.fire(step(word, "n2"))
    faults.undo_all()
    assert undone.undone_ms <= world.changed_ms

    ended = faults.fire(step(word, "n2"))
    faults.fire(step(undo, "n2"))
    assert ended.undone_ms <= world.changed_ms


@pytest.mark.parametrize("word", ["kill", "stop", "pause", "restart"])
def test_undo_is_registered_before_the_fault_is_injected(world: World, word: str) -> None:
    """Ctrl-C may come at any point of the injection."""
    faults = faults_of(world)
    world.fail = {"kill": KeyboardInterrupt(), "stop": TryAgain("x"), "pause": TryAgain("x")}
    with pytest.raises((KeyboardInterrupt, TryAgain)):
        faults.fire(step(word, "n2"))
    world.state["n2"] = "paused" if word == "pause" else "down"

    faults.undo_all()

    assert world.state["n2"] == "ready"


def test_faults_are_undone_in_reverse_order_despite_a_failing_undo(world: World) -> None:
    faults = faults_of(world)
    faults.fire(step("kill", "n1"))
    faults.fire(step("pause", "n2"))
    world.fail = {"start": TryAgain("supervisord does not answer")}

    with pytest.raises(TryAgain):
        faults.undo_all()

    assert world.log == ["kill n1", "pause n2", "resume n2"]


def test_node_under_two_faults_is_restored_by_the_later_one(world: World) -> None:
    faults = faults_of(world)
    faults.fire(step("pause", "n2", for_ms=0))
    faults.fire(step("kill", "n2"))

    faults.undo_due()

    assert world.state["n2"] == "down"
    faults.undo_all()
    assert world.state["n2"] == "ready"


def test_a_start_settles_the_faults_that_it_ends(world: World) -> None:
    """Otherwise an old undo would start a node that a later fault has killed."""
    faults = faults_of(world)
    first = faults.fire(step("kill", "n2", for_ms=0))
    faults.fire(step("start", "down"))
    faults.fire(step("kill", "n2"))

    faults.undo_due()

    assert first.undone_ms is not None
    assert world.state["n2"] == "down"


@pytest.mark.parametrize(
    ("action", "selector", "why"),
    [
        ("kill", "leader", "there is no leader now"),
        ("pause", "n1", "n1 is down"),
        ("start", "n2", "n2 is ready"),
        ("resume", "paused", "no node is paused now"),
        ("kill", "random(3)", "random(3) selects 3 nodes, but only 2 match"),
    ],
)
def test_a_step_that_fits_no_node_does_nothing_and_says_why(
    world: World, action: str, selector: str, why: str
) -> None:
    world.state["n1"] = "down"
    faults = faults_of(world)

    fault = faults.fire(step(action, selector))

    assert (fault.targets, fault.skipped, world.log) == ([], why, [])
    assert faults.next_due_ms() == float("inf")
