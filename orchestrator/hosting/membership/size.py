"""Reads ``nodes`` from cluster.yaml, for the commands that also work without that file."""

from importlib.util import find_spec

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
