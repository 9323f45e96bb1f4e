"""Rules for clusters with ``durability: memory``.

A node that ends loses everything, including its vote. It comes back as a new incarnation, and gets
the data from the other nodes. Once no node runs, the data is lost, and the next `up` makes a new
cluster.
"""

from collections.abc import Callable

from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM

from ...admin.observe.view import ClusterView
from ...display import counted
from ...errors import UsageError
from ..folder.data_folders import delete_all
from ..folder.paths import Paths
from ..folder.restart_advice import (
    restart_of_nodes,
)
from ..folder.state import MEMORY, ClusterState, load
from ..guard import require_disposable
from ..processes.runs import run_in
from ..supervision.supervisor import Supervisor
from .stop import kill_leftovers


def reset_folders(paths: Paths, state: ClusterState, notify: Callable[[str], None]) -> None:
    """Delete the folders of nodes that have no data, for a new cluster; the caller holds the lock.

    Raises:
        BadConfiguration: a folder has the data of another cluster.
    """
    kill_leftovers(state.run_id)
    require_disposable(paths, only_of=state.cluster_id)
    delete_all(paths.nodes)
    paths.nodes.mkdir(mode=0o700, exist_ok=True)
    if state.bootstrapped:
        notify("no node was running, so the data in memory is lost: this is a new, empty cluster")


def require_surviving_majority(state: ClusterState, names: list[str], verb: str) -> None:
    """Refuse to stop a majority of the nodes at once if the data is in memory.

    Raises:
        UsageError: the data would be lost.
    """
    voters = set(state.voters())
    if state.durability == MEMORY and len(voters - set(names)) < state.quorum():
        raise UsageError(
            f"{verb} of {counted(len(names), 'node')} at once would lose all data "
            "(durability: memory)",
            hint=str(restart_of_nodes(state)),
        )


def require_surviving_copies(state: ClusterState, view: ClusterView, names: list[str]) -> None:
    """Refuse a restart of nodes on which the majority depends, as others have lost their memory.

    Raises:
        UsageError: the data would be lost.
    """
    if state.durability != MEMORY:
        return
    running = [node for node in view.nodes if node.voter and node.has_process]
    with_data = {
        node.name for node in running if node.reported.role != "joining" and not node.reported.joins
    }
    if with_data.intersection(names) and len(with_data.difference(names)) < state.quorum():
        raise UsageError(
            f"a restart of {join_names(names)} would lose all data, because too few other nodes "
            "have it (durability: memory)",
            hint="\n".join(view.diagnose().advice()) or f"{PROGRAM} wait --for ready",
        )


def stop_loses_data(paths: Paths) -> bool:
    """Return whether `down` would lose data now."""
    state = load(paths)
    if state is None or state.durability != MEMORY:
        return False
    if children := Supervisor(paths).children():
        return any(child.has_process for child in children.values())
    return run_in(paths.run) is not None  # Its supervisord does not answer.
