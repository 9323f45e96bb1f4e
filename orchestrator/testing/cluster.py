"""The cluster of a test: faults, clients, and the check of its history.

:meth:`RaftCluster.reset` heals what a test has broken. So tests can share the processes, which take
a second to start.
"""

import time
import warnings
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar, Unpack, overload

from raftcache.client import Client, RequestError
from raftcache.client.client_base import BytesOptions, CodecOptions
from raftcache.monitoring.health.diagnosis import Obstacle

from ..admin.observe.failover import Failover
from ..admin.observe.view import ClusterView
from ..admin.selectors import depending_on_leader, lacks_leader
from ..errors import CheckFailed, NoQuorum, OrchestratorError, TryAgain, UsageError
from ..hosting.folder.logs import last_lines
from ..hosting.lifecycle.link_control import LinkChange
from ..hosting.processes.child_environment import child_environment
from ..hosting.temporary import TemporaryCluster
from .recording import Recordable, Recording, RecordingClient, assert_linearizable

__tracebackhide__ = True
"""For pytest: a test that fails shows its own lines, not those of this file."""

T = TypeVar("T")
READY_SECONDS_MAX = 60.0
"""The limit for a busy host. It usually takes much less than a second."""
_RESET_CALL_SECONDS = 30.0
_LOG_LINES = 8
"""Selectors whose meaning depends on the leader."""


class RaftCluster:
    """Nodes on free ports of this host.

    Nodes are selected as on the command line: by name (``"n1"``), or ``"leader"``, ``"followers"``,
    ``"one-follower"``, ``"minority"``, ``"majority"``, ``"random(2)"``, ``"all"``, ``"down"``.
    """

    def __init__(self, site: TemporaryCluster, evidence: Path) -> None:
        """Use a running cluster. Histories with violations are written to ``evidence``."""
        self.cluster = site.cluster
        """The cluster as a library object, for what this class does not offer."""
        self.folder = site.folder
        """The folder of cluster.yaml, the logs and the data, while the cluster runs."""
        self._site = site
        self._evidence = evidence
        self._endpoints = dict(site.endpoints)
        self._recording = Recording()
        self._recorders = 0
        self._clients: list[Client[Any]] = []
        self._suspect = False
        """Whether a test may have left something that must be healed."""
        self._actions: list[str] = []
        self._end: Callable[[], None] = lambda: None

    def __repr__(self) -> str:
        """Tell which nodes there are, and where."""
        return f"<{type(self).__name__} of {', '.join(self._endpoints)} in {self.folder}>"

    # Properties

    @property
    def nodes(self) -> list[str]:
        """The names of the nodes: ``n1``, ``n2``, ``n3``."""
        return list(self._endpoints)

    @property
    def endpoints(self) -> list[str]:
        """The client endpoints of all nodes for ``Client(...)``, including nodes that are down."""
        return list(self._endpoints.values())

    @property
    def environment(self) -> dict[str, str]:
        """This process's environment with ``RAFTCACHE_ENDPOINTS``, for services that you start.

        In this environment, `bin/cluster` uses this cluster, too.
        """
        return child_environment(self._site.environment)

    @property
    def redis_url(self) -> str:
        """The URL for clients of Redis. The first use starts a gateway."""
        return self._site.serve_redis()

    @property
    def job_url(self) -> str:
        """The URL of a job database, whose commands wait through an outage instead of failing.

        That is database 15, or the highest database in the test's own ``cache.never_evict``.

        Raises:
            UsageError: that setting lists no database.
        """
        url = self._site.serve_jobs()
        if not url:
            raise UsageError(
                "raft_cluster.job_url: this cluster has no job database: "
                "add 15 to cache.never_evict in the settings of the test"
            )
        return url

    def endpoint(self, node: str) -> str:
        """Return the client endpoint of a node."""
        if node not in self._endpoints:
            raise KeyError(f"there is no node {node!r}; there are {', '.join(self._endpoints)}")
        return self._endpoints[node]

    @property
    def leader(self) -> str:
        """The leader. Waits until a node leads; raises TryAgain at once if no node can lead."""
        leader = self._wait("leader").leader
        assert leader is not None, "a wait for a leader ends with one"
        return leader

    @property
    def followers(self) -> list[str]:
        """The nodes that do not lead, including nodes that are down."""
        leader = self.leader
        return [name for name in self.nodes if name != leader]

    def status(self) -> ClusterView:
        """Return the present state of all nodes."""
        return self.cluster.status()

    def wait_ready(self) -> None:
        """Wait until there is a leader and all nodes have caught up.

        Raises:
            TryAgain: the timeout passed. Raised at once if no leader can be elected.
        """
        self._wait("ready")

    # Clients and the check of their history

    @overload
    def client(self, **options: Unpack[BytesOptions]) -> Client[bytes]: ...
    @overload
    def client(self, **options: Unpack[CodecOptions[Any]]) -> Client[Any]: ...
    def client(self, *, timeout: Any = 5.0, exactly_once: bool = True, **options: Any) -> Any:
        """Return a new client, which is closed after the test. It takes the options of `Client`."""
        options.setdefault("key", "")  # RAFTCACHE_KEY is the credential for another cluster
        client = Client(self.endpoints, timeout=timeout, exactly_once=exactly_once, **options)
        self._clients.append(client)
        return client

    def recording_client(
        self, *, timeout: float = 5.0, wrapping: Recordable | None = None
    ) -> RecordingClient:
        """Return a client whose operations :meth:`assert_linearizable` checks.

        With ``wrapping``, the operations of that client are recorded, for example your service's
        client. Use a recording client for each thread.
        """
        self._recorders += 1
        inner = self.client(timeout=timeout) if wrapping is None else wrapping
        return RecordingClient(f"c{self._recorders}", inner, self._recording)

    def assert_linearizable(self) -> None:
        """Read all recorded keys, and check the operations of all recording clients.

        Raises:
            AssertionError: an acknowledged write is lost, a read was stale, or a write happened
                twice; or nothing was recorded, or the check could not be completed.
        """
        self._recording.history()  # report mistakes in the arguments first
        advice = (
            "a majority of the nodes must be up and connected for the linearizability check;"
            " heal(), resume() or start() first"
        )
        if missing := self.status().obstacle():
            raise AssertionError(f"the keys can't be read back ({missing.reason}): {advice}")
        final = RecordingClient("final", self.client(timeout=READY_SECONDS_MAX), self._recording)
        for key in self._recording.keys:
            try:
                final.get(key)
            except RequestError as error:
                raise AssertionError(
                    f"{key!r} could not be read back ({error}): {advice}"
                ) from error
        place = self._evidence / f"history-{time.monotonic_ns()}.jsonl"
        assert_linearizable(self._recording.history(), place)

    # Processes

    def kill_leader(self) -> Failover:
        """Kill the leader with SIGKILL. Returns when another node leads, if a majority is left."""
        return self.kill("leader")

    def kill(self, *nodes: str) -> Failover:
        """Kill nodes with SIGKILL. They stay down until :meth:`start`."""
        return self._inject("kill", nodes, self.cluster.kill)

    def stop(self, *nodes: str) -> Failover:
        """Stop nodes gracefully, as an upgrade would. They stay down until :meth:`start`."""
        return self._inject("stop", nodes, self.cluster.stop)

    def pause(self, *nodes: str) -> Failover:
        """Suspend nodes with SIGSTOP (default: the leader). Their connections stay open."""
        return self._inject("pause", nodes or ("leader",), self.cluster.pause)

    def resume(self, *nodes: str) -> list[str]:
        """Resume nodes (default: all that are paused); return the nodes that were paused."""
        return self._do("resume", nodes, self.cluster.resume)

    def start(self, *nodes: str) -> list[str]:
        """Start nodes (default: all that are down); return them when they have caught up.

        If they can't reach a leader, this returns with a warning as soon as they answer.
        """
        return self._start("start", nodes, self.cluster.start)

    def restart(self, *nodes: str, rolling: bool = False) -> list[str]:
        """Stop and start nodes (default: all); ``rolling``: one by one. See :meth:`start`."""
        self._await_leader(nodes)
        return self._start("restart", nodes, partial(self.cluster.restart, rolling=rolling))

    # Links

    def partition(self, *groups: str) -> Failover:
        """Cut the links between groups such as ``"n1|n2,n3"`` (default: isolate the leader)."""
        return self._inject("partition", groups or ("leader|all",), self.cluster.partition)

    def isolate(self, *nodes: str) -> Failover:
        """Cut nodes off from all others."""
        return self._inject("isolate", nodes, self.cluster.isolate)

    def heal(self) -> None:
        """Remove the faults of all links."""
        self._do("heal", (), self.cluster.heal)

    # Between tests

    def reset(self) -> None:
        """Heal everything and delete all keys, for the next test.

        Raises:
            OrchestratorError, RequestError: the cluster could not be reset.
        """
        self.close_clients()
        self._recording = Recording()
        self._recorders = 0
        view = self.cluster.status()
        if self._suspect or not view.ready or view.faults:
            self.cluster.heal()
            self.cluster.resume()
            self.cluster.start(seconds=READY_SECONDS_MAX)
            self.wait_ready()
            self._suspect = False
        self._actions.clear()
        with Client(self.endpoints, timeout=_RESET_CALL_SECONDS, key="") as client:
            while page := client.range("", keys_only=True).items:
                client.delete_many([item.key for item in page])

    def close_clients(self) -> None:
        """Close the clients that :meth:`client` has created."""
        for client in self._clients:
            client.close()
        self._clients.clear()

    def closes_with(self, end: Callable[[], None]) -> None:
        """Set how :meth:`close` stops the cluster."""
        self._end = end

    def close(self) -> None:
        """Stop the cluster, if ``raft_cluster_factory`` has created it for you."""
        self.close_clients()
        self._end()

    def __enter__(self) -> Self:
        """Return the cluster."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the cluster."""
        self.close()

    def report(self) -> str:
        """Return the faults and the state of the cluster, for the report of a failed test."""
        lines = [*self._actions, ""] if self._actions else []
        with suppress(OrchestratorError):
            view = self.cluster.status()
            states = ", ".join(f"{node.name} {node.state}" for node in view.nodes)
            leads = f"{view.leader} leads in term {view.term}" if view.leader else "nobody leads"
            lines.append(f"now: {states}; {leads}")
        for name in self.nodes:
            told = last_lines(self.cluster.paths.log(name), _LOG_LINES)
            lines += [f"{name}: {line}" for line in told]
        return "\n".join(lines)

    def _inject(
        self, verb: str, nodes: Sequence[str], inject: Callable[..., Failover | LinkChange]
    ) -> Failover:
        """Inject a fault, and wait for a new leader if there can be one."""
        if not nodes:
            raise CheckFailed(f"raft_cluster.{verb}(): which nodes? For example {verb}('leader')")
        result = self._do(verb, nodes, partial(self._with_leader, inject))
        failover = result.failover if isinstance(result, LinkChange) else result
        if failover.leader is None and failover.has_quorum:
            with suppress(TryAgain):  # perhaps no majority is connected, as intended
                self._wait("leader")
        if failover.changed and failover.after_ms is not None:
            self._actions.append(
                f"  {failover.leader} leads in term {failover.term} "
                f"after {failover.after_ms:.0f} ms: {failover.reason}"
            )
        return failover

    def _with_leader(self, inject: Callable[..., T], *selectors: str) -> T:
        """Inject a fault. On a busy host the leader may be silent again when it is selected."""
        deadline = time.monotonic() + READY_SECONDS_MAX
        while True:
            self._await_leader(selectors)
            try:
                return inject(*selectors)
            except NoQuorum:
                if time.monotonic() > deadline:
                    raise

    def _await_leader(self, selectors: Sequence[str]) -> None:
        """Wait for a leader if the selectors depend on it, and there can be one."""
        if not depending_on_leader(selectors):
            return
        if lacks_leader(selectors, self.status().candidates(self.cluster.state)):
            self._wait("leader")

    def _wait(self, condition: str) -> ClusterView:
        """Wait for a condition that needs a leader, unless there can be none."""
        if missing := self.status().obstacle():
            raise TryAgain(f"there can be no leader: {missing.reason}; {_as_methods(missing)}")
        return self.cluster.wait(condition)

    def _start(
        self, verb: str, nodes: Sequence[str], start: Callable[..., tuple[list[str], ClusterView]]
    ) -> list[str]:
        """Start nodes, and warn if they can't catch up with a leader."""
        names, view = self._do(verb, nodes, partial(start, seconds=READY_SECONDS_MAX))
        if obstacle := view.obstacle(names):
            self._actions.append(f"  {obstacle.reason}")
            warnings.warn(f"{obstacle.reason}; {_as_methods(obstacle)}", stacklevel=3)
        return names

    def _do(self, verb: str, nodes: Sequence[str], action: Callable[..., T]) -> T:
        self._suspect = True
        self._actions.append(" ".join((verb, *nodes)))
        try:
            return action(*nodes)
        except OrchestratorError as error:
            # Include the hint: a failed test shows only the message.
            hint = f": {error.hint}" if error.hint else ""
            raise type(error)(f"{error.message}{hint}") from None


def _as_methods(obstacle: Obstacle) -> str:
    """Return the remedy for an obstacle as calls of the fixture, if it has such methods."""
    if obstacle.needs_new_cluster:
        return obstacle.remedy
    calls = [
        f"{verb}({repr(','.join(names)) if names else ''})" for verb, names in obstacle.commands
    ]
    return f"{' and '.join(calls)} {obstacle.effect}"
