"""Decides which step is next, and follows the steps of sequences to their ends.

A sequence is a step, and the steps without a time below it. Each of these starts when the one above
has ended. Sequences and steps with times do not wait for each other, so ends are polled.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import chain, islice

from raftcache.common.text.names import join_names
from raftcache.monitoring.health.links import reachable_peers

from ....admin.cluster import UP
from ....admin.faults import FaultList
from ....admin.observe.election_wait import LeaderWait
from ....admin.observe.view import ClusterView
from ....hosting.access import observe_once
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.state import load_existing
from ..scenario import FAULTS, REPAIRS, Scenario, ScheduledStep, Step, is_on_load
from . import step_commands
from .faults import FaultInjector
from .record import Fault, whole_ms_now

WAIT_MS_MAX = 30_000
"""How long a step waits for the cluster, unless there is an election."""
ANNOUNCE_MS = 2_000
"""A longer wait is announced, because the run seems to stand still."""
_STARTING = ("start", "restart")


@dataclass(slots=True)
class _Running:
    """A step of a sequence that has not ended."""

    step: Step
    fault: Fault
    wait: LeaderWait
    command: step_commands.Command | None
    missing: str = "its end"
    is_announced: bool = False


class Agenda:
    """The steps of one run. ``patience`` is the factor for the limits of waits for the cluster."""

    def __init__(
        self,
        scenario: Scenario,
        planned: Iterable[ScheduledStep],
        commands: step_commands.StepCommands,
        patience: float = 1.0,
    ) -> None:
        self.scenario = scenario
        self.planned = list(planned)
        """The steps that were taken, in the order of the injector's records, and then the rest."""
        self._commands = commands
        self._patience = patience
        self._taken = 0
        self._running: dict[int, _Running] = {}
        """By the number of their sequence."""
        self._has_failed = False

    @property
    def waiting(self) -> list[ScheduledStep]:
        """The steps that were not taken yet."""
        return self.planned[self._taken :]

    @property
    def is_busy(self) -> bool:
        """Whether a step of a sequence has not ended."""
        return bool(self._running)

    def find_free(self) -> ScheduledStep | None:
        """Return the first waiting step that no other step holds up."""
        waiting = islice(self.planned, self._taken, None)
        return next((due for due in waiting if due.step.sequence not in self._running), None)

    def take(self, due: ScheduledStep) -> None:
        """Note that a step is executed or skipped now."""
        at = self.planned.index(due, self._taken)
        # One assignment, because the thread that undoes faults reads the list.
        self.planned[self._taken : at + 1] = [due, *self.planned[self._taken : at]]
        self._taken += 1

    def follow(self, faults: FaultInjector, step: Step, fault: Fault) -> None:
        """Hold up the sequence of a step that was just executed or skipped, if it has one."""
        if not step.sequence:
            return
        # Like their commands, `start` and `resume` succeed if they find nothing to do.
        if fault.skipped and not (fault.is_redundant and step.action in REPAIRS):
            self._fail(faults, step, fault, fault.skipped)
            return
        wait = LeaderWait(WAIT_MS_MAX * self._patience / 1_000)
        command = self._commands.latest if step.action == "run" else None
        self._running[step.sequence] = _Running(step, fault, wait, command)

    def poll(self, faults: FaultInjector, notify: Callable[[str], None]) -> None:
        """Let the sequences go on whose steps have ended, and end those whose steps have failed."""
        for running in list(self._running.values()):
            waited_ms = whole_ms_now() - running.fault.at_ms
            failure = self._look(faults, running, waited_ms)
            if failure or not running.missing:
                self._end(faults, running, failure)
            elif waited_ms >= ANNOUNCE_MS and not (running.is_announced or running.step.sleep_ms):
                notify(f"the step in line {running.step.line} waits for {running.missing}")
                running.is_announced = True

    def is_finished(self, faults: FaultInjector) -> bool:
        """Return whether the run may end early: its steps have ended, and so has each ``for``."""
        if self._running or not (self.scenario.is_open_ended or self._has_failed):
            return False
        in_force = [
            due
            for due, fault in zip(self.planned, faults.faults, strict=False)
            if due.step.for_ms and not fault.skipped and fault.undone_ms is None
        ]
        return all(due.is_optional for due in chain(in_force, self.waiting))

    def close(self, faults: FaultInjector, now_ms: float) -> None:
        """Skip the steps that are due. If the duration is over, unfinished sequences fail."""
        is_over = now_ms >= self.scenario.duration_ms
        self.poll(faults, lambda _: None)
        for running in list(self._running.values()) if is_over else []:
            why = f"`duration` was over while it waited for {running.missing}"
            self._end(faults, running, why)
        while (due := self.find_free()) and due.at_ms <= now_ms:
            self.take(due)
            skipped = faults.skip(due, "the run ended before its turn")
            if is_over:
                self.follow(faults, due.step, skipped)

    def _look(self, faults: FaultInjector, running: _Running, waited_ms: float) -> str:
        """Note what a step still waits for; return why it has failed, if it has."""
        step, paths = running.step, faults.paths
        has_time = True
        if running.command is not None:
            code = running.command.process.poll()
            self._commands.show_output()
            if code:
                return f"its exit code was {code}"
            running.missing = "the end of its command" if code is None else ""
            stated_ms = 0 if self.scenario.is_open_ended else self.scenario.duration_ms
            has_time = waited_ms < max(step_commands.END_SECONDS_MAX * 1_000, stated_ms)
        elif step.action in {*FAULTS, *REPAIRS} and not is_on_load(step.action, step.selector):
            view = observe_once(paths, load_existing(paths))
            running.missing = find_unfinished(running.fault, view, FaultFile(paths).faults)
            has_time = running.wait.continues(view)
        else:
            running.missing = "its time to pass" if waited_ms < step.sleep_ms else ""
        if running.missing and not has_time:
            advice = "; a longer `duration` raises this limit" if running.command else ""
            return f"it waited {waited_ms / 1_000:.0f} s for {running.missing}{advice}"
        return ""

    def _end(self, faults: FaultInjector, running: _Running, failure: str) -> None:
        step, fault = running.step, running.fault
        del self._running[step.sequence]
        if step.action in {"run", "sleep"}:
            fault.done_ms = whole_ms_now()
        if failure:
            if running.command is not None:
                running.command.kill()
            self._fail(faults, step, fault, failure)

    def _fail(self, faults: FaultInjector, step: Step, fault: Fault, reason: str) -> None:
        """Skip the rest of a sequence, and undo its faults."""
        self._has_failed = True
        fault.failure = reason
        for due in self.waiting:
            if due.step.sequence == step.sequence:
                self.take(due)
                faults.skip(due, f"the step in line {step.line} has failed")
        for due, earlier in reversed(list(zip(self.planned, faults.faults, strict=False))):
            if due.step.sequence == step.sequence:
                faults.undo(earlier)


def find_unfinished(fault: Fault, view: ClusterView, faults: FaultList) -> str:
    """Return what the command of a step on nodes would still wait for, if anything.

    A fault needs a leader that reaches a majority. A restart or a repair also needs its nodes to
    catch up. Neither waits for what the listed ``faults`` make impossible.
    """
    is_repair = fault.action in {"restart", *REPAIRS}
    nodes = [node for node in view.nodes if faults.process_state(node.name) == UP]
    names = (fault.targets or view.running) if is_repair else []
    # `heal` and `resume` do not help a node that has crashed.
    awaited = [
        node
        for node in nodes
        if node.name in names and (node.has_process or fault.action in _STARTING)
    ]
    if silent := [node.name for node in awaited if node.status is None]:
        return f"{join_names(silent)} to answer"
    voters = [node.name for node in nodes if node.voter and node.has_process]
    peers = reachable_peers(faults.link_state().cuts, voters)
    may_lead = [name for name in voters if len(peers[name]) >= view.quorum]
    # After a short `for`, the old leader runs again, but may have lost its role.
    has_kept_leader = not is_repair and fault.leader in may_lead and fault.undone_ms is None
    if has_kept_leader or not may_lead:
        return ""
    if view.leader not in may_lead:
        return "a leader"
    late = [node.name for node in awaited if (node.state, node.term) != ("ready", view.term)]
    late = [name for name in late if not view.is_stalled([name])]
    return f"{join_names(late)} to catch up" if late else ""
