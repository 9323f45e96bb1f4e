"""The cluster with which a dry run compares a Redis server, and the changes that it needs."""

from contextlib import suppress
from typing import Final, NamedTuple

import msgspec

from raftcache.common.text.program import PROGRAM, PROGRAM_NAME
from raftcache.settings import LIVE_SETTINGS
from raftcache.status import Status

from ..admin.access import ClusterAccess, current_view
from ..admin.data.redis_copy.findings import Findings, Problem
from ..display import from_here
from ..errors import NoCluster
from ..hosting.config import FILE_NAME
from ..hosting.config.changes import changed_settings, edits_of, lines_of
from ..hosting.config.cluster_file import parse_spec
from ..hosting.config.memory_fit import first_file
from ..hosting.config.spec import Spec
from ..hosting.config.validation import read_file
from .command import CommandCall

NO_GATEWAY: Final = Problem("no_redis_gateway", "Redis clients could not connect to the cluster")
_SIZE_LIMITS: Final = ("limits.value", "limits.request")
_FOR_REDIS_CLIENTS: Final = (
    *(*_SIZE_LIMITS, *LIVE_SETTINGS),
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
    gateways: int | None = None
    """The number of running Redis gateways, if a leader has reported it."""

    def check(self, findings: Findings) -> None:
        """Report a Redis gateway that is off, and what is unknown about the cluster."""
        if not self.is_known:
            findings.could_not_check("the settings of the cluster at these endpoints")
        if self.gateways or self.spec.redis_host:
            return
        if not self.is_remote:
            findings.add(NO_GATEWAY, None, b"gateway.redis", "it is not set")
        elif self.gateways is None:
            findings.could_not_check(
                "whether a Redis gateway runs, because no leader has reported its gateways"
            )
        else:
            findings.warn(
                "no Redis gateway is connected to these nodes, so Redis clients can't connect "
                f"yet. Run `{PROGRAM_NAME} gateway --redis HOST:PORT` with the same --endpoints"
            )

    def with_gateway(self, suggested: Spec) -> Spec:
        """Return the suggested settings with the Redis gateway turned on, unless one runs."""
        if self.gateways or suggested.redis_host:
            return suggested
        return msgspec.structs.replace(suggested, redis_host=suggested.host)

    def changes(self, suggested: Spec) -> list[str]:
        """Return the names of the settings to change. Nodes have no settings of gateways."""
        names = changed_settings(self.spec, suggested)
        return [name for name in names if not (self.is_remote and name.startswith("gateway."))]

    def cluster_yaml(self, suggested: Spec) -> str:
        """Return the section ``cache`` and all changes, or a whole file if there is none yet.

        Programs append this text to their files, so it repeats no section without need.
        """
        names = {*LIVE_SETTINGS, *self.changes(suggested)}
        if self.file is None and not self.is_remote:
            names.update(_FOR_REDIS_CLIENTS)
        elif not names.isdisjoint(_SIZE_LIMITS):
            names.update(_SIZE_LIMITS)
        return "".join(f"{line}\n" for line in lines_of(suggested, names))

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
            lines = edits_of(suggested, names, self.file)
            action = f"change only these settings, and then run `{PROGRAM} up`"
            if any(name.startswith("limits.") for name in names):
                action += f", and `{PROGRAM} restart --rolling` if `up` asks for it"
        return _paragraphs(action, lines)


def find_planned_cluster(call: CommandCall) -> PlannedCluster:
    """Return the cluster that the options and the current folder select."""
    if call.remote is not None:
        statuses = _statuses(call.remote)
        if (spec := _running_spec(statuses)) is None:
            return PlannedCluster(Spec(), "the default settings", is_remote=True, is_known=False)
        origin = "the settings of the running nodes"
        return PlannedCluster(spec, origin, is_remote=True, gateways=_gateways(statuses))
    paths = call.paths_if_any
    if paths is None or paths.file is None:
        text, _ = first_file()
        spec = parse_spec(text.encode()).spec
        return PlannedCluster(spec, f"the settings that `{PROGRAM_NAME} init` writes")
    file = read_file(paths.file)
    spec = parse_spec(file, paths.file.name).spec
    # A gateway may have been started by hand.
    gateways = None if spec.redis_host else _gateways(_statuses(call.cluster))
    return PlannedCluster(spec, f"the settings of {from_here(paths.file)}", file, gateways=gateways)


def running_spec(cluster: ClusterAccess) -> Spec | None:
    """Return the settings of the running nodes, or None if no node reports them."""
    return _running_spec(_statuses(cluster))


def _statuses(cluster: ClusterAccess) -> list[Status]:
    """Return what the nodes report. The leader comes first, because it decides on evictions."""
    try:
        view = current_view(cluster, cluster.load())
    except NoCluster:
        return []
    return [node.reported for node in sorted(view.nodes, key=lambda node: node.name != view.leader)]


def _gateways(statuses: list[Status]) -> int | None:
    return statuses[0].redis_gateways if statuses else None


def _running_spec(statuses: list[Status]) -> Spec | None:
    """Return the settings of the first node that has reported them."""
    for settings in (status.settings for status in statuses):
        if known := {name: settings[name] for name in settings.keys() & Spec.__struct_fields__}:
            with suppress(msgspec.ValidationError):  # A newer release may have other values.
                return msgspec.convert(known, Spec)
    return None


def _describe_new_file(suggested: Spec, names: list[str]) -> str:
    action = (
        f"there is no {FILE_NAME} yet. `{PROGRAM_NAME} init` writes one with the following settings"
    )
    if names:
        action += f", except for {' and '.join(names)}, which you must change in it"
    return _paragraphs(action, lines_of(suggested, _FOR_REDIS_CLIENTS))


def _paragraphs(action: str, lines: list[str]) -> str:
    return "\n".join([action, f"lines for {FILE_NAME}:", "", *lines])
