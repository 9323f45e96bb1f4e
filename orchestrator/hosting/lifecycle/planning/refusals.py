"""The reasons for which `up` changes nothing, each with its remedies."""

from collections.abc import Iterator

from raftcache.common.upgrades import refusal_of
from raftcache.settings import DEFAULTS, shared_values

from ....display import counted, from_here
from ....errors import PortInUse
from ....units import format_size, write_size
from ...config.spec import GATEWAY
from ...config.table import settings_as_text
from ...folder.restart_advice import (
    Remedy,
    empty_cluster,
    full_restart,
    into_memory,
    rebuild_from_snapshot,
    restore_command,
)
from ...folder.state import MEMORY, ClusterState
from ...supervision.supervisor import DESCRIPTORS_BESIDE_CLIENTS
from ..differences import Change, changes_between
from .inputs import Observed, Request
from .plan import Refusal
from .target import has_moved, identity_edits, target_of


def find_refusals(request: Request, seen: Observed, state: ClusterState) -> list[Refusal]:
    """Return the reasons why `up` can't bring the observed cluster to the target ``state``.

    The order matters, because the user only sees the remedies of the first refusal. Problems that
    prevent a start come first, so that nobody is told to stop a cluster that can't start again.
    """
    found = [
        *seen.failed_checks,
        *_interrupted_command(seen),
        *_other_size(request, seen, state),
        *_missing_space_for_move(request, seen, state),
        *_unusable_ports(request, seen),
        *_missing_space(request, seen),
        *_too_few_descriptors(request, seen, state),
    ]
    if seen.state is not None and seen.state.bootstrapped:
        if seen.has_lost_majority:
            found += refusals_of_recovery(request, seen.state, " after the loss of a majority")
        found += _old_nodes(seen)
        found += _other_durability(request, seen.state, is_running=bool(seen.running_nodes))
        found += _unusual_cluster(request, seen, seen.state, state)
        found += _unknown_settings(request, seen)
    # With the old value of `restart`, the cluster can still get all its nodes back.
    waiting = refusal_while_running(request, seen, state)
    return found + [refusal for refusal in waiting if refusal.settings != ["restart"]]


def refusal_while_running(
    request: Request, seen: Observed, state: ClusterState
) -> Iterator[Refusal]:
    """Yield one refusal for all edits that need a stopped cluster, if this cluster runs."""
    edits = identity_edits(seen.state, state) | run_edits(request, seen)
    if edits and seen.is_running:
        remedies = [full_restart(seen.state), _undo(request, edits)]
        yield Refusal(_describe(edits, " while the cluster runs"), remedies, list(edits))


def refusals_of_recovery(
    request: Request, old: ClusterState, when: str = " in a recovery"
) -> list[Refusal]:
    """Return the edits that `recover` refuses, because it rebuilds the cluster as it was."""
    state, _ = target_of(request, Observed(state=old))
    edits = identity_edits(old, state)
    if request.spec.durability == MEMORY != old.durability:
        edits["storage.durability"] = Change(old.durability, MEMORY)
    remedy = _undo(request, edits)._replace(commands=("recover",), effect="and repeat the edit")
    return [Refusal(_describe(edits, when), [remedy], list(edits))] if edits else []


def run_edits(request: Request, seen: Observed) -> dict[str, Change]:
    """Return the edits of ``authentication`` and ``restart``.

    These settings can only change when supervisord and all nodes are restarted together.
    """
    spec = request.spec
    before = {
        "authentication": str((seen.state or spec).authentication).lower(),
        "restart": seen.restart_policy or spec.restart,
    }
    after = {"authentication": str(spec.authentication).lower(), "restart": spec.restart}
    return changes_between(before, after)


def _undo(request: Request, edits: dict[str, Change]) -> Remedy:
    """Return the remedy that puts the previous values back."""
    lines = tuple((name, edit.running) for name, edit in edits.items())
    return Remedy(effect="to undo the edit", edits=lines, file=request.file_name)


def _describe(edits: dict[str, Change], condition: str) -> str:
    lines = [f"{name}: {edit.wanted} can't replace {edit.running}" for name, edit in edits.items()]
    return "\n".join(line + condition for line in lines)


def _other_durability(
    request: Request, old: ClusterState, *, is_running: bool
) -> Iterator[Refusal]:
    """Yield a refusal if a change from or to ``memory`` would lose the data."""
    wanted, size = request.spec.durability, _new_size(request, old)
    edits = {"storage.durability": Change(old.durability, wanted)}
    if wanted == MEMORY != old.durability:
        yield Refusal(
            "storage.durability: memory does not use the data that the nodes have on disk",
            [into_memory(size, is_running=is_running), _undo(request, edits), empty_cluster(size)],
            list(edits),
        )
    elif old.durability == MEMORY != wanted and is_running:
        yield Refusal(
            f"storage.durability: {wanted} needs a new cluster, because the running nodes have "
            "their data in memory",
            [rebuild_from_snapshot(size, is_in_memory=True), _undo(request, edits)],
            list(edits),
        )


def _new_size(request: Request, old: ClusterState) -> int:
    """Return the number of nodes to advise for a cluster that replaces ``old``.

    This is ``nodes`` of cluster.yaml, unless a command such as `scale` has chosen another size
    since the last edit of that setting.
    """
    wanted = request.spec.nodes
    return len(old.voters()) if wanted == old.nodes_in_file and old.is_size_intended else wanted


def _write(request: Request, setting: str, value: object, effect: str = "") -> Remedy:
    return Remedy(effect=effect, edits=((setting, str(value)),), file=request.file_name)


def _old_nodes(seen: Observed) -> Iterator[Refusal]:
    if seen.view and (refusal := refusal_of(seen.view.builds)):
        yield Refusal(refusal, [full_restart(seen.state)])


def _interrupted_command(seen: Observed) -> Iterator[Refusal]:
    if seen.is_recovering:
        yield Refusal(
            "a recovery was interrupted, so some nodes have no data",
            [Remedy(("recover",), "completes it; or put the lost folders back, and repeat `up`")],
        )
    elif (old := seen.state) and old.restoring:
        size, keep_ttl = len(old.nodes), old.restoring_keeps_ttl
        restore = restore_command(from_here(old.restoring), size, keep_ttl=keep_ttl)
        yield Refusal(
            "restoring a snapshot was interrupted, so some nodes have no data",
            [restore._replace(effect="restores it again"), empty_cluster(size)],
        )


def _other_size(request: Request, seen: Observed, state: ClusterState) -> Iterator[Refusal]:
    nodes, size = request.nodes, len(state.nodes)
    if seen.state is not None and nodes is not None and nodes != size:
        yield Refusal(
            f"the cluster here has {counted(size, 'node')}, not {nodes}; --nodes can't change that",
            [Remedy(("up", f"scale {nodes}"), "changes it"), empty_cluster(nodes)],
        )


def _unusable_ports(request: Request, seen: Observed) -> Iterator[Refusal]:
    for setting, reason in seen.used_ports.items():
        if setting != "base_port":
            other_port = _write(request, setting, "auto", "to follow base_port")
        else:
            other_port = _write(request, setting, seen.suggested_base_port, "to use free ports")
            if seen.is_running and not seen.missing_bytes_for_move:
                restart = full_restart(seen.state)
                other_port = other_port._replace(commands=restart.commands, effect=restart.effect)
        stops = tuple(f"down --run {run_id}" for run_id in seen.other_runs.get(setting, ()))
        effect = "stops that cluster; its data is kept, except with `durability: memory`"
        remedies = [Remedy(stops, effect if stops else "end that program"), other_port]
        yield Refusal(reason, remedies, [setting], PortInUse)
    for setting, address in seen.unusable_addresses.items():
        yield Refusal(
            f"{setting}: {address} is in use, or is not an address of this host",
            [Remedy(effect=f"choose another address in {request.file_name}")],
            [setting],
        )


def _missing_space(request: Request, seen: Observed) -> Iterator[Refusal]:
    if not seen.missing_bytes:
        return
    wanted = request.spec.segment_bytes
    remedies = [Remedy(effect="free that space")]
    old = min(settings.segment_bytes for settings in seen.node_settings.values() or [DEFAULTS])
    if old < wanted:
        remedies.append(_write(request, "storage.segment", write_size(old)))
    yield Refusal(
        f"the disk of the nodes needs at least {format_size(seen.missing_bytes)} more free space "
        f"for their logs (storage.segment: {write_size(wanted)})",
        remedies,
        ["storage.segment"],
    )


def _missing_space_for_move(
    request: Request, seen: Observed, state: ClusterState
) -> Iterator[Refusal]:
    """Yield other advice than `down` if the move might then fail.

    Only a running cluster has this estimate, and it can't move anyway. So no move is refused here.
    """
    if seen.missing_bytes_for_move and has_moved(seen.state, state):
        edits, size = identity_edits(seen.state, state), format_size(seen.missing_bytes_for_move)
        reason = f"the disk of the nodes needs up to {size} more free space to move the data"
        remedies = [Remedy(effect="free that space, and repeat `up`"), _undo(request, edits)]
        yield Refusal(reason, remedies, list(edits))


def _too_few_descriptors(
    request: Request, seen: Observed, state: ClusterState
) -> Iterator[Refusal]:
    """Yield a refusal if the nodes may not open enough files for ``limits.clients``.

    Nodes inherit the limit of supervisord. A new supervisord inherits the limit of this command.
    """
    needed = request.spec.clients + DESCRIPTORS_BESIDE_CLIENTS
    keeps_supervisor = seen.is_running and not any(refusal_while_running(request, seen, state))
    limit = seen.supervisor_file_limit if keeps_supervisor else seen.file_limit
    if limit is None or limit >= needed:
        return
    fewer = _write(request, "limits.clients", max(1, limit - DESCRIPTORS_BESIDE_CLIENTS))
    if seen.file_limit is None or seen.file_limit >= needed:
        remedies = [full_restart(seen.state), fewer]
    else:
        then = "; the cluster then needs a restart" if seen.is_running else ""
        remedies = [fewer, Remedy(effect=f"raise the limit (ulimit -Hn {needed}){then}")]
    source = "the running cluster was started with" if keeps_supervisor else "this host allows"
    reason = f"limits.clients: needs {needed} file descriptors per node, and {source} {limit}"
    yield Refusal(reason, remedies, ["limits.clients"])


def _unusual_cluster(
    request: Request, seen: Observed, old: ClusterState, state: ClusterState
) -> Iterator[Refusal]:
    edits = identity_edits(old, state)
    # A copy of a folder must leave the ports of its original, whichever release has made it.
    is_copy = seen.other_cluster and list(edits) == ["base_port"]
    if old.durability == MEMORY or not edits:
        return  # The edit waits for the next stop, after which there is no data to protect.
    if not (seen.records_file or is_copy):
        why = f"the cluster here does not record {request.file_name} as its own file"
    else:
        why = seen.move_obstacle if has_moved(old, state) else ""
    if why:
        rebuild = rebuild_from_snapshot(_new_size(request, old), is_in_memory=False)
        remedies = [rebuild, _undo(request, edits)]
        yield Refusal(_describe(edits, f", because {why}"), remedies, list(edits))


def _unknown_settings(request: Request, seen: Observed) -> Iterator[Refusal]:
    """Yield a refusal if cluster.yaml has a setting that is too new for the nodes.

    supervisord may start the nodes from an older installation, which rejects unknown settings.
    """
    if not seen.starts_other_build:
        return
    defaults, wanted = (settings_as_text(shared_values(spec)) for spec in (DEFAULTS, request.spec))
    known = [settings for name, settings in seen.settings.items() if settings and name != GATEWAY]
    edited = changes_between(defaults, wanted)
    if unknown := [name for name in edited if any(name not in settings for settings in known)]:
        reason = f"{', '.join(unknown)}: unknown to the older installation that starts the nodes"
        yield Refusal(reason, [full_restart(seen.state)], unknown)
