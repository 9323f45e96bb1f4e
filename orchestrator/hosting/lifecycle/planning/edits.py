"""Decides which edits of cluster.yaml are safe to apply, and which nodes they restart.

`up` never removes a node, causes an outage, risks data in memory, or changes the build.
"""

from collections.abc import Iterable, Iterator

from raftcache.alarms import Alarm
from raftcache.common.text.names import join_names
from raftcache.common.upgrades import is_too_old
from raftcache.settings import LIVE_SETTINGS, shared_values

from ....units import format_size
from ...config.spec import GATEWAY, Spec
from ...config.table import settings_as_text
from ...folder.restart_advice import Remedy, full_restart, restart_of_nodes
from ...folder.state import MEMORY, ClusterState
from ...membership.plan import next_names
from ..differences import (
    AppliedSetting,
    Change,
    Comparison,
    Difference,
    applied_settings,
    changes_between,
)
from .inputs import Observed, Request
from .plan import Refusal, error_of
from .refusals import refusal_while_running, run_edits
from .target import identity_edits

FAULT_TOLERANT_NODES_MIN = 3
_UP = Remedy(("up",))


class Edits:
    """The edits that lead from the observed cluster to ``state`` and ``spec``."""

    def __init__(
        self,
        request: Request,
        seen: Observed,
        state: ClusterState,
        spec: Spec,
        refusals: list[Refusal],
    ) -> None:
        self._request, self._seen, self._state, self._spec = request, seen, state, spec
        self._wanted = dict.fromkeys(seen.settings, settings_as_text(shared_values(spec)))
        self._wanted[GATEWAY] = seen.wanted_gateway
        # Without a refusal, only an edit of `restart` can be waiting for the next `down`.
        self._postponed = [] if refusals else list(refusal_while_running(request, seen, state))
        self._file_problems = [found for found in (*refusals, *self._postponed) if found.settings]
        self.missing_nodes = state.missing_nodes(spec.nodes)

        outdated = [name for name in seen.running_nodes if self._needing_restart([name])]
        self._obstacle = self._restart_obstacle()
        allowed = [] if self._obstacle else outdated
        self.may_cure = bool(allowed)
        voters = {*state.voters(), *(state.change.added if state.change else ())}
        is_small = len(voters) + self.missing_nodes < FAULT_TOLERANT_NODES_MIN
        # A small cluster accepts no writes if one of its nodes does not.
        self.stuck_restarts = [
            name
            for name in allowed
            if self._is_stuck_and_expendable(name) or (is_small and self._frees_full_disk(name))
        ]
        """The nodes to restart at once, because the edit may cure them."""
        others = [name for name in allowed if name not in self.stuck_restarts]
        self.rolling_restarts = [] if is_small else others
        """The nodes to restart one at a time, once the cluster is ready."""
        restarted = {*self.stuck_restarts, *self.rolling_restarts}
        self._not_restarted = [name for name in outdated if name not in restarted]

    def applied(self) -> list[AppliedSetting]:
        """Return every setting that the plan changes."""
        seen, state = self._seen, self._state
        names = [node.name for node in state.nodes] + [GATEWAY] * state.has_gateway
        added = next_names(state, self.missing_nodes)
        edits = identity_edits(seen.state, state)
        if not seen.is_running:
            edits |= run_edits(self._request, seen)
        if self.missing_nodes:
            edits["nodes"] = Change(str(len(state.nodes)), str(self._spec.nodes))
        after = self._wanted | {
            name: {setting: self._wanted[name][setting] for setting in LIVE_SETTINGS}
            for name in self._not_restarted
        }
        return [
            *(
                AppliedSetting(name, edit.running, edit.wanted, added if name == "nodes" else names)
                for name, edit in edits.items()
            ),
            *applied_settings(seen.settings, after),
        ]

    def left_out(self) -> list[Refusal]:
        """Return the edits that the plan does not apply."""
        found = [*self._postponed, *self._size_and_speed()]
        if settings := self._needing_restart(self._not_restarted):
            why = self._obstacle or "a restart would cause an outage, with fewer than 3 nodes"
            nodes = join_names(self._not_restarted)
            reason = f"{', '.join(settings)}: not applied to {nodes}, because {why}"
            remedies = self._postponed[0].remedies[:1] if self._postponed else [self._remedy()]
            found.append(Refusal(reason, remedies, settings))
        return [refusal for refusal in found if refusal.settings]

    def warnings(self) -> Iterator[str]:
        """Yield where the size, the speed or the hosts differ from what the user may expect."""
        yield from (refusal.warning for refusal in self._size_and_speed())
        if self._seen.state is None and self._spec.hosts:
            file = self._request.file_name
            reason = f"`up` starts all nodes on this host, not on the `hosts` in {file}"
            render = Remedy(("render systemd",), "writes the files for these hosts")
            yield Refusal(reason, [render]).warning

    def eviction(self) -> str:
        """Return which keys the new settings of the cache evict at once; empty if none."""
        seen, spec = self._seen, self._spec
        is_edited = any(self._changes(name).keys() & LIVE_SETTINGS for name in seen.settings)
        if not is_edited or spec.eviction == "none" or seen.has_lost_data:
            return ""
        keys = "keys with a time to live" if spec.eviction.startswith("volatile") else "keys"
        if seen.view and seen.view.leader:
            excess = (seen.view.reported[seen.view.leader].sizes.bytes or 0) - spec.cache_bytes
            above = f"the data is {format_size(max(0, excess))} above cache.max_bytes"
            return f"evict {keys}, because {above}" if excess > 0 else ""
        return f"evict {keys} if the data is above cache.max_bytes"

    def comparison(self) -> Comparison:
        """Return the outdated builds and settings of the processes that answer.

        Each difference names the command that updates the process.
        """
        build, command, problem = self._request.build, str(self._remedy()), ""
        if self._file_problems:
            error = error_of(self._file_problems)
            problem = f"{error.message}\n{error.hint}".strip()
            command = f"correct {self._request.file_name}, then {command}"
        differences = []
        is_off = self._seen.state is not None and not self._seen.state.has_gateway
        for name, running in (self._seen.builds | ({GATEWAY: build} if is_off else {})).items():
            other = None if running == build else Change(running or "unknown", build)
            if other or self._changes(name):
                differences.append(Difference(name, other, self._changes(name), command))
        return Comparison(build, differences, problem)

    def _changes(self, name: str) -> dict[str, Change]:
        return changes_between(self._seen.settings.get(name, {}), self._wanted.get(name, {}))

    def _needing_restart(self, names: Iterable[str]) -> list[str]:
        """Return the edited settings that these nodes read only at their start."""
        edited = {setting for name in names for setting in self._changes(name)}
        return sorted(edited - LIVE_SETTINGS.keys())

    def _restart_obstacle(self) -> str:
        """Return why `up` restarts no node at all; empty if nothing forbids it."""
        if self._state.durability == MEMORY:
            return "a restart would risk the data in memory"
        if self._seen.starts_other_build or self._other_builds().keys() - {GATEWAY}:
            return "a restart would change the build"
        if fault := self._injected_fault():
            return fault
        return "another edit needs a restart of the whole cluster" if self._postponed else ""

    def _is_stuck_and_expendable(self, name: str) -> bool:
        seen = self._seen
        if seen.view is None or name not in seen.stuck:
            return False
        return not seen.is_serving or seen.view.diagnose().serves_without(name)

    def _frees_full_disk(self, name: str) -> bool:
        """Return whether a node refuses writes for lack of space, and gets smaller segments."""
        view, old = self._seen.view, self._seen.node_settings.get(name, self._spec)
        is_full = view is not None and view.node(name).observation.has_alarm(Alarm.NO_SPACE)
        return is_full and self._spec.segment_bytes < old.segment_bytes

    def _remedy(self) -> Remedy:
        """Return the least disruptive commands that bring all processes up to date."""
        state, builds = self._seen.state or self._state, self._other_builds()
        nodes = [build or "" for name, build in builds.items() if name != GATEWAY]
        if (builds and self._seen.starts_other_build) or any(map(is_too_old, nodes)):
            return full_restart(state)
        if not (nodes or self._not_restarted):
            return _UP
        remedy = restart_of_nodes(state)
        heal = ["heal"] if self._injected_fault() else []
        return remedy._replace(commands=(*heal, *remedy.commands))

    def _other_builds(self) -> dict[str, str | None]:
        builds = self._seen.builds.items()
        return {name: build for name, build in builds if build != self._request.build}

    def _injected_fault(self) -> str:
        """Name the injected fault that may keep a restarted node from catching up, if any."""
        if (view := self._seen.view) is None:
            return ""
        if view.diagnose().injected_cuts:
            return "links between the nodes are cut"
        return "disks have injected faults" if view.is_stalled(view.disk_faults) else ""

    def _size_and_speed(self) -> Iterator[Refusal]:
        request, state = self._request, self._state
        if request.nodes is None and not self.missing_nodes:
            yield from size_difference(request.file_name, state, self._spec.nodes)
        if request.slow not in {None, state.slow}:
            option = f"--slow {request.slow}"
            speed = f"with --slow {state.slow}" if state.slow > 1 else "at normal speed"
            reason = f"{option} is not in force, because the cluster runs {speed} until `down`"
            yield Refusal(reason, [full_restart(state, f" {option}")], ["--slow"])


def size_difference(file_name: str, state: ClusterState, wanted: int) -> Iterator[Refusal]:
    """Yield a refusal if the cluster's size differs from ``wanted``, the size in cluster.yaml.

    Its remedy is `up` or `scale`. It lists ``nodes`` as an edited setting, unless the difference
    comes from a command such as `scale`.
    """
    size = len(state.nodes)
    if wanted != size and state.change is None:
        command = "up" if state.missing_nodes(wanted) else f"scale {wanted}"
        is_intended = wanted == state.nodes_in_file and state.is_size_intended
        yield Refusal(
            f"{file_name} says nodes: {wanted}, but the cluster has {size}",
            [Remedy((command,), "changes that")],
            [] if is_intended else ["nodes"],
        )
