"""Writes the settings file of each node before it starts.

A node that joins a running cluster gets the settings of the other nodes, even if cluster.yaml has
changed, because all nodes need the same timings.
"""

import os
from typing import Any

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.settings import SECTIONS, SETTINGS_FORMAT, SLOW_MOTION_FILE, to_sections

from ...admin.cluster import NodeRecord
from ...errors import BadConfiguration
from ...files import format_json, replace_if_changed
from ..config.spec import Spec
from .authentication import prepare_credentials
from .paths import Paths
from .state import ClusterState


def write_settings(paths: Paths, state: ClusterState, spec: Spec) -> list[str]:
    """Write the settings of every node; return the names of the nodes whose settings changed."""
    if state.slow > 1:
        replace_if_changed(paths.run / SLOW_MOTION_FILE, format_json({"slow": state.slow}))
    else:
        (paths.run / SLOW_MOTION_FILE).unlink(missing_ok=True)
    return _write_all(paths, state, to_sections(spec))


def extend_settings(paths: Paths, state: ClusterState) -> None:
    """Write the settings of every node again, with the shared sections of the existing files.

    Raises:
        BadConfiguration: no existing file can be read.
    """
    _write_all(paths, state, _shared(paths, state))


def _write_all(paths: Paths, state: ClusterState, shared: dict[str, Any]) -> list[str]:
    if state.authentication:
        prepare_credentials(paths, [node.name for node in state.nodes])
    return [node.name for node in state.nodes if _write(paths, state, node, shared)]


def _shared(paths: Paths, state: ClusterState) -> dict[str, Any]:
    for node in state.nodes:
        try:
            found = msgspec.json.decode(paths.settings(node.name).read_bytes())
            return {section: found[section] for section in SECTIONS if section in found}
        except (OSError, msgspec.DecodeError, KeyError, TypeError):
            continue
    raise BadConfiguration(
        f"{paths.run} has no settings of a node", hint=f"{PROGRAM} up   writes them again"
    )


def _write(paths: Paths, state: ClusterState, node: NodeRecord, shared: dict[str, Any]) -> bool:
    """Write the settings of a node; return whether they have changed."""
    socket = paths.admin_socket(node.name)
    settings = {
        "format": SETTINGS_FORMAT,
        "cluster": state.cluster,
        "cluster_id": state.cluster_id,
        "node_id": node.name,
        "incarnation": node.incarnation,
        "run_id": state.run_id,
        # Relative to the node's working directory, so that the cluster's folder can be renamed.
        "directory": os.path.relpath(paths.data(node.name), paths.run),
        "client_endpoint": node.client,
        "peer_endpoint": node.peer,
        "events_endpoint": node.events,
        "admin_endpoint": f"ipc://{socket.name if socket.parent == paths.run else socket}",
        **shared,
    }
    if state.authentication:
        settings["keys"] = paths.from_run(paths.credentials)
    others = [other.peer for other in state.nodes if other is not node]
    if others:  # the node asks these to join again if it has lost its state
        settings["join"] = {"peers": others}
    return replace_if_changed(paths.settings(node.name), format_json(settings))
