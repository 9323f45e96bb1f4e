"""Turns the copy of a cluster's folder into a new cluster with the same data and other ports.

The addresses of the nodes are in the log and in every snapshot. So the copy can't just be started
on other ports: its data is exported and becomes the initial data of a new cluster.
"""

from collections.abc import Callable
from contextlib import ExitStack

from raftcache.storage.snapshot_export import export, read_export

from ...progress import ProgressNotes
from ..config.spec import Spec
from ..folder.offline_export import data_on_disk, open_snapshot
from ..folder.paths import Paths
from ..folder.state import ClusterState, load
from ..processes.ports import is_free, other_cluster_at
from ..processes.runs import run_in
from .new_cluster import create_from_snapshot
from .stop import delete_data
from .volatile_data import MEMORY


def move_from_used_ports(
    paths: Paths, spec: Spec, notify: Callable[[str], None], reservations: ExitStack
) -> None:
    """Move the data to a new cluster, if the cluster of another folder uses its ports.

    One of the folders may be a copy of the other. This does nothing if cluster.yaml fixes the
    ports. The caller holds the lock.

    Raises:
        CheckFailed: the data can't be read.
    """
    state = load(paths)
    if state is None or not state.bootstrapped or state.change is not None:
        return
    if spec.base_port == state.base_port or run_in(paths.run) is not None:
        return
    other = _user_of_ports(paths, state)
    if not other:
        return
    notify(f"the cluster in {other} uses the ports that the one in this folder had")
    if state.durability == MEMORY:
        delete_data(paths)
        paths.make()
        return
    source = paths.state / "copied.snapshot"
    source.unlink(missing_ok=True)
    notes = ProgressNotes(notify)
    data = data_on_disk(paths, state, notes)
    with open_snapshot(data, state.cluster_id, paths.state, notes) as reader:
        export(reader, str(source))
    delete_data(paths)
    paths.make()
    seed = read_export(str(source))
    try:
        create_from_snapshot(paths, spec, len(state.voters()), seed, source, reservations)
    finally:
        seed.close()
    source.unlink()
    notify("  so there is a new cluster here, with the same data and other ports")


def _user_of_ports(paths: Paths, state: ClusterState) -> str:
    """Return the folder of another cluster that uses a client port of this one; empty: none."""
    places = [int(node.client.rpartition(":")[2]) for node in state.nodes]
    found = (other_cluster_at(port, paths.run) for port in places if not is_free(state.host, port))
    return next(filter(None, found), "")
