"""Helpers for the tests of the quota and of eviction."""

from typing import Any

import msgspec

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.settings import Eviction

CACHE_BYTES = 64_000
POLICIES = ["volatile-lru", "allkeys-lru", "volatile-lfu", "allkeys-lfu"]
VALUE = b"v" * 100


def limit(cluster: SimulatedCluster, eviction: Eviction, cache_bytes: int = CACHE_BYTES) -> None:
    """Set the cache size and the eviction policy of all running nodes."""
    for process in cluster.running:
        server = process.server
        server.limits = msgspec.structs.replace(
            server.limits, cache_bytes=cache_bytes, eviction=eviction
        )


def put(
    cluster: SimulatedCluster, node: str, key: bytes, ttl_ms: int | None = None, **more: Any
) -> dict[str, Any]:
    if ttl_ms is not None:
        more["ttl_ms"] = ttl_ms
    reply: dict[str, Any] = cluster.ask(node, "set", key=key, value=VALUE, **more)
    return reply


def keys(cluster: SimulatedCluster, node: str) -> list[bytes]:
    page = cluster.ask(node, "range", prefix=b"", keys_only=True, limit=10_000)
    return [item["key"] for item in page["items"]]


def weight(cluster: SimulatedCluster, node: str) -> int:
    return cluster.process(node).server.store.data_bytes
