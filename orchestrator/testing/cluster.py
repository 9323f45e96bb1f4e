"""The cluster of a test: its reset, its report, and the check of its history.

:meth:`RaftCluster.reset` heals what a test has broken. So tests can share the processes, which take
a second to start.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from raftcache.client import Client, RequestError

from ..errors import OrchestratorError, UsageError
from ..hosting.cluster import Cluster
from ..hosting.folder.fault_file import FaultFile
from ..hosting.folder.logs import last_lines
from ..hosting.lifecycle import process_control
from ..hosting.readiness import READY_SECONDS_MAX
from ..hosting.temporary import TemporaryCluster
from .recording import Recordable, Recording, RecordingClient, assert_linearizable

__tracebackhide__ = True
"""For pytest: a test that fails shows its own lines, not those of this file."""

_RESET_CALL_SECONDS = 30.0
_LOG_LINES = 8


class RaftCluster(Cluster):
    """The :class:`Cluster` that the fixtures provide, which runs on free ports.

    It adds helpers for tests, such as a check for linearizability.
    """

    _FSYNC_HINT = '@pytest.mark.raft_cluster(durability="fsync")'

    partition = Cluster.partition  # Comparisons of APIs take an inherited one for `str.partition`.

    def __init__(
        self,
        site: TemporaryCluster,
        evidence: Path,
        on_new_members: Callable[[], None] = lambda: None,
    ) -> None:
        """Use a running cluster. Histories with violations are written to ``evidence``."""
        super().__init__(site.cluster.paths)
        self.options = site.cluster.options
        self.cluster = site.cluster
        """The same cluster, whose actions are not recorded for the report."""
        self.folder = site.folder
        """The folder of cluster.yaml, the logs and the data, while the cluster runs."""
        self._site = site
        self._evidence = evidence
        self._on_new_members = on_new_members
        self._endpoints = dict(site.endpoints)
        self._recording = Recording()
        self._recorders = 0
        self._actions: list[str] = []
        self._end: Callable[[], None] = lambda: None

    def __repr__(self) -> str:
        """Tell which nodes there are, and where."""
        return f"<{type(self).__name__} of {', '.join(self.nodes)} in {self.folder}>"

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

    def reset(self) -> None:
        """Heal everything and delete all keys, for the next test.

        Raises:
            OrchestratorError, RequestError: the cluster could not be reset.
        """
        self.close_clients()
        self._recording = Recording()
        self._recorders = 0
        view = self.status()
        if self._actions or not view.ready or view.faults or FaultFile(self.paths).faults:
            self.heal()
            self.resume()
            # This gives no warning, because the next line fails.
            process_control.start(self.paths, self._with_gateway("down"))
            self.wait_ready()
        self._actions.clear()
        with Client(self.endpoints, timeout=_RESET_CALL_SECONDS, key="") as client:
            while page := client.range("", keys_only=True).items:
                client.delete_many([item.key for item in page])

    def close_clients(self) -> None:
        """Close the clients that :meth:`client` has created."""
        super().close()

    def closes_with(self, end: Callable[[], None]) -> None:
        """Set how :meth:`close` stops the cluster."""
        self._end = end

    def close(self) -> None:
        """Close the clients, and stop the cluster if it is from ``raft_cluster_factory``."""
        self.close_clients()
        self._end()

    def report(self) -> str:
        """Return the faults and the state of the cluster, for the report of a failed test."""
        lines = [*self._actions, ""] if self._actions else []
        with suppress(OrchestratorError):
            view = self.status()
            states = ", ".join(f"{node.name} {node.state}" for node in view.nodes)
            leads = f"{view.leader} leads in term {view.term}" if view.leader else "nobody leads"
            lines.append(f"now: {states}; {leads}")
        for name in self.nodes:
            told = last_lines(self.paths.log(name), _LOG_LINES)
            lines += [f"{name}: {line}" for line in told]
        return "\n".join(lines)

    def _endpoints_by_node(self) -> dict[str, str]:
        with suppress(OrchestratorError, OSError):  # A deleted cluster keeps its last nodes.
            self._endpoints = super()._endpoints_by_node()
        return self._endpoints

    def _follow_members(self) -> None:
        self._on_new_members()

    def _key_file(self) -> str:
        return ""  # RAFTCACHE_KEY is the credential for another cluster

    def _record(self, line: str) -> None:
        self._actions.append(line)
