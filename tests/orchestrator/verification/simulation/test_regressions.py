"""Scripted cases for bugs that seeds have found. Each bug is also in ``tests/mutation/bugs``."""

import errno
from random import Random

import pytest

from orchestrator.verification.simulation.cluster import wipe
from orchestrator.verification.simulation.invariants.elections import SPREAD_MIN
from orchestrator.verification.simulation.nemesis import disk_faults
from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.injector import FaultInjector
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.verdict.liveness import heal_cluster
from raftcache.raft.messages import PreVote, PreVoteResponse
from tests.raftcache.storage.builders import batch, entry, make, reopen
from tests.support.simulated_nodes import elected, fill, keep_copies

from .helpers import faults_on


def has(frame, kind):
    return any(isinstance(message, kind) for message in frame.messages)


def test_failed_snapshot_is_retried_soon_if_a_majority_needs_it():
    cluster, leader, (other, behind) = elected()
    cluster.kill(behind)
    fill(cluster, leader, 10)
    cluster.process(leader).server.snapshots.snapshots.log.free_to(10)
    cluster.hosts[leader].disk.fail("create", errno.ENOSPC, path="snapshot-next")
    cluster.start(behind)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_failed"] == 1)
    cluster.kill(other)

    assert cluster.ask(leader, "set", key="k", value="v", timeout_ms=3_000)["ok"]


def test_refusal_is_checked_against_the_term_in_which_it_was_decided():
    """In one turn a node refuses a pre-vote and learns a new term; it is paused before it sends."""
    cluster, leader, (slow, candidate, successor, _) = elected(profile=Profile(nodes=5))
    process = cluster.process(slow)
    term = process.server.raft.current_term
    cluster.pause(slow)
    cluster.network.cuts = {(leader, candidate)}
    requests = keep_copies(cluster, lambda _, to, frame: to == slow and has(frame, PreVote))
    cluster.run_until(lambda: bool(requests))
    cluster.heal()
    cluster.process(leader).server.raft.transfer_leadership(f"{successor}#1")
    cluster.run_until(lambda: cluster.leader() == successor)
    refusals = keep_copies(cluster, lambda by, _, frame: by == slow and has(frame, PreVoteResponse))
    cluster.watched["turned"] = [lambda one, _: one is process and cluster.pause(slow)]
    cluster.resume(slow)
    cluster.run_until(lambda: process.paused)
    cluster.watched.clear()
    assert (process.server.raft.current_term, refusals) == (term + 1, [])

    cluster.resume(slow)

    assert refusals


def test_restarted_timers_do_not_count_as_equal_election_timeouts():
    cluster, _, _ = elected(profile=Profile(election_ticks_min=15, election_ticks_max=15))
    cluster.run_ms(2_000)

    cluster.checks.elections.on_end(SPREAD_MIN)

    for _ in range(16):
        cluster.kill("n1")
        cluster.start("n1")
        cluster.run_ms(20)
    with pytest.raises(AssertionError, match="election timeouts are random"):
        cluster.checks.elections.on_end(SPREAD_MIN)


def test_entry_that_a_leader_commits_in_the_turn_of_its_crash_is_recorded():
    cluster, leader, _ = elected()
    process, before = cluster.process(leader), cluster.checks.model.index
    process.crashes_at = lambda point: point == "replied"

    cluster.request(leader, "set", key="k", value="v")
    cluster.run_until(lambda: not process.alive)

    assert cluster.checks.model.index == before + 1


def test_healing_restarts_a_node_that_has_not_yet_noticed_its_failed_disk():
    cluster, name, _ = elected(profile=Profile(nodes=1))
    faults, process = FaultInjector(cluster, 1, KINDS), cluster.process(name)
    cluster.run_ms(100)  # The node writes its file `clock`, which may fail without an effect.
    cluster.hosts[name].disk.fail("sync", errno.EIO)
    cluster.request(name, "set", key="k", value="v")
    cluster.run_until(lambda: process.writer.failure is not None)
    faults.stop()
    assert process.alive

    heal_cluster(faults)

    assert cluster.process(name) is not process


def test_directory_without_an_identity_is_not_given_to_another_node():
    cluster, leader, (follower,) = elected(profile=Profile(nodes=2))
    cluster.kill(follower)
    wipe(cluster, follower)
    cluster.hosts[follower].disk.make_directory(cluster.hosts[follower].directory)

    assert not disk_faults.swap_directories(faults_on(cluster, leader), Random(1))
    assert cluster.hosts[leader].is_running


def test_snapshot_counts_as_durable_while_the_files_of_its_node_are_exchanged():
    """The leader may receive the acknowledgement of a snapshot during that time."""
    cluster, _, (name, _) = elected()
    assert cluster.ask(name, "snapshot", admin=True)["ok"]
    (index,) = cluster.hosts[name].snapshots()

    assert disk_faults.swap_directories(faults_on(cluster, name), Random(1))

    assert cluster.hosts[name].snapshots() == []
    assert cluster.checks.durable[name].newest_snapshot() == index


@pytest.mark.parametrize(
    ("other_fault", "count"), [("kill", 1), ("lose_state", 0), ("corrupt_all_snapshots", 0)]
)
def test_at_most_one_node_loses_data_through_unreadable_sectors(other_fault, count):
    cluster, _, _ = elected(profile=Profile(faults=(other_fault,)))
    faults, random, notes = FaultInjector(cluster, 1, KINDS), Random(1), set()
    cluster.note = notes.add

    for _ in range(500):
        disk_faults.fail_call(faults, random)

    assert sum(note.endswith("a read will fail with EIO") for note in notes) == count


@pytest.mark.parametrize("kept", [1, 2])
def test_snapshot_is_damaged_only_if_the_older_one_is_kept(kept):
    """A node that keeps one has two for a moment, but may free the log between them."""
    cluster, leader, _ = elected(profile=Profile(snapshots_kept=kept))
    assert cluster.ask(leader, "snapshot", admin=True)["ok"]
    fill(cluster, leader, 1)
    cluster.request(leader, "snapshot", admin=True)
    cluster.run_until(lambda: len(cluster.hosts[leader].snapshots()) == 2)

    assert disk_faults.corrupt_snapshot(faults_on(cluster, leader), Random(1)) is (kept == 2)


@pytest.mark.parametrize("has_entry", [False, True])
def test_a_first_segment_with_only_votes_is_not_needed(tmp_path, has_entry):
    """Each segment begins with the term and the vote, so a node rightly starts without it."""
    make(str(tmp_path))
    wal, _ = reopen(str(tmp_path))
    for term in range(1, 20):
        wal.write([batch(*([entry(1)] if has_entry and term == 1 else []), term=term)])
        wal.sync()
    wal.close(clean=True)
    files = {path.name: path.read_bytes() for path in sorted(tmp_path.glob("wal-0*.seg"))}

    assert len(files) > 1
    assert disk_faults._is_needed(min(files), list(files), files) == has_entry
