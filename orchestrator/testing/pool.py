"""Shares clusters between tests that want the same configuration.

At most ``IDLE_MAX`` clusters are kept while no test uses them: the most recently used ones.
"""

import difflib
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from raftcache.client import RequestError

from ..errors import OrchestratorError, UsageError
from ..hosting.temporary import CLIENTS, JOB_SETTINGS, TemporaryCluster
from .cluster import RaftCluster
from .current import Current

IDLE_MAX = 2
DURABILITIES = ("os", "memory", "fsync")
_OPTIONS = ("nodes", "durability", "fresh", "settings")
_OURS = ("cluster", "nodes", "base_port", "authentication", "chaos", "gateway")
"""Settings of cluster.yaml that the fixture sets."""


class Shape(msgspec.Struct, frozen=True):
    """The configuration that a test wants."""

    nodes: int = 3
    durability: str = "os"
    """``os`` survives killed processes; ``memory`` keeps nothing; ``fsync`` also survives power
    failures."""
    fresh: bool = False
    """Whether the test needs a cluster of its own."""
    settings: str = ""
    """The cluster.yaml as text, without what the temporary cluster sets."""


def read_shape(default: Shape, arguments: tuple[Any, ...], options: Mapping[str, Any]) -> Shape:
    """Return the configuration that a marker asks for.

    Raises:
        UsageError: the marker has unknown or invalid arguments.
    """
    if arguments:
        raise UsageError(
            f"takes only keyword arguments, not {arguments[0]!r}: "
            'for example @pytest.mark.raft_cluster(nodes=5, durability="memory")'
        )
    for name in options:
        if name not in _OPTIONS:
            near = difflib.get_close_matches(name, _OPTIONS, n=1)
            guess = f"did you mean {near[0]}? " if near else ""
            raise UsageError(f"has no `{name}`: {guess}it takes {', '.join(_OPTIONS)}")
    shape = Shape(
        options.get("nodes", default.nodes),
        options.get("durability", default.durability),
        options.get("fresh", default.fresh),
    )
    _check(shape)
    return msgspec.structs.replace(shape, settings=_settings(shape, options.get("settings", {})))


def _check(shape: Shape) -> None:
    if not isinstance(shape.nodes, int) or shape.nodes < 1:
        raise UsageError(f"nodes={shape.nodes!r}: expected a number from 1, mostly 1, 3 or 5")
    if shape.durability not in DURABILITIES:
        raise UsageError(
            f"durability={shape.durability!r}: expected one of {', '.join(DURABILITIES)}"
        )
    if not isinstance(shape.fresh, bool):
        raise UsageError(f"fresh={shape.fresh!r}: expected True or False")


def _settings(shape: Shape, settings: Any) -> str:
    """Return settings of cluster.yaml as text."""
    if not isinstance(settings, Mapping):
        raise UsageError(
            f"settings={settings!r}: expected settings of cluster.yaml, "
            'for example {"raft": {"heartbeat": "20ms"}}'
        )
    storage = {"durability": shape.durability, **settings.get("storage", {})}
    asked = {**settings, "storage": storage}
    cache = settings.get("cache") or {}
    if isinstance(cache, Mapping) and "never_evict" not in cache:
        asked["cache"] = {**JOB_SETTINGS, **cache}
    for name, value in settings.items():
        names = list(value) if isinstance(value, Mapping) else []
        if name == "gateway" and names == ["large_transactions"]:
            asked[name] = {**value, "redis": "auto"}
        elif name == "limits" and isinstance(value, Mapping):
            asked[name] = {"clients": CLIENTS, **value}
        elif name in _OURS:
            raise UsageError(f"settings: `{name}` is decided by the fixture")
    # JSON is valid YAML. Sorted keys make equal settings equal texts.
    return "".join(f"{name}: {json.dumps(asked[name], sort_keys=True)}\n" for name in sorted(asked))


class Pool:
    """All clusters of a test session."""

    def __init__(self, evidence: Path, current: Current, *, keep: bool = False) -> None:
        self.kept: list[Path] = []
        """Folders that were kept."""
        self._evidence = evidence
        self._current = current
        self._keep = keep
        self._idle: dict[Shape, RaftCluster] = {}
        self._living: dict[RaftCluster, TemporaryCluster] = {}

    def take(self, shape: Shape) -> RaftCluster:
        """Return a healed and empty cluster, reserved until it is released."""
        cluster = None if shape.fresh else self._idle.pop(shape, None)
        if cluster is None:
            return self.make(shape)
        self._current.begin(cluster)
        return cluster

    def give_back(self, shape: Shape, cluster: RaftCluster) -> None:
        """Heal a cluster for the next test. Stop it if that fails, or if it has other nodes."""
        cluster.close_clients()
        self._current.end(cluster)
        if shape.fresh or shape in self._idle or not self._has_first_nodes(cluster):
            self.stop(cluster)
            return
        try:
            cluster.reset()
        except (OrchestratorError, RequestError, OSError):
            self.stop(cluster)
            return
        self._idle[shape] = cluster
        self.stop_idle(kept=IDLE_MAX)

    def _has_first_nodes(self, cluster: RaftCluster) -> bool:
        nodes = list(zip(cluster.nodes, cluster.endpoints, strict=False))
        return cluster in self._living and nodes == list(self._living[cluster].endpoints.items())

    def stop_idle(self, *, kept: int = 0) -> None:
        """Stop the clusters that no test uses, except the ``kept`` most recently used ones."""
        while len(self._idle) > kept:
            self.stop(self._idle.pop(next(iter(self._idle))))

    def make(self, shape: Shape) -> RaftCluster:
        """Start a cluster. It runs until :meth:`stop` or :meth:`close`.

        Raises:
            OrchestratorError: the cluster could not be started. Nothing is left of it.
        """
        site = TemporaryCluster(
            shape.nodes, prefix="raftcache-test-", shape=shape.settings, signals=False
        )
        site.keep = self._keep
        site.__enter__()
        try:
            site.up()
        except BaseException:
            site.__exit__(None, None, None)
            raise
        cluster = RaftCluster(site, self._evidence, self._current.choose)
        self._living[cluster] = site
        self._current.begin(cluster)
        return cluster

    def stop(self, cluster: RaftCluster) -> None:
        """Close the clients of a cluster, and stop it."""
        cluster.close_clients()
        site = self._living.pop(cluster, None)
        if site is None:
            return  # closing twice is harmless
        self._current.end(cluster)
        if self._keep:
            self.kept.append(site.folder)
        site.__exit__(None, None, None)

    def close(self) -> None:
        """Stop all clusters, and report the first failure.

        Raises:
            CheckFailed: something is left. The message names it.
        """
        self._idle.clear()
        failure: BaseException | None = None
        for cluster in list(self._living):
            try:
                self.stop(cluster)
            except OrchestratorError as error:
                failure = failure or error
        if failure is not None:
            raise failure
