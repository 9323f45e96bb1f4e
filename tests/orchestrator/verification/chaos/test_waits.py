"""When steps are executed, and how `when: ready` postpones them, in virtual time."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from orchestrator import progress
from orchestrator.admin.faults import FaultList, LinkFault, ProcessFault
from orchestrator.admin.links import cuts_around
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.verification.chaos.injection import schedule, targets
from orchestrator.verification.chaos.injection.agenda import Agenda
from orchestrator.verification.chaos.injection.schedule import WAIT_MS_MAX, drive, find_missing
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.scenario import plan
from tests.support.views import ELECTING, THREE_READY

READY = replace(
    THREE_READY, nodes=[replace(node, term=THREE_READY.term) for node in THREE_READY.nodes]
)


def with_n3(**fields):
    first, second, third = READY.nodes
    return replace(READY, nodes=[first, second, replace(third, **fields)])


class World:
    """A clock, a cluster whose n3 starts until ``ready_ms``, and an injector that takes notes."""

    paths = None
    undoing_in_time = nullcontext

    def __init__(self, monkeypatch):
        self.now_ms = self.ready_ms = self.overdue_until_ms = self.repaired_ms = self.step_ms = 0
        self.election_ms = 0
        self.log, self.notes = [], []
        for name, fake in {
            "whole_ms_now": lambda: self.now_ms,
            "time": SimpleNamespace(sleep=self.sleep),
            "observe": self.observe,
            "load_existing": lambda _: SimpleNamespace(nodes=[]),
            "FaultFile": lambda _: SimpleNamespace(faults=FaultList()),
        }.items():
            monkeypatch.setattr(schedule, name, fake)
        clock = SimpleNamespace(monotonic=lambda: self.now_ms / 1_000)
        monkeypatch.setattr(progress, "time", clock)

    def sleep(self, seconds):
        self.now_ms += round(seconds * 1_000)

    def observe(self, *_):
        return READY if self.now_ms >= self.ready_ms else with_n3(state="starting")

    def check(self):
        pass

    def repair_damage(self):
        return ["n2"] * (self.now_ms < self.repaired_ms)

    def overdue(self, _):
        return [SimpleNamespace(action="kill", line=7)] * (self.now_ms < self.overdue_until_ms)

    def fire(self, due, wait=None):
        self.log.append((self.now_ms, due.step.selector, wait and (wait.ms, wait.reason)))
        self.now_ms += self.step_ms + self.election_ms
        return SimpleNamespace(waited_ms=wait.ms if wait else self.election_ms)

    def skip(self, due, reason, wait=None):
        self.log.append((self.now_ms, due.step.selector, reason))
        return SimpleNamespace(waited_ms=wait and wait.ms)

    def run(self, *steps, go_on=lambda _: True):
        scenario = parse_scenario(f"duration: 5s\nsteps: [{', '.join(steps)}]".encode())
        agenda = Agenda(scenario, plan(scenario, 1), None)
        drive(self, agenda, began_ms=0, go_on=go_on, notify=self.notes.append)
        return self.log


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


def test_a_wait_moves_the_later_steps_and_the_end(world):
    world.ready_ms = 4_000

    log = world.run(
        "{at: 500ms, kill: n3}",
        "{at: 1s, kill: n1, when: ready}",
        "{at: 3s, pause: n2}",
        "{at: 4s, stop: n3, when: ready}",
    )

    assert log == [
        (500, "n3", None),
        (4_000, "n1", (3_000, "n3 to catch up")),
        (6_000, "n2", None),
        (7_000, "n3", (0, "")),
    ]
    assert world.now_ms == 8_000


@pytest.mark.parametrize(
    ("elected_ms", "outcome"),
    [(61_000, (60_000, "a leader")), (61_001, "it waited 60 s for a leader")],
)
def test_a_step_waits_longer_for_an_election(world, monkeypatch, elected_ms, outcome):
    monkeypatch.setattr(
        schedule, "observe", lambda *_: ELECTING if world.now_ms < elected_ms else READY
    )

    assert world.run("{at: 1s, kill: n1, when: ready}") == [(61_000, "n1", outcome)]


@pytest.mark.parametrize(
    ("election_ms", "view", "recorded_ms"),
    [(3_000, READY, 0), (3_001, READY, 3_001), (3_001, ELECTING, 0)],
)
def test_a_selector_records_its_wait_for_a_slow_election(
    monkeypatch, election_ms, view, recorded_ms
):
    state = new_state(Spec(), 3, 7400)
    state.saw_leader(view.leader, view.term)
    monkeypatch.setattr(targets, "load_existing", lambda _: state)
    monkeypatch.setattr(targets, "observe_for_selectors", lambda *_, **__: view)
    monkeypatch.setattr(targets, "whole_ms_now", iter([0, election_ms]).__next__)
    monkeypatch.setattr(targets, "_choose", lambda *_, **__: None)
    fault = SimpleNamespace(waited_ms=0)

    targets.choose_nodes(None, fault, SimpleNamespace(action="kill", selector="leader"), None)

    assert fault.waited_ms == recorded_ms


def test_the_wait_of_a_selector_moves_later_steps_within_the_time_for_all_waits(world):
    world.election_ms = 30_000

    assert world.run("{every: 1s, kill: leader}") == [
        (1_000, "leader", None),
        (32_000, "leader", None),
        (63_000, "leader", None),
        (93_000, "leader", "the run ended before its turn"),
    ]


def test_a_step_waits_for_a_fault_that_was_planned_to_end_before_it(world):
    world.overdue_until_ms = 1_200

    assert world.run("{at: 1s, kill: n1, when: ready}") == [
        (1_200, "n1", (200, "the end of the kill step in line 7"))
    ]


@pytest.mark.parametrize(("ready_ms", "count"), [(2_500, 0), (20_000, 1)])
def test_a_long_wait_is_announced_once(world, ready_ms, count):
    world.ready_ms = ready_ms

    world.run("{at: 1s, kill: n1, when: ready}")

    assert world.notes == ["the next step waits for n3 to catch up"] * count


def test_each_wait_and_all_waits_together_are_bounded(world):
    world.ready_ms = float("inf")

    log = world.run("{every: 1s, kill: n1, when: ready}")

    assert log[0][0] == 1_000 + WAIT_MS_MAX
    assert [reason for _, _, reason in log] == [
        *["it waited 30 s for n3 to catch up"] * 2,
        *["it needed n3 to catch up, but the time for all waits of the run was used up"] * 2,
    ]


def test_a_wait_ends_with_the_run_and_skips_no_step(world):
    world.ready_ms = float("inf")

    log = world.run("{at: 1s, kill: n1, when: ready}", go_on=lambda _: world.now_ms < 2_000)

    assert (log, world.now_ms) == ([], 2_000)


def test_a_step_that_earlier_ones_delayed_until_the_end_is_recorded(world):
    world.step_ms = 4_000

    assert world.run("{at: 1s, add: 1}", "{at: 2s, kill: n2}") == [
        (1_000, "1", None),
        (5_000, "n2", "the run ended before its turn"),
    ]


@pytest.mark.parametrize(
    ("view", "fault", "missing"),
    [
        (READY, None, ""),
        (replace(READY, leader=None), None, "a leader"),
        (with_n3(state="behind"), None, "n3 to catch up"),
        (with_n3(state="crashed"), None, "n3 to catch up"),
        (with_n3(term=0), None, "n3 to catch up"),
        (with_n3(state="killed"), "killed", ""),
        (with_n3(state="paused"), "paused", ""),
    ],
)
def test_cluster_is_ready_when_all_nodes_without_a_fault_have_caught_up(view, fault, missing):
    faults = FaultList(processes=(ProcessFault(fault, ("n3",)),) if fault else ())

    assert find_missing(view, faults) == missing


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_node_that_has_just_been_cut_off_has_not_caught_up(is_leader):
    names = [node.name for node in READY.nodes]
    followers = [name for name in names if name != READY.leader]
    isolated = READY.leader if is_leader else followers[0]
    isolation = LinkFault(action="isolate", pairs=cuts_around([isolated], names))

    missing = find_missing(READY, FaultList(links=(isolation,)))

    assert missing == f"{' and '.join(followers) if is_leader else isolated} to catch up"


def test_a_step_waits_for_the_repair_of_a_damaged_node(monkeypatch):
    world = World(monkeypatch)
    world.repaired_ms = 3_000

    log = world.run("{at: 1s, damage: n1, when: ready}")

    assert log == [(3_000, "n1", (2_000, "the repair of n2"))]
