"""The memory that a node may hold beside its cache."""

import pytest

from raftcache.settings import MIB
from raftcache.sizing import Sizing


@pytest.mark.parametrize(
    ("cache", "data", "snapshot_wal", "held"),
    [
        (1_000, 1_000, 64, 200),
        (1_000, 900, 64, 300),
        (1_000, 0, 64, 500),
        (1_000, 2_000, 64, 400),
        (200, 200, 64, 64),
        (200, 200, 8, 48),
        (48, 48, 8, 24),
    ],
)
def test_memory_for_followers_and_snapshots_in_mib(cache, data, snapshot_wal, held):
    sizing = Sizing(
        cache_bytes=cache * MIB,
        history_bytes=32 * MIB,
        value_bytes=8 * MIB,
        request_bytes=24 * MIB,
        segment_bytes=16 * MIB,
        snapshot_wal_bytes=snapshot_wal * MIB,
        snapshots_kept=2,
    )

    assert sizing.held_bytes(data * MIB) == held * MIB
