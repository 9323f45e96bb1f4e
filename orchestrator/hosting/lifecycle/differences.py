"""Compares the nodes and the gateway that run with cluster.yaml and with the installed code."""

from collections.abc import Mapping
from functools import partial
from importlib.util import find_spec
from typing import TypeAlias

import msgspec

from raftcache.common.build import build_in
from raftcache.common.system.process_state import is_alive
from raftcache.common.text.program import PROGRAM
from raftcache.common.upgrades import UPGRADE_PATH, is_too_old
from raftcache.settings import DEFAULTS, LIVE_SETTINGS, shared_values

from ...admin.observe.view import ClusterView
from ...errors import BadConfiguration
from ..config.cluster_file import read_spec
from ..config.spec import GATEWAY, Spec
from ..config.table import settings_as_text
from ..folder.own_file import require_own_file
from ..folder.paths import Paths
from ..folder.restart_advice import (
    empty_cluster,
    full_restart,
    keeping_keys,
    rebuild_from_snapshot,
    restart_of_nodes,
)
from ..folder.state import MEMORY, ClusterState
from ..supervision import gateway
from ..supervision.gateway import GatewayView
from ..supervision.supervisor import Supervisor
from .volatile_data import require_same_durability

FAULT_TOLERANT_NODES_MIN = 3

SettingsByProcess: TypeAlias = dict[str, dict[str, str]]


class Change(msgspec.Struct, frozen=True):
    """A value in force, and the one that should replace it."""

    running: str
    wanted: str


class AppliedSetting(msgspec.Struct, frozen=True):
    """A setting that a command has changed, and the processes that now use the new value."""

    setting: str
    previous: str
    value: str
    processes: list[str]


class Difference(msgspec.Struct, frozen=True):
    """In what a node or the gateway is outdated."""

    name: str
    build: Change | None
    settings: dict[str, Change]
    """The changed settings, by their names in cluster.yaml."""
    command: str = ""
    """The command that applies the change."""

    @property
    def needs_restart(self) -> bool:
        """Whether this is a node that can't take the change while it runs."""
        fixed_settings = self.settings.keys() - LIVE_SETTINGS.keys()
        return self.name != GATEWAY and bool(self.build or fixed_settings)


class Comparison(msgspec.Struct, frozen=True):
    """The result of :func:`compare`."""

    build: str
    """The installed build."""
    differences: list[Difference]
    file_problem: str
    """Why cluster.yaml can't be applied, and what to do; empty if it can."""


def compare(
    paths: Paths, state: ClusterState, view: ClusterView, served: GatewayView | None
) -> Comparison:
    """Compare the nodes that answer, and the gateway. Without a valid file, only their builds."""
    build = build_in()
    spec = None
    problem = ""
    try:
        if paths.file is not None and find_spec("yaml"):  # `status` works without the extra.
            spec = slowed(read_spec(paths.file).spec, state.slow)
            require_changeable(paths, state, spec)
    except BadConfiguration as error:
        problem = f"{error.message}\n{error.hint}".strip()
    wanted = {} if spec is None else settings_as_text(shared_values(spec))
    found = [
        _difference(name, status.build, build, settings_as_text(status.settings), wanted)
        for name, status in view.reported.items()
    ]
    needs_restart = any(difference.needs_restart for difference in found)
    wanted = {} if spec is None else gateway.wanted_settings(paths, state, spec)
    if served is None:
        found.append(_difference(GATEWAY, build, build, gateway.NOT_SERVING, wanted))
    elif served.state == "ready" or served.build:
        found.append(_difference(GATEWAY, served.build, build, served.settings, wanted))
    command = f"{PROGRAM} up"
    added = 0 if spec is None else state.missing_nodes(spec.nodes)
    has_other_builds = any(difference.build for difference in found)
    if (has_other_builds and _starts_other_build(paths, state)) or _unsupported_nodes(view):
        command = full_restart(state)
    elif needs_restart and not _may_up_restart(paths, state, view, added):
        command = restart_of_nodes(state)
    if problem:
        command = f"correct {paths.file_name}, then {command}"
    outdated = [difference for difference in found if difference.build or difference.settings]
    return Comparison(
        build,
        [msgspec.structs.replace(difference, command=command) for difference in outdated],
        problem,
    )


def _starts_other_build(paths: Paths, state: ClusterState) -> bool:
    """Return whether supervisord takes the code from an installation with another build."""
    package = None if state.supervisor is None else Supervisor(paths).package(state.supervisor)
    return package is not None and build_in(package) != build_in()


def nodes_to_restart(
    paths: Paths, state: ClusterState, view: ClusterView, comparison: Comparison, added: int = 0
) -> list[str]:
    """Return the nodes that `up` restarts for cluster.yaml, once it has ``added`` nodes."""
    names = [difference.name for difference in comparison.differences if difference.needs_restart]
    if names and not comparison.file_problem and _may_up_restart(paths, state, view, added):
        return names
    return []


def _may_up_restart(paths: Paths, state: ClusterState, view: ClusterView, added: int) -> bool:
    """Return whether a rolling restart causes no outage, risks no data, and keeps the build."""
    return (
        len(state.voters()) + added >= FAULT_TOLERANT_NODES_MIN
        and not any(link.is_cut for link in view.assess().links)
        and state.durability != MEMORY
        and {status.build for status in view.reported.values()} == {build_in()}
        and not _starts_other_build(paths, state)
    )


def _difference(
    name: str,
    build: str | None,
    installed: str,
    settings: Mapping[str, str],
    wanted: Mapping[str, str],
) -> Difference:
    other = None if build == installed else Change(build or "unknown", installed)
    return Difference(name, other, _changes(settings, wanted))


def _changes(settings: Mapping[str, str], wanted: Mapping[str, str]) -> dict[str, Change]:
    return {
        setting: Change(value, wanted[setting])
        for setting, value in settings.items()
        if wanted.get(setting, value) != value
    }


def settings_in_force(paths: Paths, state: ClusterState, view: ClusterView) -> SettingsByProcess:
    """Return the settings of the nodes that answer, and of the gateway."""
    nodes = {name: settings_as_text(status.settings) for name, status in view.reported.items()}
    served = gateway.settings_in_force(paths) if state.has_gateway else gateway.NOT_SERVING
    return {**nodes, GATEWAY: served}


def applied_settings(before: SettingsByProcess, after: SettingsByProcess) -> list[AppliedSetting]:
    """Return the changes between two results of :func:`settings_in_force`."""
    processes: dict[tuple[str, str, str], list[str]] = {}
    for name, settings in before.items():
        for setting, change in _changes(settings, after.get(name, {})).items():
            processes.setdefault((setting, change.running, change.wanted), []).append(name)
    return [AppliedSetting(*change, names) for change, names in processes.items()]


def _new_cluster_hint(state: ClusterState) -> str:
    is_running = state.supervisor is not None and is_alive(state.supervisor)
    if state.durability != MEMORY:
        commands = rebuild_from_snapshot(state, is_in_memory=False)
    elif is_running:
        commands = keeping_keys(empty_cluster(state))
    else:
        return f"or make a new cluster:  {empty_cluster(state)}"
    return f"or make a new cluster with the same data:  {commands}"


def _unsupported_nodes(view: ClusterView) -> dict[str, str]:
    """Return the builds of the nodes that are too old for this release, by their names."""
    return {
        name: status.build for name, status in view.reported.items() if is_too_old(status.build)
    }


def require_supported_nodes(state: ClusterState, view: ClusterView) -> None:
    """Check that a node of this release can run beside the nodes that answer.

    Raises:
        BadConfiguration: a node is too old.
    """
    if builds := _unsupported_nodes(view):
        nodes = ", ".join(f"{name} runs {build}" for name, build in sorted(builds.items()))
        raise BadConfiguration(
            f"nothing was changed, because {nodes}; {UPGRADE_PATH}",
            hint=f"upgrade all nodes at once:  {full_restart(state)}",
        )


def require_known_settings(
    paths: Paths, state: ClusterState, spec: Spec, in_force: SettingsByProcess
) -> None:
    """Check that the nodes can start again with these settings. They refuse an unknown setting.

    Raises:
        BadConfiguration: a running node lacks a setting, and a restart would not upgrade it.
    """
    defaults = settings_as_text(shared_values(DEFAULTS))
    wanted = _changes(defaults, settings_as_text(shared_values(spec)))
    nodes = [settings for name, settings in in_force.items() if settings and name != GATEWAY]
    unknown = [name for name in wanted if any(name not in settings for settings in nodes)]
    if unknown and _starts_other_build(paths, state):
        raise BadConfiguration(
            f"{', '.join(unknown)}: unknown to the older installation that starts the nodes",
            hint=f"start them from this installation:  {full_restart(state)}",
        )


def require_changeable(paths: Paths, state: ClusterState, spec: Spec) -> None:
    """Check that a running cluster can get these settings.

    Raises:
        BadConfiguration: one of them can't change while it runs, or not at all.
    """
    errors = []
    for check in (
        partial(require_same_identity, paths),
        partial(require_same_durability, alive=True),
        require_same_authentication,
        partial(_require_same_restart_policy, paths),
    ):
        try:
            check(state, spec)
        except BadConfiguration as error:
            errors.append(error)
    if errors:  # The first problem needs the most thorough remedy.
        errors[0].message = "\n".join(error.message for error in errors)
        raise errors[0]


def _require_same_restart_policy(paths: Paths, state: ClusterState, spec: Spec) -> None:
    if (policy := Supervisor(paths).restart_policy()) not in {None, spec.restart}:
        raise BadConfiguration(
            f"restart: {spec.restart} can't replace {policy} while the cluster runs",
            hint=f"write restart: {policy}   in {paths.file_name}\n"
            f"or apply it:  {full_restart(state)}",
        )


def require_same_authentication(state: ClusterState, spec: Spec) -> None:
    """Check that ``authentication`` is unchanged: nodes with and without it can't communicate.

    Raises:
        BadConfiguration: it differs from that of the running cluster.
    """
    if spec.authentication != state.authentication:
        running = "on" if state.authentication else "off"
        raise BadConfiguration(
            f"authentication: can't change while the cluster runs, so it is still {running}",
            hint=f"apply it:  {full_restart(state)}",
        )


def require_same_identity(paths: Paths, state: ClusterState, spec: Spec) -> None:
    """Check the settings that an existing cluster can't change.

    Raises:
        BadConfiguration: its name or its addresses differ.
    """
    require_own_file(Paths(paths.state, paths.file), state)  # also if only --state was given
    addresses = (
        f"the cluster here uses {state.host} and base_port {state.base_port}; the addresses of "
        "its nodes can't be changed"
    )
    problems = {}  # by the line that undoes the edit
    if state.cluster and spec.cluster != state.cluster:  # "" after cluster.json was rebuilt
        problems[f"cluster: {state.cluster}"] = (
            f"the cluster here is called '{state.cluster}', not '{spec.cluster}'"
        )
    if spec.base_port not in {None, state.base_port}:
        problems[f"base_port: {state.base_port}"] = addresses
    if spec.host != state.host:
        problems[f"host: {state.host}"] = addresses
    if problems:
        undo = "".join(f"write {line}   in {paths.file_name}\n" for line in problems)
        raise BadConfiguration(
            "\n".join(dict.fromkeys(problems.values())), hint=undo + _new_cluster_hint(state)
        )


def slowed(spec: Spec, times: int) -> Spec:
    """Return the settings with the timings of `up --slow`."""
    return msgspec.structs.replace(
        spec,
        heartbeat_ms=spec.heartbeat_ms * times,
        election_timeout_min_ms=spec.election_timeout_min_ms * times,
        election_timeout_max_ms=spec.election_timeout_max_ms * times,
    )
