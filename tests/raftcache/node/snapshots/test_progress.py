"""`status` reports the progress of snapshots."""

from tests.support.simulated_nodes import left_behind


def test_a_follower_reports_the_bytes_that_it_has_received_and_loaded():
    cluster, _, _, behind = left_behind()
    snapshots = cluster.start(behind).server.snapshots
    seen = {"receiving": [], "loading": []}

    def is_installed():
        if snapshots.progress is not None and snapshots.progress.step in seen:
            seen[snapshots.progress.step].append(snapshots.progress)
        return cluster.published[behind, "snapshot_installed"] > 0

    cluster.run_until(is_installed)

    for reports in seen.values():
        done = [report.bytes for report in reports]
        assert done == sorted(done)
        assert done[0] < done[-1] <= reports[-1].size_bytes
    assert seen["receiving"][-1].bytes == snapshots.snapshots.newest.size_bytes


def test_status_has_the_progress_only_while_a_snapshot_is_written():
    cluster, leader, _, _ = left_behind()
    snapshots = cluster.process(leader).server.snapshots.snapshots
    cluster.run_until(lambda: snapshots.progress is None)
    assert cluster.ask(leader, "status")["snapshot_progress"] is None
    cluster.ask(leader, "set", key=b"new", value=b"value")

    snapshots.begin()

    progress = cluster.ask(leader, "status")["snapshot_progress"]
    assert progress == {"step": "writing", "bytes": 0, "size_bytes": None}
