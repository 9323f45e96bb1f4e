"""The cluster with which a dry run compares a Redis server, and the changes that it needs."""

from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from raftcache.common.program import PROGRAM
from raftcache.settings import LIVE_SETTINGS

from ..admin.access import ClusterAccess, current_view
from ..admin.data.redis_copy.findings import Findings, Problem
from ..display import from_here
from ..errors import NoCluster
from ..hosting.config import FILE_NAME
from ..hosting.config.changes import changed_settings, edits_of, lines_of
from ..hosting.config.cluster_file import parse_spec
from ..hosting.config.example import example
from ..hosting.config.spec import Spec
from ..hosting.config.validation import parse_file, read_file
from .command import CommandCall

NO_GATEWAY: Final = Problem("no_redis_gateway", "Redis clients could not connect to the cluster")
_FOR_REDIS_CLIENTS: Final = (
    *("limits.value", "limits.request", *LIVE_SETTINGS),
    *("gateway.redis", "gateway.large_transactions"),
)
"""The settings on which the result of a dry run depends."""


class PlannedCluster(NamedTuple):
    """The settings of running nodes, of a cluster.yaml, or of the file that `init` would write."""

    spec: Spec
    origin: str
    """Where the settings come from, in words that can follow "with"."""
    file: bytes | None = None
    is_remote: bool = False
    is_known: bool = True
    """False if the nodes at the endpoints do not answer."""

    def check(self, findings: Findings) -> None:
        """Report a Redis gateway that is off, and what is unknown about the cluster."""
        if not self.is_known:
            findings.could_not_check("the settings of the cluster at these endpoints")
        if self.is_remote:
            findings.could_not_check("whether a Redis gateway runs for these endpoints")
        elif not self.spec.redis_host:
            findings.add(NO_GATEWAY, None, b"gateway.redis", "it is not set")

    def with_gateway(self, suggested: Spec) -> Spec:
        """Return the suggested settings with the Redis gateway turned on."""
        return msgspec.structs.replace(suggested, redis_host=suggested.redis_host or suggested.host)

    def changes(self, suggested: Spec) -> list[str]:
        """Return the names of the settings to change. Nodes have no settings of gateways."""
        names = changed_settings(self.spec, suggested)
        return [name for name in names if not (self.is_remote and name.startswith("gateway."))]

    def describe_changes(self, suggested: Spec) -> str:
        """Return the lines to change, and how to apply them."""
        names = self.changes(suggested)
        if self.file is None and not self.is_remote:
            return _describe_new_file(suggested, names)
        if not names:
            return f"nothing needs to change in {self.origin}"
        if self.file is None:
            lines = lines_of(suggested, names)
            action = "change these settings of each node, and restart the nodes one at a time"
        else:
            lines = edits_of(suggested, names, parse_file(self.file, FILE_NAME))
            action = f"change only these settings, and then run `{PROGRAM} up`"
            if any(name.startswith("limits.") for name in names):
                action += f", or `{PROGRAM} restart --rolling` if the cluster runs"
        return _paragraphs(action, lines)


def find_planned_cluster(call: CommandCall) -> PlannedCluster:
    """Return the cluster that the options and the current folder select."""
    if call.remote is not None:
        if (spec := _running_spec(call.remote)) is None:
            return PlannedCluster(Spec(), "the default settings", is_remote=True, is_known=False)
        return PlannedCluster(spec, "the settings of the running nodes", is_remote=True)
    paths = call.paths_if_any
    if paths is None or paths.file is None:
        spec = parse_spec(example().encode()).spec
        return PlannedCluster(spec, f"the settings that `{PROGRAM} init` writes")
    file = read_file(paths.file)
    spec = parse_spec(file, paths.file.name).spec
    return PlannedCluster(spec, f"the settings of {from_here(paths.file)}", file)


def complete_lines(suggested: Spec) -> list[str]:
    """Return a cluster.yaml with all settings that matter for the move, changed or not."""
    return lines_of(suggested, _FOR_REDIS_CLIENTS)


def _running_spec(cluster: ClusterAccess) -> Spec | None:
    """Return the settings of the leader, which decides on evictions, or else of another node."""
    with suppress(NoCluster):
        view = current_view(cluster, cluster.load())
        for node in sorted(view.nodes, key=lambda node: node.name != view.leader):
            settings = node.reported.settings
            known = {name: settings[name] for name in settings.keys() & Spec.__struct_fields__}
            if known:
                with suppress(msgspec.ValidationError):  # A newer release may have other values.
                    return msgspec.convert(known, Spec)
    return None


def _describe_new_file(suggested: Spec, names: list[str]) -> str:
    action = f"there is no {FILE_NAME} yet. `{PROGRAM} init` writes one with the following settings"
    if names:
        action += f", except for {' and '.join(names)}, which you must change in it"
    return _paragraphs(action, complete_lines(suggested))


def _paragraphs(action: str, lines: list[str]) -> str:
    return "\n".join([action, f"lines for {FILE_NAME}:", "", *lines])
