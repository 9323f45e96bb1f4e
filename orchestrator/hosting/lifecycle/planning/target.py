"""Derives the state and the settings that a cluster has after `up`."""

from copy import deepcopy

import msgspec

from raftcache.settings import shared_values

from ....admin.cluster import PLANNED, UP
from ...config.spec import Spec
from ...folder.state import ClusterState, moved_state, new_state
from ...supervision.gateway import set_addresses
from ..differences import Change, changes_between
from .inputs import Observed, Request


def target_of(request: Request, seen: Observed) -> tuple[ClusterState, Spec]:
    """Return the state and the settings that the cluster should have after `up`.

    The state does not yet include the nodes that `up` adds. The settings include the slower timings
    of ``--slow``.
    """
    spec = request.spec
    state = _with_addresses(request, seen)
    state.cluster = spec.cluster
    state.authentication = spec.authentication
    state.durability = spec.durability
    state.base_port_auto = spec.base_port is None
    set_addresses(state, spec)
    for node in state.nodes:
        node.wanted = UP
    if request.nodes is not None or (spec.nodes == len(state.nodes) and state.change is None):
        state.nodes_in_file, state.is_size_intended = spec.nodes, True
    elif state.nodes_in_file is None:
        state.nodes_in_file = spec.nodes
    if not seen.running_nodes:  # Nodes of different speeds would keep losing the leader.
        state.slow = request.slow or state.slow_in_force
    spec = _slowed(spec, state.slow)
    state.settings = shared_values(spec)
    slowness = spec.election_timeout_max_ms / Spec().election_timeout_max_ms
    # Running nodes keep their timings until they are restarted.
    state.slowness = max(slowness, state.slowness if seen.is_running else 1.0)
    return state, spec


def identity_edits(old: ClusterState | None, new: ClusterState) -> dict[str, Change]:
    """Return the changes of ``cluster``, ``host`` and ``base_port``, keyed by these names."""
    before, after = (
        # The name is empty after cluster.json was rebuilt.
        {"cluster": state.cluster or new.cluster, "host": state.host}
        | {"base_port": str(state.base_port)}
        for state in (old or new, new)
    )
    return changes_between(before, after)


def has_moved(old: ClusterState | None, new: ClusterState) -> bool:
    """Return whether the nodes of an existing cluster get other addresses."""
    return bool(identity_edits(old, new).keys() - {"cluster"})


def _with_addresses(request: Request, seen: Observed) -> ClusterState:
    spec, old = request.spec, seen.state
    if old is None:
        return new_state(spec, request.nodes or spec.nodes, spec.base_port or seen.free_base_port)
    state = deepcopy(old)
    if state.change is not None and state.change.step == PLANNED:  # A repair undoes it.
        state.nodes = [node for node in state.nodes if node.name not in state.change.added]
        state.change = None
    if seen.has_lost_data:
        state.renew()
    # Clients know the ports that `auto` has chosen, so a passing program must not change them.
    may_leave = seen.is_displaced and (seen.other_cluster or not old.base_port_auto)
    base_port = spec.base_port or (seen.free_base_port if may_leave else old.base_port)
    is_same = (spec.host, base_port) == (old.host, old.base_port)
    return state if is_same else moved_state(state, spec.host, base_port)


def _slowed(spec: Spec, times: int) -> Spec:
    """Return the settings with the timings of `up --slow`."""
    return msgspec.structs.replace(
        spec,
        heartbeat_ms=spec.heartbeat_ms * times,
        election_timeout_min_ms=spec.election_timeout_min_ms * times,
        election_timeout_max_ms=spec.election_timeout_max_ms * times,
    )
