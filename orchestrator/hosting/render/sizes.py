"""Derives the resources of processes from cluster.yaml (formulas: docs/reference/limits.md)."""

import msgspec

from raftcache.gateway.settings import HTTP_CONNECTIONS_MAX
from raftcache.settings import GIB, MIB
from raftcache.sizing import BYTES_PER_REPLAY_SECOND, Sizing, gateway_memory_bytes

from ..config.spec import Spec

_SLOW_HOST_FACTOR = 4
"""A replay is bounded in processor time, and a node may get only a quarter of a processor."""


def memory_bytes(spec: Spec, clients: int | None = None) -> int:
    """Return the most memory of a node with this many connections; None: as many as it allows."""
    return _sizing_of(spec).memory_bytes(
        nodes=len(spec.hosts) or spec.nodes,
        clients=spec.clients if clients is None else clients,
        has_disk=spec.durability != "memory",
    )


def disk_bytes(spec: Spec) -> int:
    """Return the most disk space of a node."""
    return _sizing_of(spec).disk_bytes


def memory_mib(spec: Spec) -> int:
    """Return the memory to request for a node, in MiB."""
    return -(-memory_bytes(spec) // MIB)


def gateway_memory_mib(spec: Spec) -> int:
    """Return the limit for the memory of a gateway, in MiB."""
    connections = spec.clients + min(spec.clients, HTTP_CONNECTIONS_MAX)
    return -(-gateway_memory_bytes(connections) // MIB)


def disk_gib(spec: Spec) -> int:
    """Return the size of the volume to request for a node, in GiB."""
    return -(-disk_bytes(spec) // GIB)


def start_seconds(spec: Spec) -> int:
    """Return how long a node may take to load a cache full of small keys, and to apply its log."""
    replay_seconds = _sizing_of(spec).snapshot_bytes // BYTES_PER_REPLAY_SECOND
    return 60 + 180 * -(-spec.cache_bytes // GIB) + _SLOW_HOST_FACTOR * replay_seconds


def silent_seconds(spec: Spec) -> int:
    """Return how long a starting node may report no progress, while it verifies its files."""
    return 60 + 30 * -(-spec.cache_bytes // GIB)


def _sizing_of(spec: Spec) -> Sizing:
    return msgspec.convert(spec, Sizing, from_attributes=True)
