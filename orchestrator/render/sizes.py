"""Derives the resources of a node from cluster.yaml; docs/operations.md has the measurements."""

from ..config.spec import GIB, KIB, MIB, Spec


def memory_mib(spec: Spec) -> int:
    """Return the memory of a node with a full cache and all clients, in MiB."""
    data = spec.cache_bytes * 3 // 2  # with the log, and what the allocator does not return
    return 64 + -(-(data + spec.clients * 64 * KIB) // MIB)


def disk_gib(spec: Spec) -> int:
    """Return the disk space of a node whose cache is full, in GiB."""
    snapshots = (spec.snapshots_kept + 1) * spec.cache_bytes  # while one more is written
    log = max(2 * spec.snapshot_wal_bytes, spec.cache_bytes) + 2 * spec.segment_bytes
    return -(-(snapshots + log) // GIB)


def start_seconds(spec: Spec) -> int:
    """Return how long a node may take to read a full cache from its disk, with a wide margin."""
    return 60 + 30 * -(-spec.cache_bytes // GIB)
