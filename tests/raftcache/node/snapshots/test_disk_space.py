"""The disk space that is left for the log, and the removal of old snapshots."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftcache.errors import RaftCacheError
from raftcache.node.snapshots.disk_space import RETRY_TICKS, DiskSpace, UnfinishedFile
from raftcache.sizing import Sizing

SIZING = Sizing(
    cache_bytes=1_000,
    history_bytes=0,
    value_bytes=0,
    request_bytes=10,
    segment_bytes=100,
    snapshot_wal_bytes=400,
    snapshots_kept=2,
)
FREE = 4_200 - 220
"""The bound of these settings, less the margin of two segments and two requests."""


def disk_with(stored, **storage):
    """Return the disk space, its node, and its setup, whose jobs wait for `finish_job`."""
    fields = {"size_bytes": 100, "free_bytes": 10**6, "queued_bytes": 0, "is_releasing": False}
    node = Mock(storage=Mock(**fields | storage))
    setup = Mock()
    setup.opened.catalog.sizes.return_value = stored
    setup.opened.catalog.find.return_value = SimpleNamespace(damaged=[])
    return DiskSpace(node, setup, SIZING), node, setup


def finish_job(setup):
    job, done = setup.runner.submit.call_args.args
    try:
        done(job())
    except RaftCacheError as error:
        done(error)


@pytest.mark.parametrize(
    ("stored", "state", "begun", "in_use", "storage", "expected"),
    [
        # A whole snapshot of a full cache is reserved. Older ones count as room unless in use.
        ({}, 500, None, {}, {}, (FREE - 100, FREE - 1_100, False)),
        ({}, 500, None, {}, {"queued_bytes": 5}, (FREE - 110, FREE - 1_110, False)),
        ({1: 300, 2: 400}, 500, None, {}, {}, (FREE - 800, FREE - 1_500, False)),
        ({1: 300, 2: 400}, 500, None, {1: 300}, {}, (FREE - 800, FREE - 1_800, False)),
        ({2: 400}, 500, None, {1: 300}, {}, (FREE - 800, FREE - 1_800, False)),
        # A snapshot in progress, and the growth of the one after it.
        ({2: 400}, 500, (450, 80, 50), {}, {}, (FREE - 580, FREE - 1_050, False)),
        ({2: 400}, 300, (450, 80, 50), {}, {}, (FREE - 580, FREE - 950, False)),
        # More data than the settings allow.
        ({2: 4_000}, 4_000, None, {}, {}, (4_500, 500, False)),
        # The file system limits the log only if waiting can free space.
        ({1: 300, 2: 400}, 500, None, {}, {"free_bytes": 482}, (362, 162, False)),
        ({1: 300, 2: 400}, 500, None, {}, {"free_bytes": 481}, (361, 161, True)),
        ({}, 80, None, {}, {"free_bytes": 290}, (FREE - 100, FREE - 1_100, False)),
        ({}, 80, None, {}, {"free_bytes": 289}, (FREE - 100, FREE - 1_100, True)),
        ({}, 80, None, {}, {"free_bytes": 80, "size_bytes": 400}, (-40, -120, False)),
        ({}, 80, None, {}, {"free_bytes": 79, "size_bytes": 400}, (FREE - 400, 2_580, True)),
        ({}, 80, (80, 1, 1), {}, {"free_bytes": 79, "size_bytes": 400}, (-41, -200, False)),
    ],
)
def test_space_is_measured_exactly(stored, state, begun, in_use, storage, expected):
    disk, _, _ = disk_with(stored, **storage)
    disk.count_in_use(in_use)

    assert disk.measure(state, begun and UnfinishedFile(*begun)) == expected


def test_a_removed_snapshot_counts_until_the_worker_has_closed_it():
    disk, _, setup = disk_with({2: 400})
    disk.count_in_use({1: 300})

    disk.count_in_use({})
    assert (disk.measure(500, None).free_bytes, disk.is_freeing) == (FREE - 800, True)
    finish_job(setup)

    assert (disk.measure(500, None).free_bytes, disk.is_freeing) == (FREE - 500, False)


@pytest.mark.parametrize(("count", "left"), [(3, 2), (2, 1), (1, 1)])
def test_the_oldest_snapshot_and_its_log_are_freed_but_never_the_last(count, left):
    disk, node, setup = disk_with(dict.fromkeys(range(1, count + 1), 100))
    setup.opened.catalog.retain.return_value = oldest = count - left + 1
    setup.opened.catalog.sizes.return_value = dict.fromkeys(range(oldest, count + 1), 100)
    assert (disk.may_free, disk.is_freeing) == (True, False)

    disk.free_oldest()
    assert disk.is_freeing
    finish_job(setup)

    setup.opened.catalog.retain.assert_called_once_with(left)
    node.storage.release.assert_called_once_with(oldest)
    assert setup.opened.catalog.find.called == (left == 1), "the last one is verified first"
    assert (disk.may_free, disk.can_shrink) == (left > 1, left > 1)
    node.storage.is_releasing = True
    assert disk.can_shrink


def test_nothing_is_freed_for_a_while_if_the_last_snapshot_is_damaged():
    disk, node, setup = disk_with({1: 100, 2: 100})
    setup.opened.catalog.find.return_value.damaged = [RaftCacheError("damaged")]

    disk.free_oldest()
    finish_job(setup)

    setup.opened.catalog.retain.assert_not_called()
    node.storage.release.assert_not_called()
    disk.on_tick(RETRY_TICKS - 1)
    assert not disk.can_shrink
    disk.on_tick(RETRY_TICKS - 1)
    assert disk.may_free
