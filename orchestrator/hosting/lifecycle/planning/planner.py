"""Decides what `up` does. The dry run, `status` and a rolling restart ask the same function."""

from collections.abc import Iterator

from ....display import counted
from ...config.spec import GATEWAY
from ...folder.state import ClusterState
from ...membership.plan import next_names
from .edits import Edits
from .inputs import Observed, Request
from .plan import Action, Plan, Step
from .refusals import find_refusals
from .target import has_moved, target_of

NOT_MOVED = (
    "the cluster gets a new id, so open watches lose their positions, and `snapshot save --keep` "
    "no longer deletes earlier backups"
)
_MOVABLE = "it is intact and the disk has space for a copy"


def make_plan(request: Request, seen: Observed) -> Plan:
    """Return the steps from the observed cluster to the requested one, without side effects."""
    state, spec = target_of(request, seen)
    refusals = find_refusals(request, seen, state)
    edits = Edits(request, seen, state, spec, refusals)
    return Plan(
        state=state,
        spec=spec,
        steps=[
            *seen.repairs,
            *_prepare_folders(request, seen, state),
            *_start_nodes(seen, state),
            *_apply_edits(seen, state, edits),
        ],
        changes=edits.applied(),
        left_out=edits.left_out(),
        refusals=refusals,
        warnings=[*request.warnings, *seen.warnings, *edits.warnings()],
        comparison=edits.comparison(),
        may_change=bool(seen.repairs or state.change),
        may_cure=edits.may_cure,
    )


def _prepare_folders(request: Request, seen: Observed, state: ClusterState) -> Iterator[Step]:
    """Yield the steps that give each node a folder with the right addresses."""
    if request.wipe:
        what = seen.wiped and f"{seen.wiped}, with all its data and logs"
        yield Step(Action.WIPE, f"delete {what or 'any files that an earlier cluster has left'}")
    elif seen.has_lost_data:
        yield Step(Action.RESET, "begin empty, because no node runs, and the data was in memory")
    elif has_moved(seen.state, state) and not state.bootstrapped:
        yield Step(Action.RESET, "delete the empty folders of an interrupted first start")
    elif has_moved(seen.state, state):
        place = f"{state.host} with base_port {state.base_port}"
        yield Step(Action.MOVE, f"move the data to {place}, if {_MOVABLE}; {NOT_MOVED}")
    if not state.bootstrapped:
        yield Step(Action.CREATE, f"create the folders of {counted(len(state.nodes), 'node')}")


def _start_nodes(seen: Observed, state: ClusterState) -> Iterator[Step]:
    if down := [node.name for node in state.nodes if node.name not in seen.running]:
        yield Step(Action.START, f"start {', '.join(down)}", down)
    if seen.view and (paused := [node.name for node in seen.view.nodes if node.state == "paused"]):
        yield Step(Action.RESUME, f"resume {', '.join(paused)}", paused)
    if seen.is_running and seen.is_gateway_paused:
        yield Step(Action.RESUME, "resume the gateway")


def _apply_edits(seen: Observed, state: ClusterState, edits: Edits) -> Iterator[Step]:
    """Yield the steps that apply the edits of cluster.yaml to running nodes.

    The restart of stuck nodes comes early, because all steps after it need a leader.
    """
    if eviction := edits.eviction():
        yield Step(Action.EVICT, eviction)
    if stuck := edits.stuck_restarts:
        words = f"restart {', '.join(stuck)} with the new settings, without waiting for a leader"
        yield Step(Action.RESTART_STUCK, words, stuck)
    if state.change is not None:
        yield Step(Action.FINISH_CHANGE, f"finish the interrupted `{state.change.words}`")
    yield from _update_gateway(seen, state)
    # New nodes come first, because they keep a small cluster available during the restarts.
    if added := next_names(state, edits.missing_nodes):
        yield Step(Action.ADD, f"add {counted(len(added), 'node')}", added)
    if names := edits.rolling_restarts:
        words = f"restart {', '.join(names)} with the new settings, one at a time"
        yield Step(Action.RESTART, words, names)


def _update_gateway(seen: Observed, state: ClusterState) -> Iterator[Step]:
    is_running = GATEWAY in seen.running
    if state.has_gateway and not is_running:
        yield Step(Action.START_GATEWAY, "start the gateway")
    elif is_running and not state.has_gateway:
        yield Step(Action.STOP_GATEWAY, "stop the gateway")
    elif is_running and seen.gateway_must_restart:
        yield Step(Action.RESTART_GATEWAY, "restart the gateway, which closes its connections")
