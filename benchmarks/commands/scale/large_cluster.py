"""The keys of a large cluster, its snapshots, and the resources that its nodes use."""

from collections.abc import Iterator
from contextlib import closing
from typing import Final, Literal

import psutil

from benchmarks.peers.system import cpu_seconds
from orchestrator.admin.observe.probe import Prober
from orchestrator.hosting.cluster import Cluster

BATCH: Final = 1_000
STRIDE: Final = 7_919
"""A prime, whose multiples visit the keys in a scattered order."""
VALUE: Final = b"v" * 100
TIMEOUT_SECONDS: Final = 60.0
PAUSE_SECONDS: Final = 0.01
"""The pause between two writes of a client that sets single keys."""
WAIT_SECONDS_MAX: Final = 300.0


class Nodes:
    """The leader, the term and the process IDs of a running cluster."""

    def __init__(self, cluster: Cluster, condition: Literal["leader", "ready"]) -> None:
        self.cluster = cluster
        self._condition = condition
        self.refresh()

    def refresh(self) -> None:
        """Update the leader, the term and the process IDs.

        This first waits until the cluster has a leader or is ready, depending on the ``condition``
        that was passed to the constructor.
        """
        view = self.cluster.wait(self._condition, seconds=WAIT_SECONDS_MAX)
        self.leader = view.node(str(view.leader))
        self.term = view.term
        self.pids = {node.name: node.pid for node in view.nodes if node.pid is not None}

    def cpu_seconds(self) -> float:
        """Return the CPU time of all nodes."""
        return cpu_seconds([psutil.Process(pid) for pid in self.pids.values()])

    def resident(self) -> int:
        """Return the memory of the leader's process, in bytes."""
        return int(psutil.Process(self.leader.pid).memory_info().rss)


def batches(start: int, end: int, count: int, *, scatter: bool = False) -> Iterator[list[str]]:
    """Yield batches of the keys numbered ``start`` to ``end - 1``, out of ``count`` keys."""
    step = STRIDE if scatter else 1
    for first in range(start, end, BATCH):
        numbers = range(first, min(first + BATCH, end))
        yield [f"key:{number * step % count:09d}" for number in numbers]


def take_snapshots(cluster: Cluster, names: list[str]) -> None:
    """Let nodes take a snapshot, and wait until it is durable."""
    sockets = {name: f"ipc://{cluster.paths.admin_socket(name)}" for name in names}
    fields = {"op": "snapshot", "timeout_ms": int(WAIT_SECONDS_MAX * 1_000)}
    with closing(Prober(sockets)) as prober:
        for name, reply in prober.ask(names, fields, WAIT_SECONDS_MAX).items():
            if not reply or not reply.get("ok"):
                raise RuntimeError(f"{name} took no snapshot: {reply}")
