"""Observes the builds and the settings of a cluster's processes, quickly enough for `status`."""

from contextlib import suppress
from importlib.util import find_spec

import msgspec

from raftcache.common.build import PACKAGE, build_in
from raftcache.common.system.process_state import sample
from raftcache.common.system.resources import hard_file_limit
from raftcache.settings import shared_values
from raftcache.sizing import VALUES_IN_HISTORY
from raftcache.storage.files import OS_FILES

from ....admin.observe.view import ClusterView
from ....errors import BadConfiguration
from ...config.cluster_file import read_spec
from ...config.spec import GATEWAY, SEGMENTS_PER_NODE, Spec
from ...config.table import settings_as_text
from ...config.users import require_accounts
from ...folder.node_settings import settings_of, stored_settings
from ...folder.own_file import records_file, require_own_file
from ...folder.paths import Paths
from ...folder.state import MEMORY, ClusterState
from ...membership.size import read_nodes_in_file
from ...supervision import gateway
from ...supervision.supervisor import Supervisor
from ..differences import Comparison
from .edits import size_difference
from .inputs import Observed, Request
from .plan import Refusal
from .planner import make_plan
from .target import target_of


def observe_processes(
    paths: Paths, request: Request, state: ClusterState, view: ClusterView | None
) -> Observed:
    """Observe the builds and the settings of the processes, without checking ports or data.

    Pass None as ``view`` if no process answers. The result then has only their stored settings.
    """
    supervisor = Supervisor(paths)
    seen = Observed(state=state, view=view, records_file=records_file(paths, state))
    seen.restart_policy = supervisor.restart_policy()
    seen.file_limit = hard_file_limit()
    for node in state.nodes:
        if stored := stored_settings(paths, node.name):
            seen.node_settings[node.name] = stored
            seen.settings[node.name] = settings_as_text(shared_values(stored))
    seen.settings[GATEWAY] = gateway.stored_settings(paths, state)
    if view is not None and (process := supervisor.process()):
        seen.supervisor = process
        seen.supervisor_file_limit = hard_file_limit(process.pid)
        package = supervisor.package(process) or PACKAGE
        seen.starts_other_build = package != PACKAGE and build_in(package) != request.build
        _observe_nodes(seen, view)
        _observe_gateway(paths, seen, state)
        if MEMORY not in {state.durability, request.spec.durability}:
            with suppress(OSError):  # The folder may have been deleted.
                free = OS_FILES.free_bytes(str(paths.nodes))
                seen.missing_bytes_for_move = max(0, _move_bytes(request.spec, seen, view) - free)
    compare_gateway(paths, request, seen)
    return seen


def compare_gateway(paths: Paths, request: Request, seen: Observed) -> None:
    """Record in ``seen`` which settings the gateway would get, and whether it must restart."""
    state, spec = target_of(request, seen)
    seen.wanted_gateway = gateway.wanted_settings(paths, state, spec)
    if GATEWAY in seen.builds and state.has_gateway:
        seen.gateway_must_restart = gateway.must_restart(paths, state, spec, seen.view)
        if not (seen.running_nodes or seen.starts_other_build):  # All nodes get the new build.
            seen.gateway_must_restart |= seen.builds[GATEWAY] != request.build
    elif GATEWAY in seen.running and state.has_gateway:
        seen.gateway_must_restart = gateway.must_restart_once_started(paths, state, spec)


def _move_bytes(spec: Spec, seen: Observed, view: ClusterView) -> int:
    """Estimate the disk space for `down` and a move, from the sizes that the nodes report.

    A move writes a snapshot with the keys and their history, and copies it for each node. Before
    that, each node may write a snapshot of its own when it stops.
    """
    nodes, snapshot_bytes = len(view.nodes), 0
    for name, status in view.reported.items():
        old = seen.node_settings.get(name, spec)
        history_bytes = max(old.history_bytes, VALUES_IN_HISTORY * old.value_bytes)
        if not status.snapshot_index:  # The log still has every change.
            history_bytes = min(history_bytes, status.sizes.wal_bytes or 0)
        snapshot_bytes = max(snapshot_bytes, (status.sizes.bytes or 0) + history_bytes)
    return snapshot_bytes + nodes * (2 * snapshot_bytes + SEGMENTS_PER_NODE * spec.segment_bytes)


def _observe_nodes(seen: Observed, view: ClusterView) -> None:
    seen.running = [node.name for node in view.nodes if node.has_process]
    for name, status in view.reported.items():
        seen.builds[name] = status.build
        seen.settings[name] = settings_as_text(status.settings)
        if reported := settings_of(status.settings):
            seen.node_settings[name] = reported


def _observe_gateway(paths: Paths, seen: Observed, state: ClusterState) -> None:
    child = Supervisor(paths).gateway()
    if child is None or not child.has_process:
        return
    seen.running.append(GATEWAY)
    seen.is_gateway_paused = bool((process := sample(child.pid)) and process.paused)
    build, settings = gateway.build_and_settings(paths, child)
    if build or (state.has_gateway and gateway.is_answering(state)):
        seen.builds[GATEWAY], seen.settings[GATEWAY] = build, settings


def compare(paths: Paths, state: ClusterState, view: ClusterView) -> Comparison:
    """Return what `up` would find outdated. Without a valid file, only builds are compared."""
    spec, problems = None, []
    try:
        if paths.file is not None and find_spec("yaml"):  # `status` works without the extra.
            require_own_file(Paths(paths.state, paths.file), state)  # also with only --state
            spec = read_spec(paths.file).spec
            require_accounts(spec.users)
    except BadConfiguration as error:
        problems.append(Refusal.of(error, [paths.file_name]))
    request = Request(spec=spec or _unedited_spec(state), file_name=paths.file_name)
    seen = observe_processes(paths, request, state, view)
    if spec is None:
        seen = msgspec.structs.replace(
            seen, settings={}, restart_policy=None, supervisor_file_limit=None
        )
    seen.failed_checks = problems
    return make_plan(request, seen).comparison


def _unedited_spec(state: ClusterState) -> Spec:
    """Return a stand-in for an unusable cluster.yaml, from ``state`` and the defaults."""
    fields = ("cluster", "host", "base_port", "authentication", "durability")
    return Spec(**{field: getattr(state, field) for field in fields})


def size_edit_warning(paths: Paths, state: ClusterState) -> str:
    """Return a warning if ``nodes`` was edited in cluster.yaml but not applied; otherwise "".

    The warning names the command that applies the edit. The cluster need not run.
    """
    wanted = read_nodes_in_file(paths, state) or len(state.nodes)
    found = size_difference(paths.file_name, state, wanted)
    return "".join(refusal.warning for refusal in found if refusal.settings)
