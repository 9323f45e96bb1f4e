"""Writes the settings file of each node before it starts.

A node's file has the settings with which that node has started, so that it can also start after a
crash. It gets edited settings only when a command starts or restarts it for them, except for the
settings of the cache, which it follows while it runs.

A node that joins a running cluster gets the settings that `up` has last accepted. It keeps the
timings of the other nodes, unless `up` is about to restart them with new timings.
"""

import os
from collections.abc import Mapping
from typing import Any

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.settings import (
    LIVE_SETTINGS,
    SETTINGS_FORMAT,
    SLOW_MOTION_FILE,
    SharedSettings,
    from_sections,
    to_sections,
)

from ...admin.cluster import NodeRecord
from ...errors import BadConfiguration
from ...files import format_json, replace_if_changed
from ..config.spec import Spec
from .authentication import prepare_credentials
from .paths import Paths
from .state import ClusterState


def write_settings(
    paths: Paths,
    state: ClusterState,
    spec: Spec,
    running: Mapping[str, SharedSettings] | None = None,
) -> list[str]:
    """Write the settings of every node; return the names of the nodes whose settings changed.

    The ``running`` nodes keep these settings, and only get the new settings of the cache.
    """
    if state.slow > 1:
        replace_if_changed(paths.run / SLOW_MOTION_FILE, format_json({"slow": state.slow}))
    else:
        (paths.run / SLOW_MOTION_FILE).unlink(missing_ok=True)
    kept = {name: with_cache_of(spec, old) for name, old in (running or {}).items()}
    return _write_all(paths, state, kept, spec)


def with_cache_of(spec: Spec, old: SharedSettings) -> SharedSettings:
    """Return the ``old`` settings with the edits that need no restart."""
    live = {field: getattr(spec, field) for field in LIVE_SETTINGS.values()}
    return msgspec.structs.replace(old, **live)


def extend_settings(paths: Paths, state: ClusterState, new: SharedSettings | None = None) -> None:
    """Write the present members into the file of every node.

    A node without a file gets the ``new`` settings; by default, the settings of another node.

    Raises:
        BadConfiguration: no existing file can be read.
    """
    kept = {node.name: old for node in state.nodes if (old := stored_settings(paths, node.name))}
    if not kept:
        raise BadConfiguration(
            f"{paths.run} has no settings of a node", hint=f"{PROGRAM} up   writes them again"
        )
    _write_all(paths, state, kept, new or next(iter(kept.values())))


def outdated_settings(
    paths: Paths, state: ClusterState, names: list[str]
) -> dict[str, SharedSettings]:
    """Return the settings in the files of these nodes, if they differ from ``state.settings``."""
    accepted = settings_of(state.settings)
    stored = {name: stored_settings(paths, name) for name in names if accepted}
    return {name: old for name, old in stored.items() if old and old != accepted}


def update_settings(paths: Paths, state: ClusterState, names: list[str]) -> None:
    """Give ``state.settings`` to nodes that are about to start."""
    if accepted := settings_of(state.settings):
        for name in outdated_settings(paths, state, names):
            _write(paths, state, state.node(name), accepted)


def update_joining_settings(paths: Paths, state: ClusterState, names: list[str]) -> None:
    """Like :func:`update_settings`, but keep the heartbeat and the election timeouts of the files.

    A joining node with shorter timeouts than the others would keep starting elections.
    """
    if accepted := settings_of(state.settings):
        for name, old in outdated_settings(paths, state, names).items():
            settings = msgspec.structs.replace(
                accepted,
                heartbeat_ms=old.heartbeat_ms,
                election_timeout_min_ms=old.election_timeout_min_ms,
                election_timeout_max_ms=old.election_timeout_max_ms,
            )
            _write(paths, state, state.node(name), settings)


def stored_settings(paths: Paths, name: str) -> SharedSettings | None:
    """Return the settings in the file of a node; None if it can't be read."""
    try:
        stored = msgspec.json.decode(paths.settings(name).read_bytes(), type=dict)
    except (OSError, msgspec.DecodeError):
        return None
    return settings_of(from_sections(stored))


def settings_of(values: Mapping[str, Any]) -> SharedSettings | None:
    """Return the settings among these values; None if there are none, or they are invalid."""
    known = {field: values[field] for field in values.keys() & SharedSettings.__struct_fields__}
    try:
        return msgspec.convert(known, SharedSettings) if known else None
    except msgspec.ValidationError:
        return None


def _write_all(
    paths: Paths, state: ClusterState, kept: Mapping[str, SharedSettings], new: SharedSettings
) -> list[str]:
    if state.authentication:
        prepare_credentials(paths, [node.name for node in state.nodes])
    nodes = state.nodes
    return [node.name for node in nodes if _write(paths, state, node, kept.get(node.name, new))]


def _write(paths: Paths, state: ClusterState, node: NodeRecord, shared: SharedSettings) -> bool:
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
        **to_sections(shared),
    }
    if state.authentication:
        settings["keys"] = paths.from_run(paths.credentials)
    others = [other.peer for other in state.nodes if other is not node]
    if others:  # the node asks these to join again if it has lost its state
        settings["join"] = {"peers": others}
    return replace_if_changed(paths.settings(node.name), format_json(settings))
