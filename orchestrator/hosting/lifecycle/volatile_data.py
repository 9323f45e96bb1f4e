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
from ...errors import BadConfiguration, UsageError
from ..config.spec import Spec
from ..folder.data_folders import delete_all
from ..folder.paths import Paths
from ..folder.restart_advice import (
    empty_cluster,
    keeping_keys,
    rebuild_from_snapshot,
    restart_of_nodes,
)
from ..folder.state import MEMORY, ClusterState, load, save
from ..guard import require_disposable
from ..supervision.supervisor import Supervisor
from .stop import kill_leftovers


def reset_if_data_lost(paths: Paths, spec: Spec, notify: Callable[[str], None]) -> None:
    """Make a new cluster if the data was in memory and no node runs; the caller holds the lock.

    The nodes stay the same. The cluster gets a new id, so that nothing of the old one can join.

    Raises:
        BadConfiguration: ``durability`` was changed from or to ``memory``, which would lose data.
    """
    state = load(paths)
    if state is None or not state.bootstrapped:
        return
    alive = any(child.has_process for child in Supervisor(paths).children().values())
    require_same_durability(state, spec, alive=alive)
    if state.durability != MEMORY or alive:
        return
    kill_leftovers(state.run_id)
    require_disposable(paths, only_of=state.cluster_id)
    delete_all(paths.nodes)
    paths.nodes.mkdir(mode=0o700, exist_ok=True)
    state.renew()
    save(paths, state)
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
            hint=restart_of_nodes(state),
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
    return (
        state is not None
        and state.durability == MEMORY
        and any(child.has_process for child in Supervisor(paths).children().values())
    )


def require_same_durability(state: ClusterState, spec: Spec, *, alive: bool) -> None:
    """Refuse a change of ``durability`` that would lose data. ``alive``: some node runs."""
    if (state.durability == MEMORY) == (spec.durability == MEMORY):
        return
    if spec.durability == MEMORY:
        raise BadConfiguration(
            "storage.durability: memory does not use the data that the nodes have on disk",
            hint=f"durability: {state.durability}   keeps the data\n"
            f"or, while the cluster runs:  {keeping_keys(empty_cluster(state))}\n"
            f"{empty_cluster(state)}   deletes the data and makes a new cluster",
        )
    if alive:
        raise BadConfiguration(
            f"storage.durability: {spec.durability} needs a new cluster, because the running nodes "
            "have their data in memory",
            hint=rebuild_from_snapshot(state, is_in_memory=True),
        )
