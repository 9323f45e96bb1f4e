"""Computes operations per second and latencies from two replies of the same node to ``status``."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from raftcache.histogram import BOUNDS_SECONDS
from raftcache.operations import BACKGROUND_OPS

from ...admin.observe.view import ClusterView

_FORWARDED = "forwarded"


class NodeRates(msgspec.Struct, frozen=True):
    """What a node did between two replies."""

    operations: float = 0.0
    """Per second, without those that another node answered."""
    cpu: float = 0.0
    """The share of one CPU."""
    durations: tuple[int, ...] = ()
    """Requests by duration, in the buckets of ``raftcache.histogram``."""


def rates(before: ClusterView, after: ClusterView, seconds: float) -> dict[str, NodeRates]:
    """Return the rates of the nodes that answered both times and did not restart in between."""
    earlier = {node.name: node for node in before.nodes}
    found = {}
    for node in after.nodes:
        last = earlier.get(node.name)
        if last is None or last.pid != node.pid or not last.status or not node.status:
            continue
        old, new = last.status.get("metrics"), node.status.get("metrics")
        if old and new:
            found[node.name] = _between(old, new, seconds)
    return found


def _between(old: Mapping[str, Any], new: Mapping[str, Any], seconds: float) -> NodeRates:
    counts = zip(new["latency"]["counts"], old["latency"]["counts"], strict=True)
    cpu = new["process"].get("cpu_seconds", 0.0) - old["process"].get("cpu_seconds", 0.0)
    return NodeRates(
        (_requests(new) - _requests(old)) / seconds,
        cpu / seconds,
        tuple(late - early for late, early in counts),
    )


def _requests(metrics: Mapping[str, Any]) -> int:
    """Return how many requests of clients a node has answered itself."""
    return sum(
        count
        for operation, result, count in metrics["requests"]
        if operation not in BACKGROUND_OPS and result != _FORWARDED
    )


def quantile(durations: Sequence[int], share: float) -> float | None:
    """Return an upper bound in seconds for this share of the durations; None if there are none."""
    total = sum(durations)
    counted = 0
    for bound, count in zip((*BOUNDS_SECONDS, float("inf")), durations, strict=False):
        counted += count
        if count and counted >= share * total:
            return bound
    return None
