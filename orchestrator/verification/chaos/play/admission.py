"""Decides, before the first step, whether a scenario may be played on a running cluster."""

import math

from msgspec.structs import replace

from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM, PROGRAM_NAME
from raftcache.status import Status

from ....admin.access import require_supported_nodes
from ....admin.selectors import Candidates, resolve, split_selectors
from ....display import counted, shell_word
from ....errors import NoQuorum, UsageError
from ....hosting.access import LocalAccess, require_running
from ....hosting.config.table import TREE, settings_as_text
from ....hosting.config.validation import SpecReader, parse_file
from ....hosting.folder.paths import Paths
from ....hosting.folder.state import MEMORY, load_existing
from ....hosting.lifecycle.disk_control import require_disk_faults, warn_of_delays
from ....hosting.lifecycle.link_rules import read_rules
from ....hosting.selection import observe_for_selectors
from ....units import format_size
from ..load.memory import estimate_bytes
from ..scenario import LINK_FAULTS, Load, Scenario, ScheduledStep, is_on_load, plan
from .own_faults import ENDING_ACTIONS

CACHE_SHARE_MAX = 0.05
"""How much of a full cache the load may take. That much of the user's data may be evicted."""
_NO_LOAD_ADVICE = "--no-load leaves the load out"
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
    paths: Paths, scenario: Scenario, seed: int, argument: str, *, has_load: bool, is_stepped: bool
) -> tuple[Scenario, list[str]]:
    """Return the scenario as it is played, and warnings about its settings, limits and load.

    ``argument`` is how the user has named the scenario.

    Raises:
        UsageError: it needs a temporary cluster.
        NoQuorum: the cluster has no leader.
        BadConfiguration: the cluster allows no faults of links, or of disks.
    """
    state = load_existing(paths)
    view = observe_for_selectors(paths, state, ["leader"])
    require_running(paths, view)
    require_supported_nodes(LocalAccess(paths), view)
    if view.leader is None:
        raise NoQuorum("there is no leader", nothing_was="played", hint=f"{PROGRAM} status")
    status = view.node(view.leader).reported
    warnings = _other_settings(scenario, status)
    if not has_load:
        scenario = replace(scenario, load=Load(clients=0, rate=None))
    scenario, unchecked = drop_limits(scenario, is_stepped=is_stepped, is_slow=state.slow > 1)
    warnings += unchecked
    reason = why_temporary(scenario)
    if not reason and scenario.nodes != len(state.nodes):
        least = scenario.min_nodes
        sizes = f"{least} or more nodes" if least else counted(scenario.nodes, "node")
        reason = f"it is for {sizes}, but this cluster has {len(state.nodes)}"
    if not reason and state.durability == MEMORY:
        spare = view.answering - view.quorum
        reason = why_memory_is_lost(
            plan(scenario, seed), [node.name for node in state.nodes], spare
        )
    if not reason and has_load:
        needed = estimate_bytes(scenario, is_stepped=is_stepped)
        if reason := why_load_does_not_fit(scenario.load, needed, state.redis_url, status):
            reason += f" ({_NO_LOAD_ADVICE})"
        warnings += warn_of_evictions(needed, status)
    if reason:
        raise UsageError(
            f"'{scenario.name}' can't be played: {reason}",
            nothing_was="changed",
            hint=f"{PROGRAM_NAME} chaos run {shell_word(argument)}   uses a temporary cluster",
        )
    if any(step.action in {*LINK_FAULTS, "heal"} for step in scenario.steps):
        read_rules(paths)
    if any(step.action == "disk" for step in scenario.steps):
        require_disk_faults(paths)
        warnings += warn_of_delays((step.disk for step in scenario.steps), state.durability)
    return scenario, warnings


def drop_limits(
    scenario: Scenario, *, is_stepped: bool, is_slow: bool
) -> tuple[Scenario, list[str]]:
    """Return the scenario without the limits that a play can't judge, and a warning about them."""
    stated = scenario.expect
    if is_stepped or is_slow:
        kept = replace(stated.without_requests(), max_elections=None)
        mode = "with --step" if is_stepped else "in slow motion"
        why = f"{mode}, because faults last longer than planned"
    else:
        kept = stated if scenario.load.clients else stated.without_requests()
        why = "without a load"
    names = [
        name.removesuffix("_ms")
        for name in stated.__struct_fields__
        if getattr(stated, name) != getattr(kept, name)
    ]
    if not names:
        return scenario, []
    subject = f"{join_names(names)} {'are' if names[1:] else 'is'}"
    return replace(scenario, expect=kept), [f"{subject} not checked {why}"]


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


def why_load_does_not_fit(load: Load, needed: int, redis_url: str, status: Status) -> str:
    """Return why a cluster can't take a load whose keys need this many bytes; nothing if it can."""
    if load.protocol == "redis" and not redis_url.startswith("redis://"):
        return "its load needs a Redis gateway without TLS"
    if load.value_bytes_max > status.settings.get("value_bytes", math.inf):
        return "the values of its load exceed limits.value"
    sizes = status.sizes
    need = f"its load needs up to {format_size(needed)}"
    if needed > max(_free_bytes(status), _share_bytes(status)):
        return f"{need}, for which the cache has no room"
    room = _free_bytes(status) + (sizes.evictable_bytes or 0)
    if load.protocol == "redis" and 0 in job_databases_of(status.settings.get("never_evict", ())):
        room = min(room, (sizes.job_bytes_max or math.inf) - (sizes.job_bytes or 0))
    if _with_headroom(needed, status) > room:
        left = format_size(round(max(0, room - needed)))
        return f"{need}, and would leave {left} free or evictable, so your writes could fail"
    return ""


def warn_of_evictions(needed: int, status: Status) -> list[str]:
    """Return a warning if a load whose keys need this many bytes displaces other keys."""
    if _with_headroom(needed, status) <= _free_bytes(status):
        return []
    evicted = f"up to {format_size(needed)} of your keys"
    return [f"the cache is almost full, so the load will evict {evicted} ({_NO_LOAD_ADVICE})"]


def _free_bytes(status: Status) -> float:
    return (status.sizes.bytes_max or math.inf) - (status.sizes.bytes or 0)


def _share_bytes(status: Status) -> float:
    return (status.sizes.bytes_max or math.inf) * CACHE_SHARE_MAX


def _with_headroom(needed: int, status: Status) -> float:
    """Add room for what other clients write during the play."""
    return needed + min(needed, _share_bytes(status))


def stated_settings(scenario: Scenario) -> dict[str, str]:
    """Return the settings in the section ``cluster`` of a scenario, as text."""
    reader = SpecReader()
    if (tree := parse_file(scenario.shape.encode(), scenario.name)) is not None:
        reader.section(tree, "cluster", TREE)
    return settings_as_text(reader.values)


def _other_settings(scenario: Scenario, status: Status) -> list[str]:
    running = settings_as_text(status.settings)
    return [
        f"the scenario's {name}: {value} does not apply; the cluster has {running[name]}"
        for name, value in stated_settings(scenario).items()
        if running.get(name, value) != value
    ]
