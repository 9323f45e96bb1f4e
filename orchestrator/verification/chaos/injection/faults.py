"""Injects the faults of a scenario, undoes them, and records what has really happened.

Each fault of nodes, links or disks is in the cluster's list of faults, so overlapping faults
combine. Its undo is registered before it is injected. A thread of its own undoes faults, so that
they end in time while a later step takes long, and notices when a command has ended a fault.
"""

import math
import random
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass

from msgspec.structs import replace

from raftcache.common.text.names import in_order, join_names
from raftcache.monitoring.health.links import Pair

from ....admin.cluster import PAUSED, UP
from ....admin.faults import (
    STATE_AFTER,
    DiskFault,
    FaultList,
    LinkFault,
    ProcessFault,
    new_fault_id,
)
from ....admin.membership.operation import NewNode
from ....admin.observe.view import ClusterView
from ....errors import CheckFailed, OrchestratorError, TryAgain, UsageError
from ....hosting.cluster import Cluster
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.paths import Paths
from ....hosting.lifecycle import process_control
from ....hosting.lifecycle.link_rules import (
    REQUEST_SECONDS,
    RuleChange,
    await_measured,
    change_rules,
    confirm_rules,
)
from ....hosting.lifecycle.process_faults import restore_processes
from ....hosting.membership.commands import begin, try_resolve_interrupted
from ....progress import polling
from ..scenario import (
    ADMIN_ACTIONS,
    FAULTS,
    RULE_FAULTS,
    WITHOUT_EFFECT,
    ScheduledStep,
    Step,
    is_on_load,
)
from .damaged_nodes import ONLY_TEMPORARY, DamagedNodes
from .link_steps import name_links
from .process_pool import ProcessPool
from .record import Fault, Wait, whole_ms_now
from .targets import changes_nothing, choose_from_pool, choose_nodes

HEAL_SECONDS_MAX = 60.0
FOLLOW_SECONDS = 0.1
"""How often the list of faults is compared with the faults that were injected."""

ADD_SECONDS_MAX = 30.0
"""How long a new node may take to catch up. Later steps wait meanwhile."""


@dataclass(slots=True)
class _OpenFault:
    """A fault that has not ended."""

    fault: Fault
    planned_end_ms: float
    """The planned end, counted like the times of the steps; infinite if the fault lasts until the
    end."""
    link: LinkFault | None
    """What is left of a fault of links."""
    id: str
    due_ms: float = math.inf
    """When the fault is undone, on CLOCK_MONOTONIC."""
    is_injected: bool = False
    """Whether its step has returned."""
    is_confirmed: bool = False
    """Whether the fault has taken effect. A rule needs a running node that applies it."""

    @property
    def names(self) -> list[str]:
        """The processes or disks for which the fault has not ended."""
        return [name for name in self.fault.targets if name not in self.fault.ended_ms]

    @property
    def nodes_with_rules(self) -> Collection[str]:
        """The nodes that apply a fault of links or disks."""
        return self.names if self.link is None else self.link.nodes_with_rules

    @property
    def is_on_load(self) -> bool:
        """Whether the fault affects a process of the load. The fault list omits these."""
        return is_on_load(self.fault.action, self.fault.selector)


class FaultInjector:
    """Injects faults into one cluster, and undoes them.

    ``record`` is called when a step has taken effect, and when a fault has ended. ``after`` is
    called then too, and for a skipped step. ``run`` starts the command of a step. ``pools`` has
    the processes of the load, by their selector. Steps that damage files need ``damaged_nodes``.
    """

    owner = ""
    """The beginning of the ids of its faults. Its steps end only faults with such ids."""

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
        damaged_nodes: DamagedNodes | None = None,
    ) -> None:
        self.faults: list[Fault] = []
        self.paths = cluster.paths
        self._cluster = cluster
        self._rng = rng
        self._after = after
        self._record = record
        self._run = run
        self._pools = pools or {}
        self._damaged_nodes = damaged_nodes
        self._hold = hold
        """Delays the events of the nodes until their cause and its time are reported."""
        self._open: dict[int, _OpenFault] = {}
        self._lock = threading.RLock()
        """Held while faults end. A step that may take long does not hold it."""
        self._wake = threading.Event()
        self._failure: Exception | None = None

    def fire(self, planned: ScheduledStep, wait: Wait | None = None) -> Fault:
        """Execute a step on the nodes that its selector matches now, after its ``wait``.

        Raises:
            OrchestratorError: the fault could not be injected.
        """
        step = planned.step
        with self._hold():
            fault = self._new_fault(planned, wait)
            link = None
            if is_on_load(step.action, step.selector):
                with self._lock:
                    choose_from_pool(fault, self._pools.get(step.selector), self.faults)
            elif step.action not in WITHOUT_EFFECT:
                view = None if wait is None else wait.view
                link = choose_nodes(self.paths, fault, step, self._rng, view)
                fault.skipped = fault.skipped or self._find_objection(fault, link)
            fault.at_ms = whole_ms_now()
            if fault.skipped:
                self._after(fault)
            elif step.action == "damage":
                self._damage(fault, step)
            elif step.action in FAULTS:
                self._inject(fault, link, step.for_ms)
            elif step.action in ADMIN_ACTIONS:
                self._administer(fault)
            elif step.action == "run":
                self._run(step.selector)
                self._report(fault)
            elif step.action in WITHOUT_EFFECT:
                self._report(fault)
            else:
                self._repair(fault)
        return fault

    def skip(self, planned: ScheduledStep, reason: str, wait: Wait | None = None) -> Fault:
        """Record a step that is not executed."""
        fault = self._new_fault(planned, wait)
        fault.skipped = reason
        self._after(fault)
        return fault

    def overdue(self, planned: ScheduledStep) -> list[Fault]:
        """Return the faults that were planned to end before a step, but began late."""
        with self._lock:
            open_faults = list(self._open.values())
        return [entry.fault for entry in open_faults if entry.planned_end_ms <= planned.at_ms]

    @contextmanager
    def undoing_in_time(self) -> Iterator[None]:
        """Undo faults when their time is over, during the block."""
        has_ended = threading.Event()
        thread = threading.Thread(target=self._keep_time, args=[has_ended], name="undo faults")
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            self._wake.set()
            thread.join()
        self.check()

    def check(self) -> None:
        """Raise the error with which the undo of a fault has failed, if any."""
        if self._failure is not None:
            raise self._failure

    def repair_damage(self) -> list[str]:
        """Follow the damaged nodes whose faults have ended, and replace any that refuse to start.

        The thread of the steps calls this regularly, so steps wait for a replacement.
        Returns the nodes whose repair goes on.
        """
        if self._damaged_nodes is None or not self._damaged_nodes.damaged:
            return []
        with self._lock, self._hold():
            self._follow()
            self._damaged_nodes.check_starts()
        self._damaged_nodes.repair()
        return self._damaged_nodes.in_repair()

    def await_repairs(self, seconds: float, go_on: Callable[[], bool] = lambda: True) -> str:
        """Repair all damaged nodes, while ``go_on`` is true; return what is left, in words."""
        for _ in polling(seconds, FOLLOW_SECONDS):
            if self._damaged_nodes is None or not self._damaged_nodes.damaged or not go_on():
                break
            self.repair_damage()
        return "" if self._damaged_nodes is None else self._damaged_nodes.give_up()

    def undo_due(self) -> None:
        """Undo the faults whose time is over, and record what has happened to the others."""
        with self._lock, self._hold():
            self._follow()
            for entry in sorted(self._open.values(), key=lambda entry: entry.due_ms):
                if entry.due_ms <= whole_ms_now():
                    self._undo(entry)

    def undo(self, fault: Fault) -> None:
        """Undo a fault now, unless it has ended."""
        with self._lock, self._hold():
            self._follow()
            if entry := self._open.get(fault.number):
                self._undo(entry)

    def undo_all(self) -> None:
        """Undo all remaining faults, the last first, without waiting for the nodes.

        Each is tried; the first failure is raised at the end.
        """
        failures = []
        with self._lock, self._hold():
            try:
                self._follow()
            except OrchestratorError as error:
                failures.append(error)
            for entry in reversed(list(self._open.values())):
                try:
                    self._undo(entry)
                except OrchestratorError as error:
                    failures.append(error)
        if failures:
            raise failures[0]

    def heal(self, seconds: float = HEAL_SECONDS_MAX) -> ClusterView:
        """Undo all faults, also those of commands, start all nodes, and wait until they are ready.

        Raises:
            CheckFailed: they were not ready in time.
        """
        self.undo_all()
        process_control.resume(self.paths, ["paused"])
        self._change_rules(lambda faults: faults.healed(faults.nodes))
        if self._damaged_nodes is not None and self._damaged_nodes.damaged:
            # A replacement needs the other nodes.
            process_control.start(self.paths, wait=False)
        if failure := self.await_repairs(seconds):
            raise CheckFailed(failure)
        try:
            process_control.start(self.paths, seconds=seconds)
            try_resolve_interrupted(self.paths, lambda _: None, seconds=seconds)
            return self._cluster.wait("ready", seconds=seconds)
        except TryAgain as error:
            raise CheckFailed(
                f"not all nodes are ready {seconds:g} s after the last fault: {error.message}"
            ) from error

    def _find_objection(self, _fault: Fault, _link: LinkFault | None, /) -> str:
        """Return why a step must be skipped. On a temporary cluster, every step is allowed."""
        return ""

    def _new_fault(self, planned: ScheduledStep, wait: Wait | None) -> Fault:
        fault = Fault(
            number=len(self.faults) + 1,
            line=planned.step.line,
            action=planned.step.action,
            selector=planned.step.selector,
            caption=planned.step.caption,
            disk=planned.step.disk,
            planned_ms=planned.at_ms,
            at_ms=whole_ms_now(),
            waited_ms=0 if wait is None else wait.ms,
            waited_for="" if wait is None else wait.reason,
        )
        self.faults.append(fault)
        return fault

    def _report(self, fault: Fault) -> None:
        self._record(fault)
        self._after(fault)

    # Steps

    def _damage(self, fault: Fault, step: Step) -> None:
        if self._damaged_nodes is None:
            raise UsageError(ONLY_TEMPORARY)
        try:
            damage_files = self._damaged_nodes.prepare(fault, step, self._rng)
        except UsageError as error:
            fault.skipped = error.message
            self._after(fault)
        else:
            self._inject(fault, None, step.for_ms, damage_files)

    def _inject(
        self,
        fault: Fault,
        link: LinkFault | None,
        for_ms: int | None,
        after_signal: Callable[[], None] = lambda: None,
    ) -> None:
        length_ms = math.inf if for_ms is None else for_ms
        entry = _OpenFault(fault, fault.planned_ms + length_ms, link, self.owner + new_fault_id())
        if not entry.is_on_load and fault.action in {*RULE_FAULTS, "kill", "stop", "pause"}:
            fault.is_redundant = changes_nothing(fault, link, FaultFile(self.paths).faults)
        with self._lock:
            self._open[fault.number] = entry
        if link is not None:
            links = replace(link, id=entry.id, is_step=True)
            self._add_rules(entry, lambda faults: faults.with_link_fault(links))
        elif fault.disk is not None:
            disks = DiskFault(rule=fault.disk, names=(*fault.targets,), id=entry.id, is_step=True)
            self._add_rules(entry, lambda faults: faults.with_disk_fault(disks))
        else:
            self._disturb_processes(entry)
            after_signal()
        with self._lock:
            entry.is_injected = True
            entry.due_ms = fault.at_ms + length_ms
            if entry.is_confirmed:
                self._report(fault)
            if fault.action == "restart":
                self._undo(entry)
                self._follow(after=fault)
        self._wake.set()

    def _change_rules(self, edit: Callable[[FaultList], FaultList]) -> RuleChange:
        """Change the faults. A longer wait for a slow node would delay the other steps."""
        change = change_rules(self.paths, edit)
        await_measured(self.paths, change, REQUEST_SECONDS)
        return change

    def _add_rules(self, entry: _OpenFault, add: Callable[[FaultList], FaultList]) -> None:
        change = self._change_rules(add)
        confirmed_ms = change.confirmed_among(entry.nodes_with_rules)
        entry.fault.at_ms = min(confirmed_ms, default=change.at_ms)
        entry.is_confirmed = bool(confirmed_ms)

    def _disturb_processes(self, entry: _OpenFault) -> None:
        fault = entry.fault
        entry.is_confirmed = True
        if entry.is_on_load:
            pool = self._pools[fault.selector]
            with self._lock:
                (pool.kill if fault.action == "kill" else pool.pause)(*fault.targets)
            return
        listed = ProcessFault(STATE_AFTER[fault.action], tuple(fault.targets), entry.id)
        fault.at_ms = math.floor(process_control.inject(self.paths, listed))
        faults = FaultFile(self.paths).faults
        fault.processes = {name: faults.process_state(name) for name in fault.targets}

    def _repair(self, fault: Fault) -> None:
        """Execute `heal`, `start` or `resume`, and record the faults that end by it."""
        names = fault.targets
        with self._lock:
            self._follow()
            if fault.action == "heal":
                change = self._change_rules(lambda faults: faults.healed(names, self.owner))
                fault.at_ms = change.at_ms
            else:
                states = [PAUSED] if fault.action == "resume" else None
                restored = restore_processes(
                    self.paths,
                    names,
                    lambda faults: faults.repaired(names, states, self.owner),
                    may_start=fault.action == "start",
                )
                fault.at_ms, fault.processes = restored.at_ms, restored.states
            self._report(fault)
            self._follow(after=fault)

    def _administer(self, fault: Fault) -> None:
        """Change the members or the leader. The nodes are only known afterwards."""
        try:
            fault.targets = administer(self.paths, fault.action, fault.selector, fault.targets)
        except OrchestratorError as error:
            fault.skipped = " ".join(error.message.split())
            self._after(fault)
            return
        fault.is_redundant = fault.action == "transfer" and fault.targets == [fault.leader]
        fault.done_ms = whole_ms_now()
        self._report(fault)

    # The ends of faults

    def _keep_time(self, has_ended: threading.Event) -> None:
        try:
            while not has_ended.is_set():
                self.undo_due()
                with self._lock:
                    due_ms = min((entry.due_ms for entry in self._open.values()), default=math.inf)
                self._wake.wait(min(FOLLOW_SECONDS, (due_ms - whole_ms_now()) / 1_000))
                self._wake.clear()
        except Exception as error:  # noqa: BLE001 - `check` raises it in the thread of the steps
            self._failure = error

    def _undo(self, entry: _OpenFault) -> None:
        fault = entry.fault
        at_ms: float = whole_ms_now()
        if fault.action in RULE_FAULTS:
            change = self._change_rules(lambda faults: faults.without(entry.id))
            at_ms = max(change.confirmed_among(entry.nodes_with_rules), default=change.at_ms)
        elif entry.is_on_load:
            self._pools[fault.selector].restore(*fault.targets)
            fault.processes = dict.fromkeys(fault.targets, UP)
        else:
            # Like the command, a restart also ends the other faults of its nodes.
            restarted = fault.targets if fault.action == "restart" else []
            restored = restore_processes(
                self.paths,
                entry.names,
                lambda faults: faults.without(entry.id).repaired(restarted, owner=self.owner),
                may_start=fault.action != "pause",
            )
            at_ms, fault.processes = restored.at_ms, restored.states
        self._end(entry, at_ms)

    def _follow(self, after: Fault | None = None) -> None:
        """Record the faults that others have ended, also in part, or that took effect late.

        ``after`` is the step that has just ended faults, if any.
        """
        listed = [entry for entry in self._open.values() if entry.is_injected]
        listed = [entry for entry in listed if not entry.is_on_load]
        if not listed:
            return
        file = FaultFile(self.paths)
        for entry in listed:
            follow = self._follow_processes if entry.link is None else self._follow_links
            if entry.fault.disk is not None:
                follow = self._follow_disks
            entry.fault.is_ended_by_step = after is not None
            follow(entry, file.faults, max(file.changed_ms, after.at_ms if after else 0.0))
            if entry.id not in file.faults:
                continue
            if entry.fault.is_redundant:
                others = file.faults.without(entry.id)
                entry.fault.is_redundant = changes_nothing(entry.fault, entry.link, others)
            if not entry.is_confirmed:
                self._confirm_late(entry)
            elif entry.fault.action == "pause":  # supervisord may have started another process
                demanded = file.faults.process_state
                names = [name for name in entry.names if demanded(name) == PAUSED]
                restore_processes(self.paths, names, lambda faults: faults, may_start=False)

    def _confirm_late(self, entry: _OpenFault) -> None:
        fault = entry.fault
        if confirmed := confirm_rules(self.paths, entry.nodes_with_rules, fault.at_ms):
            fault.at_ms = min(confirmed.values())
            entry.is_confirmed = True
            self._report(fault)

    def _follow_links(self, entry: _OpenFault, faults: FaultList, at_ms: float) -> None:
        assert entry.link is not None, "it is a fault of links"
        left = faults.pairs_of(entry.id)
        ended = replace(entry.link, pairs=entry.link.present_pairs - left)
        if ended.pairs:
            confirmed = confirm_rules(self.paths, ended.nodes_with_rules, at_ms)
            at_ms = max(confirmed.values(), default=at_ms)
        if not left:
            self._end(entry, at_ms)
        elif ended.pairs and entry.is_confirmed:
            self._record_healed(entry.fault, ended.pairs, at_ms, is_part=True)
            self._end_part(entry.fault, in_order(ended.ends), at_ms)
        entry.link = replace(entry.link, pairs=left)

    def _follow_disks(self, entry: _OpenFault, faults: FaultList, at_ms: float) -> None:
        left = {name for disk in faults.disks if disk.id == entry.id for name in disk.names}
        ended = [name for name in entry.names if name not in left]
        if not ended:
            return
        at_ms = max(confirm_rules(self.paths, ended, at_ms).values(), default=at_ms)
        if not left:
            self._end(entry, at_ms)
            return
        self._record_healed_disks(entry.fault, ended, at_ms)
        if entry.is_confirmed:
            self._end_part(entry.fault, ended, at_ms)

    def _follow_processes(self, entry: _OpenFault, faults: FaultList, at_ms: float) -> None:
        fault = entry.fault
        left = faults.names_of(entry.id)
        ended = [name for name in entry.names if name not in left]
        if not ended:
            return
        change = self._cluster.state.change  # The faults of a node also end when it is removed.
        staying = set(faults.nodes).difference(change.removed if change else ())
        fault.processes = {name: faults.process_state(name) for name in ended if name in staying}
        if left:
            fault.ended_ms |= dict.fromkeys(ended, at_ms)
            self._end_part(fault, ended, at_ms)
        else:
            self._end(entry, at_ms)

    def _record_healed(
        self, fault: Fault, pairs: frozenset[Pair], at_ms: float, *, is_part: bool
    ) -> None:
        others = {pair for other in FaultFile(self.paths).faults.links for pair in other.pairs}
        fault.ended_ms |= {f"{source} -> {target}": at_ms for source, target in sorted(pairs)}
        fault.healed = name_links(sorted(pairs)) if is_part else ""
        fault.still_disturbed = name_links(sorted(pairs & others))

    def _record_healed_disks(self, fault: Fault, names: list[str], at_ms: float) -> None:
        others = FaultFile(self.paths).faults.disk_rules()
        fault.ended_ms |= dict.fromkeys(names, at_ms)
        fault.healed = f"the {'disks' if names[1:] else 'disk'} of {join_names(names)}"
        fault.still_disturbed = ", ".join(name for name in names if name in others)

    def _end_part(self, fault: Fault, names: list[str], at_ms: float) -> None:
        part = replace(fault, targets=names, undone_ms=at_ms, ended_ms={}, ended_parts=[])
        fault.ended_parts.append(part)
        self._report(part)

    def _end(self, entry: _OpenFault, at_ms: float) -> None:
        fault = entry.fault
        del self._open[fault.number]
        if entry.is_confirmed:
            if fault.disk is not None:
                self._record_healed_disks(fault, entry.names, at_ms)
            elif entry.link is None:
                fault.ended_ms |= dict.fromkeys(entry.names, at_ms)
            else:
                pairs = entry.link.present_pairs
                self._record_healed(fault, pairs, at_ms, is_part=bool(fault.ended_parts))
            fault.undone_ms = at_ms
            self._report(fault)
        else:
            fault.skipped = "no node that had to apply it was running"
            self._after(fault)


def administer(paths: Paths, action: str, selector: str, nodes: list[str]) -> list[str]:
    """Execute a step on the ``nodes`` of its selector; return the added, removed or leading nodes.

    Raises:
        OrchestratorError: the step was refused, or was not complete in time.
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
