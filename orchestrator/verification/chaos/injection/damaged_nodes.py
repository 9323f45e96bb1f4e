"""Damages the files of killed nodes in a temporary cluster, and follows each node to its repair.

A damaged node is started like any killed node. It either recovers by itself, or refuses to start
and is then replaced, as an operator would do. A node that ends in any other way has a bug, which a
replacement would hide.
"""

import random
from collections.abc import Callable
from contextlib import closing
from functools import partial

from raftcache.common.text.names import join_names
from raftcache.errors import StorageError
from raftcache.monitoring.health.disks import is_stalling
from raftcache.monitoring.health.links import is_cut
from raftcache.monitoring.health.observations import state_of
from raftcache.status import Status

from ....admin.cluster import UP
from ....admin.observe.probe import is_listening
from ....admin.observe.view import ASK_SECONDS, ClusterView
from ....errors import EXIT_CONFIGURATION, CheckFailed, OrchestratorError, UsageError
from ....hosting.access import LocalAccess
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.fault_log import log_fault
from ....hosting.membership.commands import begin
from ....hosting.readiness import StartFailure, find_unrecoverable
from ....hosting.supervision.supervisor import Supervisor
from ....hosting.temporary import TemporaryCluster
from ..scenario import DAMAGE_KINDS, DAMAGED_FILES, Step
from .file_damage import damage_file, list_snapshots
from .record import Fault, RepairEvent, RepairOutcome, whole_ms_now

ONLY_TEMPORARY = "only the files of a run's temporary cluster can be damaged"
SNAPSHOT_SECONDS_MAX = 10.0


class DamagedNodes:
    """The damaged nodes of a run. ``say`` and ``record`` receive each event of a repair."""

    def __init__(
        self,
        site: TemporaryCluster,
        say: Callable[[str], None] = lambda _: None,
        record: Callable[[RepairEvent], None] = lambda _: None,
    ) -> None:
        self.damaged: dict[str, Fault] = {}
        """The nodes that have not caught up since their damage."""
        self._folder = site.folder
        self._cluster = site.cluster
        self._paths = site.cluster.paths
        self._say = say
        self._record = record

    def prepare(self, fault: Fault, step: Step, rng: random.Random) -> Callable[[], None]:
        """Choose the damage of a step; return the function that causes it, after the kill.

        Raises:
            UsageError: the step must be skipped.
        """
        # The sizes of files differ between runs, and must not change the choices of later steps.
        own_rng = random.Random(rng.random())
        self._require_repairable(fault.targets)
        choices = {}
        for name in fault.targets:
            file = step.file or own_rng.choice(DAMAGED_FILES)
            if file == "snapshot" and not self._ensure_snapshot(name):
                if step.file:
                    raise UsageError(f"{name} has no snapshot, and did not write one")
                file = "log"
            choices[name] = file, step.how or own_rng.choice(DAMAGE_KINDS)
        return partial(self._damage, fault, choices, own_rng)

    def check_starts(self) -> None:
        """Record which damaged nodes have failed to start. No fault may end meanwhile."""
        supervisor = Supervisor(self._paths)
        names = [name for name in self.in_repair() if not self._outcomes(name)]
        failed: dict[str, StartFailure] = {}
        find_unrecoverable(supervisor, names, failed)
        for name in names:
            if name not in failed:
                if supervisor.children()[name].state == "STOPPED":  # A command has given up on it.
                    supervisor.start_program(name)
            elif failed[name].exit_code == EXIT_CONFIGURATION:
                self._note(name, "refused", f"{name} refuses to start: {self._refusal(name)}")
            else:
                self._note(name, "failed", f"{name} does not start: {failed[name].words}")

    def repair(self) -> None:
        """Replace the nodes that have refused to start, and record which nodes have caught up."""
        state = self._cluster.state
        children = Supervisor(self._paths).children()
        running = {name for name, child in children.items() if child.has_process}
        # Waiting for the answer of a node that is starting would delay the next step.
        starting = running - {node.name for node in state.nodes if is_listening(node.client)}
        for name in self.in_repair():
            if name in running - starting:
                with closing(LocalAccess(self._paths).prober(state)) as prober:
                    reply = prober.statuses([name], ASK_SECONDS).get(name)
                if reply is not None and state_of(Status.of(reply)) == "ready":
                    self._finish(name)
            elif "refused" in self._outcomes(name) and not starting:
                self._replace(name, self._cluster.status())

    def in_repair(self) -> list[str]:
        """Return the damaged nodes that should run. Removed nodes need no repair."""
        faults = FaultFile(self._paths).faults
        self.damaged = {name: fault for name, fault in self.damaged.items() if name in faults.nodes}
        return [name for name in self.damaged if faults.process_state(name) == UP]

    def give_up(self) -> str:
        """Record that the remaining nodes were not repaired, and return that in words."""
        texts = {name: f"{name} was not repaired after its damage" for name in self.damaged}
        for name, text in texts.items():
            self._note(name, "failed", text)
        self.damaged.clear()
        return "; ".join(texts.values())

    def _require_repairable(self, names: list[str]) -> None:
        folder = self._folder.resolve()
        for name in names:
            directory = self._paths.data(name)
            paths = [directory, *directory.glob("*")]
            if not all(path.resolve().is_relative_to(folder) for path in paths):
                raise UsageError(ONLY_TEMPORARY)
            if name in self.damaged:
                raise UsageError(f"{name} is still damaged")
        state = self._cluster.state
        if state.durability == "memory":
            raise UsageError("nodes have no files with `durability: memory`")
        damaged = {*self.damaged, *names}
        if len(set(state.voters()) - damaged) < state.quorum():
            raise UsageError(f"with {join_names(damaged)} damaged, no majority would be intact")

    def _ensure_snapshot(self, name: str) -> bool:
        """Ask a running node for a snapshot if it has none; return whether it has one then."""
        directory = self._paths.data(name)
        if not list_snapshots(directory) and name in self._cluster.status().running:
            with closing(LocalAccess(self._paths).admin_prober(name)) as prober:
                prober.ask([name], {"op": "snapshot"}, SNAPSHOT_SECONDS_MAX)
        return bool(list_snapshots(directory))

    def _damage(
        self, fault: Fault, choices: dict[str, tuple[str, str]], rng: random.Random
    ) -> None:
        Supervisor(self._paths).await_stopped()
        for name, (file, how) in choices.items():
            try:
                words = damage_file(self._paths.data(name), file, how, rng)
            except (OSError, StorageError) as error:
                raise CheckFailed(f"the {file} of {name} can't be damaged: {error}") from error
            fault.damage[name] = f"{name}: {words}"
            log_fault(self._paths, "disturbed", [name], f"the files of {name} are damaged: {words}")
            self.damaged[name] = fault

    def _refusal(self, name: str) -> str:
        """Return the first sentence of a node's last log line, from the path that it names."""
        line = "".join(LocalAccess(self._paths).last_log_lines(name))
        before, _, after = line.partition(f"/{self._paths.nodes.name}/")
        return (after or before).partition(". ")[0]

    def _replace(self, name: str, view: ClusterView) -> None:
        # Later steps wait for a replacement, so it must not begin while it needs one of them.
        faults = FaultFile(self._paths).faults
        cuts = faults.link_state().cuts
        leader = view.assess().leader
        if leader is None or view.answering < view.quorum or is_cut(cuts, name, leader):
            self._note(name, "postponed", f"{name} can't be replaced until it can reach a leader")
            return
        if view.is_stalled([]) or is_stalling(faults.disk_maps().get(name, {})):
            self._note(name, "postponed", f"{name} can't be replaced until the disks are healed")
            return
        self._note(name, "replacing", f"replace {name}")
        try:
            with begin(self._paths, "replace", given_up=[name]) as operation:
                operation.replace([name])
        except OrchestratorError as error:
            reason = " ".join(error.message.split())
            self._note(name, "postponed", f"{name} is not replaced yet: {reason}")
        else:
            self._finish(name)

    def _finish(self, name: str) -> None:
        if "refused" in self._outcomes(name):
            self._note(name, "replaced", f"{name} is replaced, and has caught up")
        else:
            self._note(name, "recovered", f"{name} has caught up without a replacement")
        del self.damaged[name]

    def _outcomes(self, name: str) -> set[RepairOutcome]:
        return {event.outcome for event in self.damaged[name].repairs if event.node == name}

    def _note(self, name: str, outcome: RepairOutcome, text: str) -> None:
        repairs = self.damaged[name].repairs
        if all(event.text != text for event in repairs):
            repairs.append(RepairEvent(whole_ms_now(), name, outcome, text))
            self._record(repairs[-1])
            self._say(text)
