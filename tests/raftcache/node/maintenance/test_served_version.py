"""A leader raises a new cluster, or old data, to ``SERVED_VERSION_MIN`` before it serves."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.invariants import messages
from orchestrator.verification.simulation.profile import Profile
from raftcache.limits import KEY_BYTES_MAX
from raftcache.node.maintenance.cluster_clock import ClusterTime
from raftcache.raft.types import EntryKind
from raftcache.store.model.commands import (
    SERVED_VERSION_MIN,
    RaiseVersion,
    Set,
    decode_commands,
    encode_commands,
)
from raftcache.store.state.keyspace import CHANGE_KINDS_VERSION
from tests.support.simulated_nodes import ask_with_retries, commit_index, open_session, versions

NEW = None
"""In place of the version of old data: the cluster has no data."""
OLD_VERSIONS = [1, 2, SERVED_VERSION_MIN - 1]


@pytest.fixture
def two_of_three():
    """Return a new cluster whose member n3 has never started."""
    cluster = SimulatedCluster(1, Profile(cache_bytes=64 * 1024, eviction="none"))
    cluster.start("n1")
    cluster.start("n2")
    cluster.elect()
    return cluster


def test_two_of_three_nodes_release_a_lock_with_its_session(two_of_three):
    def acquire(session):
        return two_of_three.ask(
            "n1", "set", key=b"lock", value=b"", if_mod_rev=0, session=session, bind=True
        )

    holder, waiter = open_session(two_of_three, "n1", 1_000), open_session(two_of_three, "n2")

    assert acquire(holder)["ok"]
    assert acquire(waiter)["error"] == "conflict"
    two_of_three.run_ms(1_500)
    assert acquire(waiter)["ok"]


def test_two_of_three_nodes_expire_a_key(two_of_three):
    assert two_of_three.ask("n1", "set", key=b"k", value=b"v", ttl_ms=1_000)["ok"]

    assert two_of_three.ask("n2", "get", key=b"k")["found"]
    two_of_three.run_ms(1_100)
    assert not two_of_three.ask("n2", "get", key=b"k")["found"]


def test_two_of_three_nodes_apply_a_repeated_write_once(two_of_three):
    write = {"op": "incr", "key": b"n", "session": open_session(two_of_three, "n1"), "seq": 1}

    assert [two_of_three.ask(node, **write)["value"] for node in ("n1", "n2")] == [1, 1]


def test_two_of_three_nodes_store_the_longest_key(two_of_three):
    assert two_of_three.ask("n1", "set", key=b"k" * KEY_BYTES_MAX, value=b"v")["ok"]


def test_two_of_three_nodes_keep_the_limit_of_memory(two_of_three):
    replies = [two_of_three.ask("n1", "set", key=key, value=bytes(40_000)) for key in (b"a", b"b")]

    assert [reply.get("error") for reply in replies] == [None, "over_quota"]


def stopped_at(version):
    """Return a stopped cluster whose logs hold a key, as a release of this version wrote them."""
    cluster = SimulatedCluster(1)
    if version is NEW:
        return cluster
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ClusterTime, "_skip_gap", lambda *_: False)
        patch.setattr(messages, "_check_version", lambda *_: None)
        cluster.up().run_until(cluster.leader)
        raft = cluster.process(cluster.leader()).server.raft
        if version > 1:
            raft.propose(encode_commands([RaiseVersion(version)], 0))
        raft.propose(encode_commands([Set(b"old", b"data")], 0 if version > 1 else None))
        cluster.request(cluster.leader(), "status")  # It wakes the leader.
        cluster.run_until(lambda: all(each.server.store.key_count for each in cluster.running))
        assert versions(cluster) == {version}
        for name in cluster.names:
            cluster.kill(name)
    return cluster


def raise_index(cluster, name):
    """Return the index of the entry in a node's log that raises the version; 0: there is none."""
    log = cluster.process(name).server.raft.state.log
    for index, entry in enumerate(log.entries, log.base_index + 1):
        commands = decode_commands(entry.data) if entry.kind is EntryKind.COMMANDS else []
        if RaiseVersion(SERVED_VERSION_MIN) in commands:
            return index
    return 0


def start_two(cluster):
    """Start n1 and n2, and return their leader at the moment of its election."""
    cluster.start("n1")
    cluster.start("n2")
    cluster.run_until(cluster.leader)
    return cluster.leader()


def send_requests(cluster):
    """Send a write and a read to each node. Return the calls, and the version at each success."""
    calls, served_at = [], []

    def on_answer(call):
        if call.reply["ok"]:
            served_at.append(max(versions(cluster)))

    for process in cluster.running:
        calls.append(cluster.request(process.name, "set", key=b"new", value=b"", ttl_ms=60_000))
        calls.append(cluster.request(process.name, "get", key=b"old"))
    for call in calls:
        call.on_answer = on_answer
    return calls, served_at


@pytest.mark.parametrize("version", [NEW, *OLD_VERSIONS])
def test_the_first_requests_wait_for_the_raise_and_then_succeed(version):
    cluster = stopped_at(version)
    start_two(cluster)

    calls, served_at = send_requests(cluster)
    cluster.run_until(lambda: all(call.done for call in calls))

    assert served_at == [SERVED_VERSION_MIN] * len(calls)
    assert {call.reply["value"] for call in calls[1::2]} == {None if version is NEW else b"data"}


@pytest.mark.parametrize("version", [NEW, *OLD_VERSIONS])
@pytest.mark.parametrize("stage", ["lost", "replicated", "committed"])
def test_the_next_leader_serves_after_the_raise_if_the_first_leader_dies(version, stage):
    cluster = stopped_at(version)
    first = start_two(cluster)
    [follower] = {"n1", "n2"} - {first}
    cluster.run_until(lambda: raise_index(cluster, first))
    index = raise_index(cluster, first)
    if stage == "lost":
        cluster.pause(follower)
    else:
        cluster.run_until(lambda: raise_index(cluster, follower))
    if stage == "committed":
        cluster.run_until(lambda: commit_index(cluster, first) >= index)
    assert (commit_index(cluster, first) >= index) == (stage == "committed")

    cluster.kill(first)
    if stage == "lost":  # The frame with the entry must not reach the follower.
        cluster.kill(follower)
        cluster.run_ms(100)
        cluster.start(follower)
    cluster.start("n3")
    cluster.run_until(cluster.leader)
    assert bool(raise_index(cluster, cluster.leader())) == (stage != "lost")
    calls, served_at = send_requests(cluster)
    cluster.run_until(lambda: all(call.done for call in calls))

    assert served_at == [SERVED_VERSION_MIN] * len(calls)


def test_watches_wait_for_the_raise_and_report_no_change_whose_kind_was_not_stored():
    cluster = stopped_at(CHANGE_KINDS_VERSION - 1).up()
    from_now = cluster.request("n1", "watch", key=b"old")
    from_the_past = cluster.request("n1", "watch", key=b"old", from_rev=1)

    leader = cluster.elect()
    cluster.run_until(lambda: from_the_past.done)
    cluster.run_ms(500)
    assert cluster.ask(leader, "delete", key=b"old")["deleted"]
    cluster.run_until(lambda: from_now.done)

    assert (from_the_past.reply["error"], from_the_past.reply["oldest"]) == ("compacted", 2)
    assert [event["rev"] for event in from_now.reply["events"]] == [2]


@pytest.mark.parametrize("version", OLD_VERSIONS)
@pytest.mark.parametrize("full", [2, 3])
def test_old_data_on_full_disks_stays_readable_and_is_raised_once_there_is_room(version, full):
    cluster = stopped_at(version)
    hosts = list(cluster.hosts.values())[:full]
    for host in hosts:
        host.disk.capacity_bytes = 1
    cluster.up().run_ms(3_000)

    for name in cluster.names:
        assert ask_with_retries(cluster, name, {"op": "get", "key": b"old"})["value"] == b"data"
    assert not cluster.ask(cluster.leader(), "set", key=b"new", value=b"")["ok"]
    assert versions(cluster) == {version}
    for host in hosts:
        host.restore_capacity()

    cluster.run_until(lambda: versions(cluster) == {SERVED_VERSION_MIN})
    assert cluster.ask(cluster.elect(), "set", key=b"new", value=b"", ttl_ms=1_000)["ok"]
