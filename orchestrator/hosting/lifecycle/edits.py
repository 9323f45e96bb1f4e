"""The last steps of `up`: adds and restarts nodes until the cluster matches an edited cluster.yaml.

No progress is stored. The nodes report their settings, so another `up` finds what is left to do.
"""

import time
from collections.abc import Callable

import msgspec

from ..access import observe_once
from ..folder.paths import Paths
from ..folder.state import load_existing
from ..guard import require_stoppable
from ..last_copy import OnlyCopy
from ..membership.commands import begin
from .differences import (
    AppliedSetting,
    applied_settings,
    compare,
    nodes_to_restart,
    require_supported_nodes,
    settings_in_force,
)
from .process_control import await_started, restart_in_steps
from .start import READY_SECONDS_MAX, StartPlan, StartResult


def apply_edits(
    paths: Paths,
    result: StartResult,
    seconds: float = READY_SECONDS_MAX,
    notify: Callable[[str], None] = lambda _: None,
) -> StartResult:
    """Apply the edits that ``start_cluster`` has left, and return its updated result.

    Raises:
        OrchestratorError: as `scale` and a rolling restart do. Another `up` continues.
    """
    plan = result.plan
    if plan.state.change is not None or not (
        plan.missing_nodes or nodes_to_restart(paths, plan.state, result.view, result.comparison)
    ):
        return result
    began = time.monotonic()
    require_supported_nodes(plan.state, result.view)
    for edit in _describe_edits(result):
        notify(f"{paths.file_name} has changed: {edit}")
    before = settings_in_force(paths, plan.state, result.view)
    resized = _add_nodes(paths, plan.spec.nodes, notify) if plan.missing_nodes else []
    restarted = _restart_nodes(paths, result, seconds, notify)
    state = load_existing(paths)
    view = await_started(paths, state.voters(), seconds, notify)
    changed = applied_settings(before, settings_in_force(paths, state, view))
    return msgspec.structs.replace(
        result,
        plan=msgspec.structs.replace(plan, state=state),
        view=view,
        started=[*result.started, *(name for size in resized for name in size.processes)],
        restarted=restarted,
        applied=[*resized, *changed, *result.applied],
        comparison=compare(paths, state, view, result.gateway),
        seconds=result.seconds + time.monotonic() - began,
    )


def planned_restarts(paths: Paths, plan: StartPlan) -> list[str]:
    """Return the nodes that `up` would restart, for a dry run."""
    if not plan.running:
        return []
    state = load_existing(paths)
    view = observe_once(paths, state)
    comparison = compare(paths, state, view, None)
    return nodes_to_restart(paths, state, view, comparison, plan.missing_nodes)


def _describe_edits(result: StartResult) -> list[str]:
    plan = result.plan
    size = [f"nodes: {plan.spec.nodes} (was {len(plan.state.nodes)})"] if plan.missing_nodes else []
    settings = {
        f"{name}: {change.wanted} (was {change.running})"
        for difference in result.comparison.differences
        for name, change in difference.settings.items()
    }
    return [*size, *sorted(settings)]


def _add_nodes(paths: Paths, size: int, notify: Callable[[str], None]) -> list[AppliedSetting]:
    with begin(paths, "up", notify) as operation:
        state = operation.state
        if not state.missing_nodes(size):  # Another command has had the lock.
            return []
        operation.grow(size)
        state.nodes_in_file = size
    added = [name for name in state.voters() if name not in operation.before]
    return [AppliedSetting("nodes", str(len(operation.before)), str(size), added)]


def _restart_nodes(
    paths: Paths, result: StartResult, seconds: float, notify: Callable[[str], None]
) -> list[str]:
    state = load_existing(paths)
    names = nodes_to_restart(paths, state, result.view, result.comparison)
    if not names:
        return []
    try:
        require_stoppable(paths, state, state.voters(), notify)
    except OnlyCopy as error:
        notify("\n  ".join([f"warning: {error.message}", *error.hint.splitlines()]))
        return []
    view = observe_once(paths, state)
    return restart_in_steps(
        paths, names, view, rolling=True, keep_majority=True, seconds=seconds, notify=notify
    )[0]
