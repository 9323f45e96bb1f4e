"""Steps that follow each other: their order, their ends, their limits and their failures."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from orchestrator import progress
from orchestrator.admin.faults import FaultList, LinkFault, ProcessFault
from orchestrator.admin.links import cuts_around
from orchestrator.errors import BadConfiguration
from orchestrator.verification.chaos.injection import agenda, schedule
from orchestrator.verification.chaos.injection.agenda import Agenda, find_unfinished
from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.injection.schedule import drive
from orchestrator.verification.chaos.injection.step_commands import StepCommands
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.reporting.analysis import coverage_of
from orchestrator.verification.chaos.reporting.printer import timeline
from orchestrator.verification.chaos.scenario import foreseen, plan
from tests.support.reports import embedded
from tests.support.shell import Shell
from tests.support.views import ELECTED, ELECTING, KILLED, answering, node, view_of

NAMES = ["n1", "n2", "n3"]
LED_BY_N1 = view_of(*(answering(name, "n1", 4) for name in NAMES))


def scenario_of(*steps, settings=""):
    """Return a scenario whose first step is in line 1."""
    listed = ",\n  ".join(f"{{{step}}}" for step in steps)
    return parse_scenario(f"steps: [{listed}]\n{settings}".encode())


def record(action, *targets, **fields):
    usual = {"number": 1, "line": 1, "selector": "", "planned_ms": 0, "at_ms": 0, "leader": "n1"}
    return Fault(action=action, targets=list(targets), **usual | fields)


class World:
    """An injector in virtual time. ``run: 3000 1`` exits with 1 after 3 s."""

    paths = None
    undoing_in_time = nullcontext

    def __init__(self, monkeypatch):
        self.now_ms = 0
        self.faults, self.killed, self.ends_ms = [], [], {}
        self.view = LED_BY_N1
        clock = SimpleNamespace(sleep=self.sleep, monotonic=lambda: self.now_ms / 1_000)
        for module in (schedule, progress):
            monkeypatch.setattr(module, "time", clock)
        for module in (schedule, agenda):
            monkeypatch.setattr(module, "whole_ms_now", lambda: self.now_ms)
        monkeypatch.setattr(agenda, "load_existing", lambda _: None)
        monkeypatch.setattr(agenda, "observe_once", lambda *_: self.view)
        monkeypatch.setattr(agenda, "FaultFile", lambda _: SimpleNamespace(faults=FaultList()))

    def sleep(self, seconds):
        self.now_ms += round(seconds * 1_000)
        for fault in self.faults:
            if self.ends_ms.get(fault.number) == self.now_ms:
                self.undo(fault)

    def check(self):
        pass

    repair_damage = show_output = check

    def fire(self, due):
        step = due.step
        if step.action == "run":
            ms, code = map(int, step.selector.split())
            end_ms = self.now_ms + ms
            process = SimpleNamespace(poll=lambda: code if self.now_ms >= end_ms else None)
            self.latest = SimpleNamespace(process=process, kill=lambda: self.killed.append(ms))
        fault = self.skip(due, "there is none" if step.selector == "old-leader" else "")
        if step.for_ms:
            self.ends_ms[fault.number] = self.now_ms + step.for_ms
        return fault

    def skip(self, due, reason):
        step = due.step
        fields = {"line": step.line, "selector": step.selector, "at_ms": self.now_ms}
        self.faults.append(record(step.action, number=len(self.faults) + 1, **fields))
        self.faults[-1].skipped = reason
        return self.faults[-1]

    def undo(self, fault):
        if fault.undone_ms is None:
            fault.undone_ms = self.now_ms

    def run(self, *steps, settings="", go_on=lambda _: True):
        """Return the line and the time of each step that was executed."""
        scenario = scenario_of(*steps, settings=settings)
        planned = plan(scenario, 1)
        drive(self, Agenda(scenario, planned, self), began_ms=0, go_on=go_on, notify=print)
        self.failures = coverage_of(planned, self.faults, "the run").failures
        return [(fault.line, fault.at_ms) for fault in self.faults if not fault.skipped]


@pytest.fixture
def world(monkeypatch):
    return World(monkeypatch)


def test_each_step_follows_the_one_above_and_the_run_ends_after_the_last(world):
    log = world.run("run: 40000 0", "say: Look", "sleep: 2s", "kill: n2", "run: 500 0")

    assert log == [(1, 0), (2, 40_000), (3, 40_000), (4, 42_000), (5, 42_000)]
    assert (world.now_ms, world.failures) == (43_500, ())


def test_times_and_sequences_do_not_wait_for_each_other(world):
    log = world.run("run: 5000 0", "kill: n2", "at: 1s, run: 1000 0", "kill: n3", "at: 3s, say: Hi")

    assert log == [(1, 0), (3, 1_000), (4, 2_000), (5, 3_000), (2, 5_000)]


def test_for_holds_up_the_end_but_no_step(world):
    assert world.run("kill: n2, for: 5s", "say: Look") == [(1, 0), (2, 0)]
    assert 5_000 < world.now_ms <= 6_000


@pytest.mark.parametrize(("repeat", "count"), [("", 16), (", repeat: 20", 20)])
def test_every_goes_on_beside_a_sequence_and_only_repeat_prolongs_the_run(world, repeat, count):
    log = world.run("run: 49000 0", f"every: 3s, pause: n2, for: 4s{repeat}")

    assert log[1:] == [(2, 3_000 * number) for number in range(1, count + 1)]


@pytest.mark.parametrize("timing", ["every: 5s", "at: 5s, every: 2s"])
def test_a_repeated_step_runs_even_if_the_sequence_ends_before_its_time(world, timing):
    steps = "say: Look", f"{timing}, pause: n2"
    scenario = scenario_of(*steps)

    assert world.run(*steps) == [(1, 0), (2, 5_000)]
    assert [due.at_ms for due in foreseen(scenario, plan(scenario, 1))] == [0, 5_000]


def test_the_limit_of_executions_holds_without_a_duration():
    scenario_of("sleep: 999s", "every: 1s, pause: n2")

    with pytest.raises(BadConfiguration, match="they would run 1,001 times, this step 1,000 times"):
        scenario_of("sleep: 1000s", "every: 1s, pause: n2")


def test_a_stated_duration_is_kept(world):
    world.run("kill: n2", settings="duration: 9s")

    assert (world.now_ms, world.failures) == (9_000, ())


@pytest.mark.parametrize(
    ("step", "settings", "reason", "failed_ms"),
    [
        ("run: 1000 3", "", "its exit code was 3", 1_000),
        ("run: 1000 3", "duration: 1h", "its exit code was 3", 1_000),
        ("run: 60001 0", "", "it waited 60 s for the end of its command; a longer `dur", 60_000),
        ("run: 9000 0", "duration: 5s", "`duration` was over while it waited for the end", 5_000),
        ("kill: old-leader", "", "there is none", 0),
    ],
)
def test_a_failed_step_ends_its_sequence_and_its_faults(world, step, settings, reason, failed_ms):
    log = world.run("pause: n2, for: 1h", step, "kill: n3", settings=settings)

    (failure,) = world.failures
    assert failure.startswith(f"the step `{step.replace(':', '')}` in line 2: {reason}")
    assert 3 not in dict(log)
    assert world.faults[2].skipped == "the step in line 2 has failed"
    assert world.faults[0].undone_ms == failed_ms
    assert world.now_ms <= failed_ms + 1_000
    assert bool(world.killed) == step.startswith("run")


@pytest.mark.parametrize(("ms", "settings"), [(60_000, ""), (89_000, "duration: 90s")])
def test_a_command_may_use_its_whole_limit(world, ms, settings):
    assert world.run(f"run: {ms} 0", "kill: n2", settings=settings) == [(1, 0), (2, ms)]


def test_other_steps_and_faults_outlast_a_failed_sequence(world):
    log = world.run("at: 0s, pause: n2", "at: 1s, run: 0 1", "kill: n3", "at: 5s, say: Hi")

    assert log == [(1, 0), (2, 1_000), (4, 5_000)]
    assert world.faults[0].undone_ms is None


def test_a_node_that_does_not_start_fails_its_step(world):
    world.view = view_of(*LED_BY_N1.nodes[:2], node("n3", state="starting"))

    assert world.run("start: n3", "kill: n1") == [(1, 0)]
    assert world.failures == ("the step `start n3` in line 1: it waited 30 s for n3 to answer",)


def test_the_end_of_the_users_program_fails_no_step(world):
    assert world.run("sleep: 9s", "kill: n1", go_on=lambda ms: ms < 1_000) == [(1, 0)]
    assert not world.failures


def down(*names, state="killed"):
    return FaultList(processes=(ProcessFault(state, names),))


def isolated(name):
    return FaultList(links=(LinkFault(action="isolate", pairs=cuts_around([name], NAMES)),))


def with_n1(first):
    return replace(ELECTED, nodes=[first, *ELECTED.nodes[1:]])


LEADERLESS = view_of(*map(answering, NAMES), leader=None, term=None)
ALONE = view_of(answering("n1"), *(replace(KILLED, name=name) for name in NAMES[1:]), leader=None)


@pytest.mark.parametrize(
    ("fault", "view", "faults", "missing"),
    [
        (record("kill", "n1"), ELECTING, down("n1"), "a leader"),
        (record("kill", "n1"), ELECTED, down("n1"), ""),
        (record("kill", "n1", undone_ms=1), LEADERLESS, FaultList(), "a leader"),
        (record("kill", "n1", "n2"), ELECTING, down("n1", "n2"), ""),
        (record("pause", "n1"), LED_BY_N1, down("n1", state="paused"), "a leader"),
        (record("isolate", "n1"), LED_BY_N1, isolated("n1"), "a leader"),
        (record("isolate", "n2"), LED_BY_N1, isolated("n2"), ""),
        (record("link", "n1", "n2"), LEADERLESS, FaultList(), ""),
        (record("start", "n1"), ELECTED, FaultList(), "n1 to answer"),
        (record("start", "n1"), with_n1(answering("n1")), FaultList(), "n1 to catch up"),
        (record("start", "n1"), with_n1(answering("n1", "n2")), FaultList(), ""),
        (record("start", "n1"), ALONE, down("n2", "n3"), ""),
        (record("start"), with_n1(answering("n1")), FaultList(), "n1 to catch up"),
        (record("restart", *NAMES), LEADERLESS, FaultList(), "a leader"),
        (record("resume", "n1"), with_n1(answering("n1", "n1", 4)), FaultList(), "n1 to catch up"),
        (record("heal", *NAMES), with_n1(answering("n1")), FaultList(), "n1 to catch up"),
        (record("heal", *NAMES), ELECTED, FaultList(), ""),
    ],
)
def test_a_step_on_nodes_ends_like_its_command(fault, view, faults, missing):
    assert find_unfinished(fault, view, faults) == missing


def test_the_timeline_keeps_a_sequence_together():
    scenario = scenario_of("sleep: 3s", "kill: n1, for: 1s", "every: 2s, say: Hi")

    lines = timeline(scenario, foreseen(scenario, plan(scenario, 1)))

    assert [" ".join(line.split()) for line in lines if "Hi" not in line] == [
        "0.00 s sleep 3s",
        "then kill n1 undone after 1.00 s",
        "2.00 s say",
        "4.00 s say",
        "then the end: undo all faults, and wait for all nodes",
    ]


def test_a_command_that_was_given_up_has_no_exit_code():
    commands = StepCommands()
    commands.start("sleep 600", {})

    commands.latest.kill()
    commands.close()

    assert [one.measured for one in commands.expectations] == ["none, as it did not end"]


@pytest.mark.processes
def test_each_step_finds_the_effect_of_the_one_above(run):
    steps = ["run: raftcache set greeting hello", "kill: leader", "run: raftcache get greeting"]
    steps += [
        "sleep: 1ms",
        "start: down",
        "start: down",
        "isolate: leader",
        "say: Cut",
        "heal: all",
    ]

    results = run(scenario_of(*steps, settings="load: {rate: 20/s}"), lambda _: False)

    assert results.exit_code == 0, results.judgement.sentence
    write, kill, read, _, _, again, isolation, _, heal = results.faults
    assert write.done_ms <= kill.at_ms
    assert read.term > kill.term
    assert heal.term > isolation.term
    assert [fault for fault in results.faults if fault.skipped] == [again]


@pytest.mark.processes
def test_a_failed_step_fails_the_run_of_a_program(tmp_path):
    shell = Shell(tmp_path, "base_port: auto\n")
    steps = "{kill: old-leader}, {sleep: 1ms}, {at: 100ms, run: touch done}"
    (tmp_path / "mine.yaml").write_text(f"cluster: {{nodes: 1}}\nsteps: [{steps}]")
    program = "until [ -e done ]; do sleep 0.1; done"

    code, _, err = shell("run", "--chaos", "mine.yaml", "--", "sh", "-c", program)

    assert code == 1, err
    (report,) = tmp_path.glob("runs/*/report.html")
    verdict = embedded(report.read_text())["verdict"]
    assert verdict["state"] == "violated"
    assert "FAILED: the step `kill old-leader` in line 2" in verdict["sentence"]
