"""Decides, before the first step, whether a scenario may be played on a running cluster."""

import math

from msgspec.structs import replace

from raftcache.common.text.program import PROGRAM, PROGRAM_NAME
from raftcache.status import Status

from ....admin.selectors import Candidates, resolve, split_selectors
from ....display import counted, shell_word
from ....errors import NoQuorum, UsageError
from ....hosting.access import require_running
from ....hosting.config.table import TREE, settings_as_text
from ....hosting.config.validation import SpecReader, parse_file
from ....hosting.folder.paths import Paths
from ....hosting.folder.state import MEMORY, ClusterState, load_existing
from ....hosting.lifecycle.link_rules import read_rules
from ....hosting.selection import observe_for_selectors
from ....units import format_size
from ..scenario import LINK_FAULTS, Load, Scenario, ScheduledStep, is_on_load, plan
from .own_faults import ENDING_ACTIONS

CACHE_SHARE_MAX = 0.05
"""How much of a full cache the load may take. That much of the user's data may be evicted."""
_BYTES_PER_KEY = 250
_TEMPORARY_ACTIONS = {
    "damage": "damages files",
    "add": "changes the members",
    "remove": "changes the members",
}


def why_temporary(scenario: Scenario) -> str:
    """Return why a scenario can't be played on any cluster; nothing if it can."""
    if scenario.load.work_queue_bytes or scenario.load.redis_jobs_bytes:
        return "its load changes the size of the cache, and fills it"
    for step in scenario.steps:
        if effect := _TEMPORARY_ACTIONS.get(step.action):
            return f"`{step.action}` in line {step.line} {effect}"
        if is_on_load(step.action, step.selector):
            return f"`{step.action}` in line {step.line} needs a {step.selector} of its load"
    return ""


def admit(
    paths: Paths, scenario: Scenario, seed: int, argument: str, *, has_load: bool
) -> tuple[Scenario, list[str]]:
    """Return the scenario as it is played, and warnings about its settings that do not apply.

    ``argument`` is how the user has named the scenario.

    Raises:
        UsageError: it needs a temporary cluster.
        NoQuorum: the cluster has no leader.
        BadConfiguration: the cluster allows no faults of links.
    """
    state = load_existing(paths)
    view = observe_for_selectors(paths, state, ["leader"])
    require_running(paths, view)
    if view.leader is None:
        raise NoQuorum("nothing was played: there is no leader", hint=f"{PROGRAM} status")
    status = view.node(view.leader).reported
    warnings = _other_settings(scenario, status)
    if not has_load:
        if scenario.expect != (expect := scenario.expect.without_requests()):
            warnings.append(
                "max_unavailable and max_failed_requests are not checked without a load"
            )
        scenario = replace(scenario, load=Load(clients=0, rate=None), expect=expect)
    reason = why_temporary(scenario)
    if not reason and scenario.nodes != len(state.nodes):
        reason = (
            f"it is for {counted(scenario.nodes, 'node')}, but this cluster has {len(state.nodes)}"
        )
    if not reason and state.durability == MEMORY:
        spare = view.answering - view.quorum
        reason = why_memory_is_lost(
            plan(scenario, seed), [node.name for node in state.nodes], spare
        )
    if not reason and has_load:
        reason = _why_load_does_not_fit(scenario.load, state, status)
    if reason:
        raise UsageError(
            f"'{scenario.name}' can't be played: {reason}; nothing was changed",
            hint=f"{PROGRAM_NAME} chaos run {shell_word(argument)}   uses a temporary cluster",
        )
    if any(step.action in {*LINK_FAULTS, "heal"} for step in scenario.steps):
        read_rules(paths)
    return scenario, warnings


def why_memory_is_lost(planned: list[ScheduledStep], names: list[str], spare: int) -> str:
    """Name the first step after which more than ``spare`` nodes may lack their data, if any.

    A node that has ended is known to have the data again only at a step with ``when: ready``.
    """
    nodes = Candidates(names, names, names, names[0], names[0])
    starts_ms: list[float] = []  # for each node without data, when it is started again
    for due in planned:
        step = due.step
        if step.when_ready:
            starts_ms = [at_ms for at_ms in starts_ms if at_ms > due.at_ms]
        if step.action == "start" and step.selector in {"down", "all"}:
            starts_ms = [due.at_ms] * len(starts_ms)
        elif step.action in ENDING_ACTIONS:
            length_ms = 0 if step.action == "restart" else step.for_ms or math.inf
            count = sum(len(resolve([part], nodes)) for part in split_selectors(step.selector))
            starts_ms += [due.at_ms + length_ms] * count
            if len(starts_ms) > spare:
                cure = ", unless it waits for the earlier faults to end, with `when: ready`"
                return (
                    f"with durability: memory, `{step.action}` in line {step.line} could lose all "
                    f"data{cure if count <= spare else ''}"
                )
    return ""


def _why_load_does_not_fit(load: Load, state: ClusterState, status: Status) -> str:
    if load.protocol == "redis" and not state.redis_url.startswith("redis://"):
        return "its load needs a Redis gateway without TLS (--no-load leaves the load out)"
    if load.value_bytes_max > status.settings.get("value_bytes", math.inf):
        return "the values of its load exceed limits.value"
    kinds_of_keys = 4 if load.mixed else 2
    needed = kinds_of_keys * load.keys * (load.value_bytes_max + _BYTES_PER_KEY)
    limit = status.sizes.bytes_max or math.inf
    if needed > max(limit - (status.sizes.bytes or 0), limit * CACHE_SHARE_MAX):
        return f"its load needs up to {format_size(needed)}, for which the cache has no room"
    return ""


def _other_settings(scenario: Scenario, status: Status) -> list[str]:
    reader = SpecReader()
    if (tree := parse_file(scenario.shape.encode(), scenario.name)) is not None:
        reader.section(tree, "cluster", TREE)
    running = settings_as_text(status.settings)
    return [
        f"the scenario's {name}: {value} does not apply; the cluster has {running[name]}"
        for name, value in settings_as_text(reader.values).items()
        if running.get(name, value) != value
    ]
