"""Compares the size of a cluster with ``nodes`` in its cluster.yaml."""

from importlib.util import find_spec

from raftcache.common.text.program import PROGRAM

from ...errors import BadConfiguration
from ..config.cluster_file import read_spec
from ..folder.paths import Paths
from ..folder.state import ClusterState


def read_nodes_in_file(paths: Paths, state: ClusterState) -> int | None:
    """Return the present value of ``nodes``; None if the file can't be read."""
    file = paths.state / state.file if state.file and paths.file is None else paths.file
    try:
        return read_spec(file).spec.nodes if file and find_spec("yaml") else None
    except BadConfiguration:
        return None


def size_warning(paths: Paths, state: ClusterState, wanted: int) -> list[str]:
    """Return a warning if the cluster does not have the size that cluster.yaml wants."""
    size = len(state.nodes)
    if wanted == size or state.change is not None:
        return []
    command = "up" if state.missing_nodes(wanted) else f"scale {wanted}"
    found = f"{paths.file_name} says nodes: {wanted}, but the cluster has {size}"
    return [f"{found};\n  {PROGRAM} {command}   changes that"]


def size_edit_warning(paths: Paths, state: ClusterState) -> list[str]:
    """Return the same warning, unless a command is known to have chosen the size."""
    wanted = read_nodes_in_file(paths, state)
    if wanted is None or (wanted == state.nodes_in_file and state.is_size_intended):
        return []
    return size_warning(paths, state, wanted)
