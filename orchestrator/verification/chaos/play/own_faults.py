"""Keeps the faults of a play apart from the faults that others inject into the same cluster."""

import time
from collections.abc import Callable
from contextlib import closing

from msgspec.structs import replace

from raftcache.common.text.names import join_names
from raftcache.monitoring.health.links import is_cut

from ....admin.cluster import UP
from ....admin.faults import FaultList, LinkFault
from ....admin.observe.start_progress import StartProgress
from ....admin.observe.view import ClusterView
from ....errors import CheckFailed, NoQuorum
from ....hosting.access import LocalAccess, observe, observe_once, prober_of, require_running
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.paths import Paths
from ....hosting.folder.state import load_existing
from ....hosting.guard import require_expendable
from ....hosting.last_copy import OnlyCopy
from ....progress import Deadline
from ..injection.faults import FOLLOW_SECONDS, HEAL_SECONDS_MAX, FaultInjector
from ..injection.record import Fault
from ..injection.schedule import Readiness
from ..injection.targets import changes_nothing

OWNER = "play-"
"""The beginning of the ids of a play's faults."""
ENDING_ACTIONS = ("kill", "stop", "restart")
_SLOWNESS_WITHIN_LIMITS = 10
"""Up to this factor of slow motion, the usual limits of waits suffice."""
_BYTES_WITHIN_LIMITS = 32 * 2**20
"""The same for the data, which a node loads when it starts."""


def of_others(faults: FaultList) -> FaultList:
    """Return the list without the faults of a play."""
    return faults.healed(faults.nodes, OWNER).repaired(faults.nodes, owner=OWNER)


class PlayInjector(FaultInjector):
    """Ends or repeats no fault of others, and ends no node on which the data depends."""

    owner = OWNER

    def _find_objection(self, fault: Fault, link: LinkFault | None, /) -> str:
        faults = FaultFile(self.paths).faults
        if changes_nothing(fault, link, of_others(faults)):
            return "it would change nothing, because of a fault that is not from this play"
        if fault.action in {"start", "resume"}:
            own = faults.owned_by(OWNER)
            chosen = fault.targets
            fault.targets = [name for name in chosen if own.process_state(name) != UP]
            if not fault.targets:
                return f"the fault of {join_names(chosen)} is not from this play"
        elif fault.action in ENDING_ACTIONS:
            try:
                require_expendable(self.paths, load_existing(self.paths), fault.targets)
            except OnlyCopy as error:
                return error.message
        return ""


class PlayReadiness(Readiness):
    """Waits until the nodes have caught up.

    It ignores nodes that faults of others hold back, and nodes that have not run during the play.
    """

    def __init__(self, paths: Paths) -> None:
        self._paths = paths
        state = load_existing(paths)
        view = observe_once(paths, state)
        size = max(node.reported.sizes.bytes or 0 for node in view.nodes)
        self._slowness = max(1.0, state.slowness / _SLOWNESS_WITHIN_LIMITS)
        self.patience = max(self._slowness, size / _BYTES_WITHIN_LIMITS)
        self._absent = {node.name for node in state.nodes}.difference(view.running)
        self._was_ready = view.ready

    def find_missing(self, view: ClusterView, faults: FaultList) -> str:
        """Return what a step has to wait for, if anything."""
        return super().find_missing(self._expected(view, faults), faults)

    def await_recovery(
        self, notify: Callable[[str], None], meanwhile: Callable[[], None] = lambda: None
    ) -> ClusterView:
        """Wait until the nodes have caught up, as far as others allow; return only these nodes.

        Raises:
            NoQuorum: they have not, but the cause may be older than the play, or a fault of others.
            CheckFailed: they have not, although there is no fault.
        """
        state = load_existing(self._paths)
        deadline = Deadline(None, HEAL_SECONDS_MAX * self._slowness)
        progress = StartProgress(deadline, notify, LocalAccess(self._paths).last_log_lines)
        with closing(prober_of(self._paths, state)) as prober:
            while not deadline.has_passed:
                meanwhile()
                view = observe(self._paths, state, prober)
                require_running(self._paths, view)
                faults = FaultFile(self._paths).faults
                if faults and (obstacle := view.obstacle()):
                    raise NoQuorum(f"other faults remain: {obstacle.reason}", hint=obstacle.remedy)
                expected = self._expected(view, faults)
                if not (missing := self.find_missing(view, faults)):
                    return expected
                # With a slow link or disk, a node may advance and never catch up.
                if not faults.links and not faults.disks:
                    late = [node.name for node in expected.nodes if node.state != "ready"]
                    progress.update(view, late)
                time.sleep(FOLLOW_SECONDS)
        problem = f"the play has waited {deadline} for {missing}"
        if faults or not self._was_ready:
            raise NoQuorum(f"{problem}, but the cluster has had other faults")
        raise CheckFailed(problem)

    def _expected(self, view: ClusterView, faults: FaultList) -> ClusterView:
        self._absent.difference_update(view.statuses)
        others = of_others(faults)
        cuts = others.link_state().cuts
        disks = others.disk_rules()
        nodes = [
            node
            for node in view.nodes
            if node.name not in self._absent
            and others.process_state(node.name) == UP
            and not is_cut(cuts, node.name, view.leader or "")
            and not (node.name in disks and node.reported.alarms and node.state != "ready")
        ]
        # A leader that has just been cut off does not know it yet.
        has_majority = sum(node.voter for node in nodes) >= view.quorum
        return replace(view, nodes=nodes, leader=view.leader if has_majority else None)
