"""Every pair of long operations on a node, where the second starts while the first is running.

Each operation is a generator that yields the conditions that it waits for.
"""

from itertools import product

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import let_join, new_host
from raftcache.node.snapshots import download
from raftcache.storage.snapshot_export import read_export
from tests.raftcache.node.membership.changes import new_member, settle
from tests.support.effort import scaled
from tests.support.simulated_nodes import SNAPPY, caught_up, commit_index, left_behind

SLOW = msgspec.structs.replace(SNAPPY, chunk_bytes=128, job_us=(2_000, 4_000))
ATTEMPTS = 50


class Operations:
    """Operations on a cluster in which the stopped node ``behind`` needs a snapshot.

    ``node`` is the initial leader.
    """

    def __init__(self, seed, folder):
        self.cluster, self.node, _, self.behind = left_behind(seed, SLOW)
        self.folder = folder
        let_join(self.cluster)

    def ask(self, node, op, **fields):
        call = self.cluster.request(node, op, admin=True, **fields)
        yield lambda: call.done
        return call.reply

    def ask_leader(self, op, **fields):
        """Send a request to the leader, and retry while the other operation causes a refusal."""
        for _ in range(ATTEMPTS):
            yield self.cluster.leader
            reply = yield from self.ask(self.cluster.leader(), op, **fields)
            if reply["ok"] or reply["applied"] != "no":
                break
            due_ms = self.cluster.scheduler.now_ms + 50
            yield lambda due_ms=due_ms: self.cluster.scheduler.now_ms > due_ms
        return reply

    def take(self):
        yield from self.ask_leader("incr", key=b"taken")
        applied = self.cluster.process(self.node).server.store.last_applied
        for _ in range(2):  # The first request may join a snapshot that is in progress.
            reply = yield from self.ask(self.node, "snapshot")
            assert reply["ok"], reply
        assert reply["index"] >= applied

    def replace(self):
        """Write until all existing snapshots have been replaced by newer snapshots."""
        for _ in range(30):
            yield from self.ask_leader("set", key=b"filler", value=bytes(200))

    def download(self):
        reply = yield from self.ask(self.node, "snapshot_read")
        data = b""
        while reply["ok"] and reply["data"]:
            data += reply["data"]
            fields = {"index": reply["index"], "offset": len(data)}
            reply = yield from self.ask(self.node, "snapshot_read", **fields)
        assert reply["ok"], reply
        (self.folder / "saved").write_bytes(data)
        read_export(str(self.folder / "saved")).close()

    def send(self):
        yield from self.start(self.behind)

    def start(self, name):
        wanted = commit_index(self.cluster, self.node)
        self.cluster.start(name)
        yield lambda: self.cluster.published[name, "snapshot_installed"]
        yield lambda: self.cluster.process(name).server.store.last_applied >= wanted

    def transfer(self):
        reply = yield from self.ask_leader("leader_transfer")
        assert reply["ok"], reply

    def add(self):
        member = new_host(self.cluster)
        yield from self.ask_leader("member_change", add=[new_member(member)])
        yield from self.start(member.node_id)


def run(cluster, waiting, until):
    """Run the operations until they have all finished or ``until()`` is true.

    ``waiting`` maps each operation to the condition that it is waiting for.
    """

    def advance():
        for operation in list(waiting):
            while operation in waiting and waiting[operation]():
                waiting[operation] = next(operation, None)
                if waiting[operation] is None:
                    del waiting[operation]
        return not waiting or until()

    return cluster.run_until(advance, within_ms=30_000)


NAMES = ["take", "replace", "download", "send", "transfer", "add"]
PAIRS = [pair for pair in product(NAMES, NAMES) if pair not in {("send",) * 2, ("add",) * 2}]


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), PAIRS)
def test_both_operations_succeed(tmp_path, monkeypatch, first, second):
    monkeypatch.setattr(download, "PART_BYTES", 200)
    for seed in range(scaled(1)):
        operations = Operations(seed, tmp_path)
        cluster = operations.cluster
        waiting = {getattr(operations, first)(): lambda: True}
        due_ms = cluster.scheduler.now_ms + (10 + seed * 13) % 100
        run(cluster, waiting, lambda: cluster.scheduler.now_ms >= due_ms)  # noqa: B023 - at once

        waiting[getattr(operations, second)()] = lambda: True
        run(cluster, waiting, lambda: False)

        if "send" not in {first, second}:
            cluster.start(operations.behind)
        assert len(settle(cluster)) == 3 + ("add" in {first, second})
        caught_up(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("op", ["snapshot", "snapshot_read", "leader_transfer"])
@pytest.mark.parametrize("delay_ms", [0, 5, 20])
def test_a_node_that_installs_a_snapshot_is_asked_for_more(op, delay_ms):
    cluster, leader, _, behind = left_behind(profile=SLOW)
    cluster.start(behind)
    cluster.run_until(lambda: cluster.published[behind, "snapshot_receiving"])
    cluster.run_ms(delay_ms)

    if op == "leader_transfer":
        reply = cluster.ask(leader, op, admin=True, to=behind)
    else:
        reply = cluster.ask(behind, op, admin=True)

    assert reply["ok"] or reply["error"] != "internal", reply
    caught_up(cluster)
    taken = cluster.ask(behind, "snapshot", admin=True)
    assert cluster.ask(behind, "snapshot_read", admin=True, index=taken["index"])["ok"]
