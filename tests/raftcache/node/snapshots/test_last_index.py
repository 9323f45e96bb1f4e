"""A snapshot ends at the last applied entry, even if later ones are committed (§7)."""

from tests.support.simulated_nodes import commit_index, elected


def test_snapshot_does_not_include_committed_entries_that_are_not_applied():
    cluster, leader, (name, _) = elected()
    process, applied = cluster.process(name), commit_index(cluster, name)

    def begin_before_applying(one, _frame):
        if one is process and commit_index(cluster, name) > process.server.store.last_applied:
            process.server.snapshots.snapshots.begin()

    cluster.watched["frame"] = [begin_before_applying]
    assert cluster.ask(leader, "set", key="k", value="v")["ok"]
    cluster.run_until(lambda: bool(cluster.hosts[name].snapshots()))

    assert cluster.hosts[name].snapshots() == [applied]
