"""Side effects of a membership change: admin requests, processes, files and directories."""

from contextlib import closing, suppress
from pathlib import Path

from raftcache.common.text.program import PROGRAM
from raftcache.status import Status

from ...admin.cluster import UP
from ...admin.membership.requests import MembershipRequests
from ...admin.observe.view import ClusterView
from ...errors import BadConfiguration, Unfinished
from ...progress import polling
from ..access import LocalAccess, observe_once
from ..config.spec import Spec
from ..folder.data_folders import delete_folder, move_data
from ..folder.fault_file import FaultFile, end_process_faults, follow_members
from ..folder.node_settings import extend_settings, update_joining_settings
from ..folder.paths import Paths
from ..folder.state import ClusterState, save
from ..guard import require_disposable
from ..readiness import StartFailure, find_unrecoverable
from ..supervision import gateway
from ..supervision.supervisor import Supervisor

QUIET_POLL_SECONDS = 0.05


class MembershipEffects(MembershipRequests):
    """The side effects of a membership change. All are idempotent; the caller holds the lock."""

    _state: ClusterState

    def __init__(
        self,
        paths: Paths,
        state: ClusterState,
        new_settings: Spec | None = None,
        timeout: float | None = None,
    ) -> None:
        super().__init__(LocalAccess(paths), state, timeout)
        self._paths = paths
        self._new_settings = new_settings
        self._supervisor = Supervisor(paths)
        self._failed: dict[str, StartFailure] = {}

    def save(self) -> None:
        """Save the state, and the fault rules for its nodes."""
        save(self._paths, self._state)
        follow_members(self._paths)

    def has_timed_faults(self) -> bool:
        """Return whether an injected fault is going to end without a further command."""
        return FaultFile(self._paths).faults.has_timed_faults

    def start(self, names: list[str]) -> None:
        """Update the settings of all nodes, and start the given ones."""
        for name in names:
            self._state.node(name).wanted = UP
        self.save()
        extend_settings(self._paths, self._state, self._new_settings)
        update_joining_settings(self._paths, self._state, names)
        self._supervisor.reload([node.name for node in self._state.nodes])
        for name in names:
            self._supervisor.start_program(name)
        self._failed.clear()

    def stop(self, name: str) -> None:
        """Stop a node, which stays down."""
        end_process_faults(self._paths, [name])
        if name in self._supervisor.children():
            self._supervisor.shut_down([name])

    def unregister(self, names: list[str]) -> None:
        """Remove nodes from supervisord, and delete their settings."""
        extend_settings(self._paths, self._state)
        self._supervisor.reload([node.name for node in self._state.nodes])
        for name in names:
            self._paths.settings(name).unlink(missing_ok=True)
            self._paths.admin_socket(name).unlink(missing_ok=True)

    def archive(self, name: str, where: str) -> None:
        """Move a node's directory to ``where``, unless that exists already.

        This deletes an older archive of a removed node with the same name, because the other nodes
        had all its data.
        """
        directory = self._paths.data(name)
        kept = self._paths.nodes / where
        if directory.is_dir() and not kept.exists():
            move_data(directory, kept)
        if ".removed-" in where:
            for older in self._paths.nodes.glob(f"{name}.removed-????????T??????"):
                if older != kept:
                    self._delete_replica(older)

    def archived_path(self, where: str) -> str | None:
        """Return the path of an archived directory; None if there is none."""
        path = self._paths.nodes / where
        return str(path) if path.is_dir() else None

    def delete_data(self, name: str) -> None:
        """Delete a node's directory."""
        self._delete_replica(self._paths.data(name))

    def _delete_replica(self, folder: Path) -> None:
        """Delete a folder if it is provably of this cluster, whose other nodes have its data."""
        with suppress(BadConfiguration, OSError):
            state = self._state
            require_disposable(self._paths, [folder], run_id=state.run_id, only_of=state.cluster_id)
            delete_folder(folder)

    def update_gateway(self) -> None:
        """Update the nodes in the settings of the gateway."""
        gateway.write_nodes(self._paths, self._state)

    def unrecoverable(self, names: list[str]) -> dict[str, str]:
        """Return the nodes that can't start, with the reasons."""
        find_unrecoverable(self._supervisor, names, self._failed)
        return {
            name: "\n  | ".join([why.words, *self.last_log_lines(name)])
            for name, why in self._failed.items()
        }

    def last_log_lines(self, name: str) -> list[str]:
        """Return the last log line of a node, if any."""
        return self._cluster.last_log_lines(name)

    def observe(self) -> ClusterView:
        """Return the state of all nodes."""
        return observe_once(self._paths, self._state)

    def have_caught_up(self, names: list[str]) -> bool:
        """Return whether all these nodes report that they have caught up."""
        with closing(self._cluster.prober(self._state)) as prober:
            statuses = prober.statuses(names, 0.2)
        return all(Status.of(statuses.get(name, {})).caught_up for name in names)


def await_quiet(paths: Paths, state: ClusterState, seconds: float) -> None:
    """Wait until no membership change is under way.

    With durability ``memory``, a restarted node joins as a learner. Until it is a voter again, no
    other node may stop.

    Raises:
        Unfinished: a change was still under way after ``seconds``.
    """
    effects = MembershipEffects(paths, state)
    for _ in polling(seconds, QUIET_POLL_SECONDS):
        if (members := effects.members()).quiet:
            return
    joining = ", ".join(member.id for member in members.members if member.joins)
    error = Unfinished(
        f"{joining or 'the restarted node'} has not become a voter within {seconds:g} s",
        hint=f"{PROGRAM} status   shows the state of all nodes",
    )
    raise effects.observe().add_faults_to(error)
