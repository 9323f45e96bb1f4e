"""A node that works on one request for long stays in contact; one that hangs does not."""

from contextlib import contextmanager

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.run import RunOptions, run_seed
from raftcache.common.process.progress import (
    ITEMS_PER_REPORT,
    REPORTED_BYTES,
    listen_to_progress,
    report_progress,
)
from raftcache.node.leadership import busy_heartbeats
from raftcache.node.leadership.busy_heartbeats import BusyHeartbeats
from raftcache.store import machine
from tests.support.effort import scaled
from tests.support.simulated_nodes import elections, lose, ready

COUNT = 20 * ITEMS_PER_REPORT
STEP_MS = 40
"""Twenty steps take longer than two election timeouts."""
INCR = {"op": "incr", "key": b"a"}
GET = {"op": "get", "key": b"a"}
LONG_REQUESTS = pytest.mark.parametrize(
    "request_",
    [
        {"op": "group", "do": [INCR] * COUNT},
        {"op": "group", "do": [{"op": "group", "do": [INCR]}] * 20},
        {"op": "txn", "then": [INCR] * COUNT},
        {"op": "batch", "ops": [INCR] * COUNT},
        {"op": "batch", "ops": [{"op": "stat", "key": b"a"}] * COUNT},
        {"op": "batch", "ops": [{"op": "range", "prefix": b""}] * 20, "read": "local"},
    ],
    ids=["group", "nested groups", "txn", "batch", "reads", "local ranges"],
)


@contextmanager
def slowed(cluster, name, step_ms=STEP_MS, on_step=lambda: None):
    """Let each step of a node's work take time, in which the others go on; yield the steps."""
    process, steps = cluster.process(name), []

    def take_time(reporter, _):
        if reporter is process:
            steps.append(cluster.scheduler.now_ms)
            on_step()
            process.pause()
            with listen_to_progress(lambda: None):  # The checker's model reports progress too.
                cluster.run_ms(step_ms)
            process.paused = False  # What has arrived waits until the turn is over.
            cluster.scheduler.after(0, lambda: process.paused or process.resume())

    cluster.watched["progress"] = [take_time]
    yield steps
    del cluster.watched["progress"]


@LONG_REQUESTS
def test_a_busy_leader_is_not_replaced(request_):
    cluster, leader, _ = ready()
    before = elections(cluster)

    with slowed(cluster, leader) as steps:
        reply = cluster.ask(leader, **request_)

    assert reply["ok"]
    assert len(steps) >= 20
    assert (cluster.elect(), elections(cluster)) == (leader, before)


def test_a_leader_that_expires_many_keys_at_once_is_not_replaced():
    cluster, leader, _ = ready()
    keys = [b"%d" % number for number in range(COUNT)]
    # Their deadlines alternate between runs of the index, which is the slowest case.
    ops = [
        {"op": "set", "key": key, "value": b"", "ttl_ms": 60_000 + number % 256}
        for number, key in enumerate(keys)
    ]
    assert cluster.ask(leader, "batch", ops=ops)["ok"]
    before, store = elections(cluster), cluster.process(leader).server.store

    with slowed(cluster, leader) as steps:
        cluster.sleep(3_600_000)
        cluster.run_until(lambda: store.key_count == 0)

    assert len(steps) >= 50, "finding the keys, and removing them from two containers"
    assert (cluster.elect(), elections(cluster)) == (leader, before)


def test_a_leader_keeps_its_quorum_while_a_follower_applies_a_long_entry():
    cluster, leader, (follower, other) = ready()
    cluster.kill(other)
    before, store = elections(cluster), cluster.process(follower).server.store

    with slowed(cluster, follower) as steps:
        assert cluster.ask(leader, "group", do=[INCR] * COUNT)["ok"]
        cluster.run_until(lambda: store.store_rev == COUNT)

    assert len(steps) >= 20
    assert (cluster.elect(), elections(cluster)) == (leader, before)


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_large_value_reports_progress_when_it_is_received_and_applied(role):
    cluster, leader, (follower, _) = ready()
    name = leader if role == "leader" else follower
    store = cluster.process(name).server.store

    with slowed(cluster, name) as steps:
        assert cluster.ask(leader, "set", key=b"a", value=bytes(REPORTED_BYTES))["ok"]
        cluster.run_until(lambda: store.store_rev == 1)

    assert len(steps) >= 2


def test_a_leader_that_hangs_in_an_entry_is_replaced():
    cluster, leader, _ = ready()
    cluster.request(leader, "batch", ops=[INCR] * (ITEMS_PER_REPORT + 1))
    log = cluster.process(leader).server.raft.state.log
    index = log.last_index
    cluster.run_until(lambda: log.last_index > index)

    with slowed(cluster, leader, step_ms=1_000) as steps:
        cluster.run_until(lambda: bool(steps))

    assert cluster.leader() != leader


def test_a_leader_that_advances_too_slowly_is_replaced(monkeypatch):
    monkeypatch.setattr(busy_heartbeats, "BUSY_MS_MAX", 5 * STEP_MS)
    cluster, leader, _ = ready()

    with slowed(cluster, leader):
        cluster.ask(leader, "group", do=[INCR] * COUNT)

    assert cluster.leader() != leader


@pytest.mark.parametrize("read", ["linearizable", "local"])
def test_no_read_sees_half_an_entry(read):
    cluster, leader, _ = ready(profile=msgspec.structs.replace(CALM, read_lease="always"))
    reads = []

    def ask_meanwhile():
        reads.append(cluster.request(leader, **GET, read=read))

    with slowed(cluster, leader, on_step=ask_meanwhile):
        assert cluster.ask(leader, "group", do=[INCR] * COUNT)["ok"]
    cluster.run_until(lambda: all(call.done for call in reads))

    assert {call.reply["value"] for call in reads} == {None, b"%d" % COUNT}


def test_heartbeats_of_a_busy_leader_do_not_extend_its_lease():
    cluster, leader, _ = ready(profile=msgspec.structs.replace(CALM, read_lease="always"))
    cluster.ask(leader, **GET)
    lease = cluster.process(leader).server.raft.state.lease
    until_us = lease.until_us

    with slowed(cluster, leader):
        cluster.ask(leader, "group", do=[INCR] * COUNT)

    assert lease.until_us == until_us > 0


def test_a_busy_leader_sends_one_heartbeat_per_interval():
    cluster, leader, (follower, _) = ready()
    times = []
    lose(cluster, lambda _, to, __: bool(to == follower and times.append(cluster.scheduler.now_ms)))

    with slowed(cluster, leader, step_ms=10) as steps:
        cluster.ask(leader, "batch", ops=[{"op": "range", "prefix": b""}] * 51, read="local")

    assert len([time for time in times if steps[0] < time <= steps[50]]) == 10


@pytest.mark.parametrize("seed", range(scaled(10)))
@pytest.mark.slow
def test_the_invariants_hold_if_every_report_sends_heartbeats(seed, monkeypatch):
    sent = []

    def always(self):
        self._node.outbox.add_messages(self._node.raft.keep_contact())
        sent.append(self._node.outbox.take())
        return sent[-1]

    monkeypatch.setattr(BusyHeartbeats, "take_due", always)
    monkeypatch.setattr(machine, "with_progress", lambda items: report_progress() or items)

    outcome = run_seed(seed, RunOptions())

    assert outcome.ok, outcome.detail
    assert any(sent)
