"""Injects the faults of a scenario, and undoes them.

A selector is resolved when its step is executed, and the nodes are recorded. The undo is registered
before the fault is injected. If two faults affect a node, the later one is undone there. At the end
all remaining faults are undone, and the cluster is polled until all nodes are ready.
"""

import math
import random
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, closing, nullcontext

import msgspec

from ....admin.cluster import endpoints
from ....admin.membership.operation import NewNode
from ....admin.observe.probe import Prober
from ....admin.observe.view import ClusterView
from ....admin.selectors import resolve
from ....errors import CheckFailed, NoQuorum, OrchestratorError, TryAgain, UsageError
from ....hosting.access import observe
from ....hosting.cluster import Cluster
from ....hosting.folder.paths import Paths
from ....hosting.lifecycle import process_control
from ....hosting.lifecycle.link_control import LinkPlan
from ....hosting.membership.commands import begin, try_resolve_interrupted
from ..scenario import (
    ADMIN_ACTIONS,
    LINK_FAULTS,
    PROCESS_FAULTS,
    REVERSIBLE_FAULTS,
    ScheduledStep,
    Step,
    is_on_load,
)
from .link_faults import Links, plan
from .process_pool import ProcessPool

LEADER_SECONDS_MAX = 1.0
"""How long a step on the leader waits for an election."""
HEAL_SECONDS_MAX = 60.0
_LOOK_SECONDS = 0.15
_POLL_SECONDS = 0.02
_TURN_SECONDS = 0.1
ADD_SECONDS_MAX = 30.0
"""How long a new node may take to catch up. Later steps wait meanwhile."""


def whole_ms_now() -> int:
    """Return the time as nodes report it. Differences of such times need no rounding."""
    return time.monotonic_ns() // 1_000_000


class Fault(msgspec.Struct, kw_only=True):
    """A fault that was injected. Times are CLOCK_MONOTONIC, in milliseconds."""

    number: int
    line: int
    """Line of the step in the scenario's file."""
    action: str
    selector: str
    planned_ms: int
    """Counted from the start of the load."""
    at_ms: float
    """When it was injected."""
    targets: list[str] = []
    leader: str | None = None
    """The leader at that time."""
    term: int | None = None
    words: str = ""
    """Description of a fault of links."""
    skipped: str = ""
    """Why the step was skipped; empty: it was not."""
    undone_ms: float | None = None
    done_ms: float | None = None
    """When a change of the members or of the leader was complete."""


class FaultInjector:
    """Injects faults into one cluster, and undoes them.

    ``record`` is called before each fault, so that an interrupted one leaves a trace; ``after``
    when it was injected; and both when it was undone. ``run`` starts the command of a step.
    ``pools`` has the processes of the load, by their selector.
    """

    def __init__(
        self,
        cluster: Cluster,
        rng: random.Random,
        after: Callable[[Fault], None] = lambda _: None,
        record: Callable[[Fault], None] = lambda _: None,
        run: Callable[[str], None] = lambda _: None,
        *,
        pools: Mapping[str, ProcessPool] | None = None,
        hold: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        self._pools = pools or {}
        self._hold = hold
        """Delays the events of the nodes until their cause and its time are reported."""
        self._run = run
        self.faults: list[Fault] = []
        self._cluster = cluster
        self._paths = cluster.paths
        self._rng = rng
        self._after = after
        self._record = record
        self._due_ms: dict[int, float] = {}
        """When each fault is undone, by its number (CLOCK_MONOTONIC); infinite: at the end."""
        self._links = Links(cluster.paths)
        self._change = LinkPlan()
        """The change of the links by the current step."""
        self._last_faults: dict[str, int] = {}
        """The number of the last fault of each node that is not undone."""

    def next_due_ms(self) -> float:
        """Return when the next undo is due; infinite if none is due before the end."""
        return min(self._due_ms.values(), default=float("inf"))

    def fire(self, planned: ScheduledStep) -> Fault:
        """Execute a step on the nodes that its selector matches now.

        Raises:
            OrchestratorError: the fault could not be injected.
        """
        with self._hold():
            fault = self._new_fault(planned)
            with closing(Prober(endpoints(self._cluster.state))) as prober:
                self._resolve(fault, planned.step, prober)
            self._execute(fault, planned.step)
            self._after(fault)
        return fault

    def _execute(self, fault: Fault, step: Step) -> None:
        if not fault.skipped and step.action in ADMIN_ACTIONS:
            self._administer(fault)
        elif not fault.skipped:
            if step.action in REVERSIBLE_FAULTS or step.action == "restart":
                self._due_ms[fault.number] = float("inf")
                if step.action not in LINK_FAULTS:
                    self._last_faults.update(dict.fromkeys(fault.targets, fault.number))
            fault.at_ms = whole_ms_now()
            self._inject(fault)
            fault.at_ms = math.floor(fault.at_ms)
            self._record(fault)
            if step.for_ms is not None:
                self._due_ms[fault.number] = fault.at_ms + step.for_ms
            if step.action not in (*REVERSIBLE_FAULTS, "heal"):
                self._release(fault.targets, fault.at_ms)
            # A heal or another partition may have ended earlier faults.
            for number in self._links.take_ended():
                self._end(self.faults[number - 1], fault.at_ms)

    def skip(self, planned: ScheduledStep, reason: str) -> None:
        """Record a step that is not executed."""
        fault = self._new_fault(planned)
        fault.skipped = reason
        self._after(fault)

    def undo_due(self) -> None:
        """Undo the faults whose time is over."""
        now_ms = time.monotonic() * 1_000
        for number in [number for number, due_ms in self._due_ms.items() if due_ms <= now_ms]:
            with self._hold():
                self._undo(self.faults[number - 1])

    def undo_all(self) -> None:
        """Undo all remaining faults, the last first, without waiting for the nodes.

        Each is tried; the first failure is raised at the end.
        """
        failures = []
        for number in reversed(list(self._due_ms)):
            try:
                with self._hold():
                    self._undo(self.faults[number - 1])
            except OrchestratorError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    def heal(self, seconds: float = HEAL_SECONDS_MAX) -> ClusterView:
        """Undo all faults, start all nodes, and wait until they are ready.

        Raises:
            CheckFailed: they were not ready in time.
        """
        self.undo_all()
        self._cluster.resume()
        self._links.resend()
        try:
            self._cluster.start(seconds=seconds)
            try_resolve_interrupted(self._paths, lambda _: None, seconds=seconds)
            return self._cluster.wait("ready", seconds=seconds)
        except TryAgain as error:
            raise CheckFailed(
                f"not all nodes are ready {seconds:g} s after the last fault: {error.message}"
            ) from error

    def _new_fault(self, planned: ScheduledStep) -> Fault:
        fault = Fault(
            number=len(self.faults) + 1,
            line=planned.step.line,
            action=planned.step.action,
            selector=planned.step.selector,
            planned_ms=planned.at_ms,
            at_ms=whole_ms_now(),
        )
        self.faults.append(fault)
        return fault

    def _resolve(self, fault: Fault, step: Step, prober: Prober) -> None:
        """Resolve the selector of a fault; if no node matches, record why."""
        if is_on_load(step.action, step.selector):
            running = self._pools[step.selector].running() if self._pools else []
            turn = sum(
                (earlier.action, earlier.selector) == (step.action, step.selector)
                for earlier in self.faults
            )
            fault.targets = [running[turn % len(running)]] if running else []
            fault.skipped = "" if running else f"no {step.selector} runs"
            return
        state = self._cluster.state
        deadline = time.monotonic() + LEADER_SECONDS_MAX
        while True:
            view = observe(self._paths, state, prober, _LOOK_SECONDS)
            fault.leader, fault.term = view.leader, view.term
            if step.action in {"add", "run"}:
                return
            candidates = view.candidates(state)
            try:
                if step.action in LINK_FAULTS:
                    self._change, fault.targets, fault.words = plan(step, candidates, self._rng)
                    return
                names = resolve([fault.selector], candidates, self._rng)
                break
            except NoQuorum as error:
                if time.monotonic() > deadline:
                    fault.skipped = error.message
                    return
                time.sleep(_POLL_SECONDS)
            except UsageError as error:
                fault.skipped = error.message
                return
        fault.targets = [name for name in names if _fits(fault.action, view, name)]
        if not fault.targets:
            states = ", ".join(f"{name} is {view.node(name).state}" for name in names)
            fault.skipped = states or f"no node is {fault.selector} now"

    def _administer(self, fault: Fault) -> None:
        """Change the members or the leader. The nodes are only known afterwards."""
        fault.at_ms = whole_ms_now()
        try:
            fault.targets = administer(self._paths, fault.action, fault.selector, fault.targets)
        except OrchestratorError as error:
            fault.skipped = " ".join(error.message.split())
            return
        fault.done_ms = time.monotonic() * 1_000
        self._record(fault)
        if fault.action == "remove":
            self._release(fault.targets, fault.done_ms)

    def _inject(self, fault: Fault) -> None:
        targets = fault.targets
        match fault.action:
            case action if is_on_load(action, fault.selector):
                pool = self._pools[fault.selector]
                (pool.kill if action == "kill" else pool.pause)(*targets)
            case "kill":
                fault.at_ms = process_control.kill(self._paths, targets, wait=False).at_ms
            case "stop" | "restart":
                fault.at_ms = process_control.stop(self._paths, targets, wait=False).at_ms
                if fault.action == "restart":
                    self._start(targets)
            case "pause":
                fault.at_ms = process_control.pause(self._paths, targets, wait=False).at_ms
            case "start":
                self._start(targets)
            case "resume":
                process_control.resume(self._paths, targets)
                self._links.resend()
            case "run":
                self._run(fault.selector)
            case "heal":
                fault.at_ms = self._links.heal(targets)
            case _:
                fault.at_ms = self._links.apply(fault.number, self._change)

    def _undo(self, fault: Fault) -> None:
        at_ms = whole_ms_now()  # Nodes react before the commands return.
        if fault.action in LINK_FAULTS:
            self._links.end(fault.number)
        elif is_on_load(fault.action, fault.selector):
            self._pools[fault.selector].restore(*fault.targets)
        else:
            names = [name for name in fault.targets if self._last_faults.get(name) == fault.number]
            if names:
                # After any fault the nodes must run and not be paused.
                process_control.resume(self._paths, names)
                if fault.action == "pause":
                    self._links.resend()
                else:
                    self._start(names)
            self._release(names, at_ms)
        self._end(fault, at_ms)  # also if later faults affect all its nodes
        self._record(fault)
        self._after(fault)

    def _end(self, fault: Fault, at_ms: float) -> None:
        """Record that a fault has ended at this time."""
        self._due_ms.pop(fault.number, None)
        if fault.undone_ms is None:
            fault.undone_ms = at_ms

    def _release(self, names: list[str], at_ms: float) -> None:
        """Record that nodes run again since this time: earlier faults are not undone on them."""
        for name in names:
            self._last_faults.pop(name, None)
        for fault in [self.faults[number - 1] for number in self._due_ms]:
            if fault.action not in LINK_FAULTS and all(
                self._last_faults.get(name) != fault.number for name in fault.targets
            ):
                del self._due_ms[fault.number]
                if fault.action in PROCESS_FAULTS:
                    fault.undone_ms = at_ms

    def _start(self, names: list[str]) -> None:
        process_control.start(self._paths, names, wait=False)


def drive(
    faults: FaultInjector,
    planned: Sequence[ScheduledStep],
    *,
    began_ms: float,
    end_ms: float,
    go_on: Callable[[float], bool],
) -> None:
    """Execute each step at its time, and undo faults, until ``end_ms`` after the start.

    ``go_on`` is called about ten times a second with the elapsed milliseconds; False ends the run.
    Steps that were due, but that earlier ones delayed until then, are recorded as skipped.
    """
    waiting = list(reversed(planned))
    while True:
        now_ms = time.monotonic() * 1_000 - began_ms
        if now_ms >= end_ms or not go_on(now_ms):
            break
        faults.undo_due()
        if waiting and waiting[-1].at_ms <= now_ms:
            faults.fire(waiting.pop())
            continue
        next_ms = waiting[-1].at_ms if waiting else end_ms
        due_ms = min(next_ms, end_ms, faults.next_due_ms() - began_ms)
        time.sleep(min(max(0.0, (due_ms - now_ms) / 1_000), _TURN_SECONDS))
    for late in reversed(waiting):
        if late.at_ms <= now_ms:
            faults.skip(late, "the run ended before its turn")


def _fits(action: str, view: ClusterView, name: str) -> bool:
    """Whether an action applies to a node in its present state."""
    node = view.node(name)
    if action == "remove":
        return True
    if action == "start":
        return not node.has_process
    if action == "resume":
        return node.state == "paused"
    if action == "pause":
        return node.has_process and node.state != "paused"
    return node.has_process


def administer(paths: Paths, action: str, selector: str, nodes: list[str]) -> list[str]:
    """Execute a step on the ``nodes`` of its selector; return the added, removed or leading ones.

    Raises:
        OrchestratorError: it was refused, or was not complete in time.
    """
    with begin(paths, action) as operation:
        if action == "transfer":
            return [operation.transfer(nodes).leader]
        if action == "remove":
            operation.remove(nodes)
            return nodes
        if selector in operation.before:
            raise UsageError(f"{selector} is a member already")
        if selector.isdigit():
            operation.scale(len(operation.before) + int(selector), ADD_SECONDS_MAX)
        else:
            operation.add(NewNode(selector), ADD_SECONDS_MAX)
        return operation.outcomes[0].added
