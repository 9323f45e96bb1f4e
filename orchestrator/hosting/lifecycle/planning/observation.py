"""Observes all that `up` must know before its first step, and changes nothing."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import msgspec

from raftcache.common.network.addresses import split_address
from raftcache.common.system.lua_package import NO_LUA, has_lua
from raftcache.common.system.process_state import sample
from raftcache.common.system.resources import hard_file_limit
from raftcache.storage.files import OS_FILES

from ....admin.cluster import PLANNED, STOPPED
from ....errors import BadConfiguration
from ...access import describe_users, observe_once, supervisor_unreachable
from ...config.cluster_file import read_spec
from ...config.spec import GATEWAY, SEGMENTS_PER_NODE, Spec
from ...config.users import require_accounts
from ...folder.authentication import require_usable_names
from ...folder.data_folders import files_below, has_files, node_folders
from ...folder.own_file import require_own_file
from ...folder.paths import Paths
from ...folder.state import MEMORY, NODE_NUMBERS, ClusterState, load, load_if_intact, new_record
from ...guard import require_disposable, require_visible
from ...membership.plan import next_names
from ...processes.ports import is_free, is_used_by_others, other_cluster_at, other_runs_at
from ...processes.process import processes_of_run
from ...processes.runs import Run, program_pids, run_in
from ...supervision.gateway import check_certificate
from ...supervision.password import password_warnings, require_password
from ...supervision.supervisor import Supervisor
from ..move import is_move_interrupted, move_obstacle, seems_intact
from ..new_cluster import free_base_port, require_file, require_no_data, reserve_again
from ..stop import describe_data, processes_running
from .inputs import Observed, Request
from .plan import Action, Refusal, Step
from .processes import compare_gateway, observe_processes
from .target import has_moved, target_of

ANSWER_SECONDS_MAX = 5.0
"""Time for a running node to report its settings."""


def read_request(
    paths: Paths, *, nodes: int | None = None, wipe: bool = False, slow: int | None = None
) -> Request:
    """Read cluster.yaml, or raise BadConfiguration. All plans of one command use this reading."""
    parsed = read_spec(require_file(paths))
    request = Request(spec=parsed.spec, file_name=paths.file_name, warnings=parsed.warnings)
    return msgspec.structs.replace(request, nodes=nodes, wipe=wipe, slow=slow)


def observe_cluster(
    paths: Paths, request: Request, reservations: ExitStack | None = None
) -> Observed:
    """Inspect the state folder, the processes and the host, for the planner.

    ``reservations`` keeps other clusters from choosing the same ports until it is closed.

    Raises:
        OrchestratorError: the folder or its processes can't be inspected, or they belong to
            another cluster.yaml.
    """
    run = run_in(paths.run)
    seen = _observe_for_wipe(paths, run) if request.wipe else _observe_existing(paths, request, run)
    # A wipe frees ports, so `auto` chooses only afterwards.
    chooses_later = request.spec.base_port is None and seen.free_base_port
    if not chooses_later:
        _choose_ports(paths, request, seen, reservations)
    state, spec = target_of(request, seen)
    if not chooses_later:
        _observe_ports(paths, spec, seen, state)
    if seen.state is not None and has_moved(seen.state, state):
        seen.move_obstacle = move_obstacle(paths, seen.state, is_copy=bool(seen.other_cluster))
        compare_gateway(paths, request, seen)
    if (old := seen.state) and (seen.move_obstacle or spec.durability == MEMORY):
        intact = [n for n in old.voters() if n in seen.running or seems_intact(paths, old, n)]
        seen.has_lost_majority = old.durability != MEMORY and len(intact) < old.quorum()
    if spec.durability != MEMORY:
        seen.missing_bytes = _missing_bytes(paths, spec, seen, state)
    seen.warnings = password_warnings(state) + ([NO_LUA] if state.redis and not has_lua() else [])
    with _noting_failure(seen):
        require_accounts(spec.users)
        check_certificate(paths, spec)
        require_password(paths, spec, is_running=seen.is_running)
        if spec.authentication:
            require_usable_names(node.name for node in state.nodes)
    return seen


@contextmanager
def _noting_failure(seen: Observed) -> Iterator[None]:
    try:
        yield
    except BadConfiguration as error:
        seen.failed_checks.append(Refusal.of(error))


def _observe_for_wipe(paths: Paths, run: Run | None) -> Observed:
    old = load_if_intact(paths)
    seen = Observed(file_limit=hard_file_limit())
    require_disposable(paths, run_id=run.run_id if run else old.run_id if old else "")
    if old or paths.cluster_json.exists() or has_files(paths.nodes):
        seen.wiped = describe_data(paths, old)
    if old and old.base_port_auto:
        seen.free_base_port = old.base_port
    return seen


def _observe_existing(paths: Paths, request: Request, run: Run | None) -> Observed:
    state = load(paths)
    if run is None:
        require_visible(paths, state.run_id if state else "")
    process = run and sample(run.supervisor.pid)
    answers = bool(process and not process.paused and Supervisor(paths).is_running())
    if state is None:
        seen = Observed(file_limit=hard_file_limit())
        with _noting_failure(seen):
            require_no_data(paths)
    else:
        require_own_file(Paths(paths.state, paths.file), state)  # also if only --state was given
        view = None
        if run is not None and answers:
            state.run_id, state.supervisor = run.run_id, run.supervisor
            view = observe_once(paths, state, ANSWER_SECONDS_MAX)
        seen = observe_processes(paths, request, state, view)
    if run is not None and not answers:
        if not paths.supervisor_socket.exists() and processes_running(run.run_id, "raftcache.node"):
            raise supervisor_unreachable(paths)
        seen.running = list(program_pids(run))
        seen.repairs.append(Step(Action.REACH_SUPERVISOR, "wait until supervisord answers"))
    seen.repairs += _repairs(paths, seen, run)
    seen.is_recovering = paths.recovery_snapshot.exists()
    return seen


def _repairs(paths: Paths, seen: Observed, run: Run | None) -> Iterator[Step]:
    state = seen.state
    if state and (names := [n for n in seen.running_nodes if state.node(n).wanted == STOPPED]):
        yield Step(
            Action.AWAIT_STOP, f"finish the interrupted restart of {', '.join(names)}", names
        )
    if run is None and state is not None and state.run_id and processes_of_run(state.run_id):
        yield Step(Action.KILL_LEFTOVERS, "kill the processes that supervisord has left behind")
    if is_move_interrupted(paths):
        yield Step(Action.REPAIR_MOVE, "complete or undo an interrupted move to other addresses")
    if run is None and (paths.recovery_snapshot.parent.exists() or paths.recovered_snapshots()):
        yield Step(Action.CHECK_RECOVERY, "undo an unfinished recovery if folders were put back")
    if state is not None and state.change is not None and state.change.step == PLANNED:
        yield Step(Action.UNDO_CHANGE, f"undo the interrupted `{state.change.words}`")


def _choose_ports(
    paths: Paths, request: Request, seen: Observed, reservations: ExitStack | None
) -> None:
    """Find free ports for ``base_port: auto``, unless the cluster can keep its ports."""
    old, spec = seen.state, request.spec
    if old is not None and not seen.is_running and spec.base_port != old.base_port:
        ports = [port for name, _, port in old.ports() if name != GATEWAY or not old.base_port_auto]
        taken = [port for port in ports if _is_taken(paths, spec.host, port)]
        seen.is_displaced = bool(taken)
        others = (other_cluster_at(port, paths.run) for port in taken)
        seen.other_cluster = next(filter(None, others), "")
    if spec.base_port is None and (old is None or seen.is_displaced):
        nodes = max(request.nodes or spec.nodes, len(old.nodes) if old else 0)
        seen.free_base_port = free_base_port(paths, spec, nodes, reservations)
    elif old is not None and reservations is not None:
        reserve_again(old, reservations)


def _is_taken(paths: Paths, host: str, port: int) -> bool:
    """Return whether a port stays in use after the processes of this cluster have ended."""
    return not is_free(host, port) and is_used_by_others(port, paths.run)


def _observe_ports(paths: Paths, spec: Spec, seen: Observed, state: ClusterState) -> None:
    """Check the ports of all processes that `up` starts or adds."""
    held = {port for name, _, port in (seen.state or state).ports() if name in seen.running}
    # With `auto`, a new node avoids the ports that are in use.
    added = next_names(state, state.missing_nodes(spec.nodes) if spec.base_port else 0)
    records = [new_record(name, state.host, state.base_port + NODE_NUMBERS[name]) for name in added]
    grown = msgspec.structs.replace(state, nodes=[*state.nodes, *records])
    frees_own_ports = seen.wiped or seen.repairs
    fixed = {spec.gateway_port: "gateway.http", spec.redis_port: "gateway.redis"}
    by_setting: dict[str, list[tuple[str, str, int]]] = {}
    for name, purpose, port in grown.ports():
        if frees_own_ports and not is_free(state.host, port):
            held |= set() if is_used_by_others(port, paths.run) else {port}
        if port not in held:
            by_setting.setdefault(fixed.get(port, "base_port"), []).append((name, purpose, port))
    for setting, ports in by_setting.items():
        if lines := describe_users(state.host, ports):
            seen.used_ports[setting] = "\n".join(lines)
            seen.other_runs[setting] = other_runs_at([port for *_, port in ports], paths.run)
    if seen.used_ports:
        seen.suggested_base_port = free_base_port(paths, spec, len(grown.nodes))
        return
    for setting, address in (("gateway.http", state.gateway), ("gateway.redis", state.redis)):
        host, port = split_address(address)
        if host in {"", state.host} or is_free(host, port):
            continue
        is_own = port in held or (frees_own_ports and not is_used_by_others(port, paths.run))
        if not (is_own and is_free(host, 0)):  # Port 0 tells whether this host has the address.
            seen.unusable_addresses[setting] = address


def _missing_bytes(paths: Paths, spec: Spec, seen: Observed, state: ClusterState) -> int:
    """Return how many bytes of disk space are missing for new or larger log segments.

    A node allocates each segment in full. With several disks, the largest shortage is returned.
    """
    needs = {}
    for name in [*state.voters(), *next_names(state, state.missing_nodes(spec.nodes))]:
        if not state.bootstrapped or name not in state.voters():
            needs[paths.data(name)] = spec.segment_bytes
        else:
            old = seen.node_settings.get(name, spec).segment_bytes
            reused = 0 if has_moved(seen.state, state) else min(old, spec.segment_bytes)
            needs[paths.data(name)] = SEGMENTS_PER_NODE * (spec.segment_bytes - reused)
    for folder in [] if state.bootstrapped else node_folders(paths.nodes):
        for file in files_below(folder):  # A wipe frees it, or an interrupted start has made it.
            with suppress(FileNotFoundError):
                needs[folder] = needs.get(folder, 0) - file.stat().st_size
    missing: dict[int, int] = {}
    for folder in filter(needs.get, needs):
        existing = next(path for path in (folder, *folder.parents) if path.exists())
        device, free = existing.stat().st_dev, OS_FILES.free_bytes(str(existing))
        missing[device] = missing.get(device, -free) + needs[folder]
    return max([0, *missing.values()])
