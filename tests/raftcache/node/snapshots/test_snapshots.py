"""Taking, sending and installing snapshots on whole nodes."""

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.protocol.peer import PeerFrame, decode_peer_frame, encode_peer_frame
from raftcache.raft.messages import AppendEntries
from tests.support.effort import thinned
from tests.support.simulated_nodes import (
    SNAPPY,
    base_index,
    caught_up,
    elected,
    elections,
    fill,
    keep_copies,
    left_behind,
    lose,
    snapshot_size,
)

SLOW_FILES = msgspec.structs.replace(SNAPPY, job_us=(10_000, 30_000))


def snapshots_taken(cluster: SimulatedCluster) -> int:
    """Return how many nodes have taken one."""
    return sum(cluster.published[name, "snapshot_taken"] > 0 for name in cluster.names)


@pytest.mark.slow
def test_all_keys_remain_while_leader_after_leader_dies() -> None:
    cluster, leader, followers = elected(profile=SNAPPY)
    fill(cluster, leader, 30)
    dead = followers[0]
    cluster.kill(dead)
    fill(cluster, leader, 30)
    for _ in range(3):
        cluster.start(dead)
        caught_up(cluster)
        leader = cluster.elect()
        dead = leader
        cluster.kill(dead, power=True)
        leader = cluster.elect()
        fill(cluster, leader, 15)
        page = cluster.ask(leader, "range", prefix=b"key-")
        assert len(page["items"]) == 10

    assert all(base_index(cluster, process.name) > 30 for process in cluster.running)


@pytest.mark.slow
def test_a_log_that_conflicts_is_replaced_once() -> None:
    cluster, old, others = elected(profile=SNAPPY)
    fill(cluster, old, 5)
    lose(cluster, lambda source, target, _: old in (source, target))
    calls = [cluster.request(old, "set", key=b"lost", value=b"%d" % n) for n in range(30)]
    cluster.run_until(lambda: all(call.done for call in calls))
    cluster.run_until(lambda: cluster.leader() in others)
    new = cluster.leader()
    assert new is not None
    fill(cluster, new, 40)
    assert base_index(cluster, new) > cluster.process(old).server.raft.state.commit_index

    cluster.heal()
    caught_up(cluster)

    assert cluster.published[old, "snapshot_receiving"] == 1
    assert cluster.published[old, "snapshot_installed"] == 1
    assert cluster.ask(new, "get", key=b"lost")["found"] is False
    fill(cluster, new, 5)
    caught_up(cluster)
    assert cluster.published[old, "snapshot_installed"] == 1


@pytest.mark.slow
def test_a_follower_may_die_at_any_step_of_an_install() -> None:
    points = points_of_an_install()
    assert {"disk rename", "job done", "synced"} <= set(points)

    for step in thinned(range(1, len(points), 3)):
        die_at(step, power=step % 4 != 0)


def points_of_an_install() -> list[str]:
    """Return the points at which a follower can crash while it catches up."""
    points: list[str] = []

    def look(point: str) -> bool:
        points.append(point)
        return False

    cluster, _, _, behind = left_behind()
    cluster.start(behind).crashes_at = look
    caught_up(cluster)
    return points


def die_at(step: int, *, power: bool) -> None:
    """Crash the follower at this point, and restart it."""
    cluster, leader, _, behind = left_behind()
    process = cluster.start(behind)
    left = step

    def doom(_point: str) -> bool:
        nonlocal left
        left -= 1
        return left == 0

    process.crashes_at = doom
    fill(cluster, leader, 1)
    cluster.run_until(lambda: not process.alive or cluster.is_settled())
    if not process.alive:
        if power:
            cluster.cut_power(behind)
        cluster.start(behind)
    caught_up(cluster)


def test_late_appends_change_nothing_behind_an_installed_snapshot() -> None:
    cluster, leader, (other, behind) = elected(profile=SNAPPY)
    copies = keep_copies(
        cluster,
        lambda _, target, frame: (
            target == behind and any(type(m) is AppendEntries for m in frame.messages)
        ),
        lost=True,
    )
    fill(cluster, leader, 40)
    cluster.run_until(lambda: base_index(cluster, leader) > 10)
    cluster.network.blocks = lambda *_: False
    process = cluster.process(behind)
    cluster.run_until(lambda: cluster.published[behind, "snapshot_receiving"] > 0)

    for _, _, data in reversed(copies):
        process.on_peer_frame(data)
    cluster.run_until(lambda: process.server.raft.state.apply_paused)
    for _, _, data in copies:
        process.on_peer_frame(data)
    caught_up(cluster)
    for _, _, data in reversed(copies):
        process.on_peer_frame(data)
    fill(cluster, leader, 3)
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_installed"] == 1
    assert cluster.process(other).alive


def test_a_second_snapshot_waits_for_the_first_one() -> None:
    cluster, leader, _, behind = left_behind(profile=SLOW_FILES)
    others = keep_copies(cluster, lambda _, target, frame: target == behind and bool(frame.chunks))
    process = cluster.start(behind)
    cluster.run_until(lambda: process.server.raft.state.apply_paused)
    first = others[0][2]
    fill(cluster, leader, 15)

    process.on_peer_frame(first)
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_installed"] >= 1
    assert (
        cluster.published[behind, "snapshot_receiving"]
        == cluster.published[behind, "snapshot_installed"]
    )


def test_a_newer_snapshot_is_not_received_while_one_is_loaded() -> None:
    cluster, _, _, behind = left_behind(profile=SLOW_FILES)
    sent = keep_copies(cluster, lambda _, target, frame: target == behind and bool(frame.chunks))
    process = cluster.start(behind)
    cluster.run_until(lambda: process.server.raft.state.apply_paused)
    begun, replace = cluster.published[behind, "snapshot_receiving"], msgspec.structs.replace
    frame = decode_peer_frame(sent[0][2])
    newer = replace(frame.chunks[0], head=replace(frame.chunks[0].head, last_included_index=1_000))

    process.on_peer_frame(encode_peer_frame(replace(frame, chunks=[newer])))
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_receiving"] == begun


@pytest.mark.slow
def test_appends_and_heartbeats_do_not_begin_a_transfer_anew() -> None:
    cluster, leader, _, behind = left_behind(
        profile=msgspec.structs.replace(SLOW_FILES, chunk_bytes=32)
    )
    began_ms = cluster.scheduler.now_ms
    before = elections(cluster)
    cluster.start(behind)
    while cluster.published[behind, "snapshot_installed"] == 0:
        fill(cluster, leader, 1)

    assert cluster.scheduler.now_ms - began_ms > 1_000  # Twenty heartbeats.
    assert cluster.published[behind, "snapshot_receiving"] == 1
    assert cluster.published[leader, "snapshot_sending"] == 1
    assert elections(cluster) == before


@pytest.mark.slow
def test_slow_files_delay_neither_heartbeats_nor_clients() -> None:
    profile = msgspec.structs.replace(SNAPPY, job_us=(200_000, 400_000))
    cluster, leader, _, behind = left_behind(profile=profile)
    before = elections(cluster)
    cluster.start(behind)

    for writes in range(300):
        assert cluster.ask(leader, "incr", key=b"hits", within_ms=100)["ok"]
        cluster.run_ms(100)
        if writes >= 30 and cluster.published[leader, "snapshot_taken"] >= 2:
            break

    assert cluster.published[leader, "snapshot_taken"] >= 2
    assert elections(cluster) == before


@pytest.mark.slow
def test_snapshots_slower_than_the_writes_between_them_come_one_at_a_time() -> None:
    cluster, leader, _ = elected(profile=SLOW_FILES)

    fill(cluster, leader, 250)
    cluster.run_ms(1_000)

    for name in cluster.names:
        assert (
            cluster.published[name, "snapshot_started"] - cluster.published[name, "snapshot_taken"]
            <= 1
        )
        assert cluster.published[name, "snapshot_taken"] >= 2
        assert cluster.published[name, "snapshot_failed"] == 0
        assert len(cluster.process(name).server.raft.state.log.entries) < 200
    caught_up(cluster)


@pytest.mark.slow
def test_a_node_that_catches_up_after_a_start_takes_no_snapshot_before() -> None:
    """Clients wait for it, and the snapshot would take a part of its time."""
    cluster, leader, _ = elected()
    fill(cluster, leader, 200)
    for name in cluster.names:
        cluster.kill(name)
    cluster.profile = msgspec.structs.replace(
        cluster.profile, snapshot_log_bytes=5_000, turn_us=(5_000, 5_000)
    )

    for name in cluster.names:
        cluster.start(name)
    cluster.run_until(lambda: snapshots_taken(cluster) == len(cluster.names), within_ms=20_000)

    taken = [cluster.process(name).server.snapshots.snapshots.newest for name in cluster.names]
    assert all(stored.meta.last_included_index > 130 for stored in taken)


@pytest.mark.slow
def test_a_follower_that_is_down_costs_its_leader_bounded_memory_and_disk() -> None:
    profile = msgspec.structs.replace(SNAPPY, segment_bytes=4096, slice_bytes=16_384)
    cluster, leader, followers = elected(profile=profile)
    fill(cluster, leader, 20)
    cluster.kill(followers[0])
    fill(cluster, leader, 40)
    cluster.run_ms(1_500)
    sizes = []
    for _ in range(8):
        fill(cluster, leader, 40)
        # A snapshot includes the history, and a larger snapshot delays the next one.
        assert cluster.ask(leader, "compact", admin=True)["ok"]
        server = cluster.process(leader).server
        sizes.append((len(server.raft.state.log.entries), server.storage.size_bytes))

    assert max(entries for entries, _ in sizes) < 30
    # Depending on when the snapshots begin, the log has up to 13 segments.
    assert max(size for _, size in sizes) <= 13 * 4096
    cluster.start(followers[0])
    caught_up(cluster)
    assert cluster.published[followers[0], "snapshot_installed"] >= 1


@pytest.mark.slow
def test_stalled_receiver_does_not_block_snapshots_on_the_leader() -> None:
    profile = msgspec.structs.replace(SNAPPY, held_bytes=2_000)
    cluster, leader, _, behind = left_behind(profile=profile)
    lose(cluster, lambda _, target, frame: target == behind and bool(frame.chunks))
    cluster.start(behind)
    cluster.run_until(lambda: cluster.published[leader, "snapshot_sending"] > 0)
    taken, base = cluster.published[leader, "snapshot_taken"], base_index(cluster, leader)

    fill(cluster, leader, 100)

    assert cluster.published[leader, "snapshot_taken"] >= taken + 3
    assert base_index(cluster, leader) > base + 30
    cluster.heal()
    caught_up(cluster)


def test_hash_request_for_a_compacted_index_is_answered() -> None:
    cluster, leader, _, behind = left_behind(profile=SLOW_FILES)
    base = base_index(cluster, leader)
    cluster.start(behind)
    waiting = cluster.request(behind, "hash", at=base, timeout_ms=8_000)
    never = cluster.request(behind, "hash", at=base + 1_000, timeout_ms=500)

    cluster.run_until(lambda: waiting.done and never.done)
    caught_up(cluster)

    assert waiting.reply["digest"] == cluster.ask(leader, "hash", at=base)["digest"]
    assert never.outcome == "timeout/no"


def test_reads_through_a_node_that_restores_are_answered_by_the_leader() -> None:
    cluster, leader, _, behind = left_behind(profile=SLOW_FILES)
    before = cluster.ask(leader, "get", key=b"key-1")
    process = cluster.start(behind)
    cluster.run_until(lambda: process.server.raft.state.apply_paused)

    through = cluster.ask(behind, "get", key=b"key-1")
    asked = cluster.ask(behind, "snapshot", admin=True)

    assert process.server.raft.state.apply_paused
    assert through["mod_rev"] == before["mod_rev"]
    assert (asked["ok"], asked["error"]) == (False, "conflict")
    caught_up(cluster)


def test_a_node_that_restores_may_lead_and_answers_once_it_is_done() -> None:
    cluster, leader, other, behind = left_behind(profile=SLOW_FILES)
    process = cluster.start(behind)
    cluster.run_until(lambda: process.server.raft.state.apply_paused)
    process.worker.paused = True
    cluster.run_until(
        lambda: process.server.raft.state.log.last_index >= base_index(cluster, leader)
    )
    expected = cluster.ask(leader, "get", key=b"key-7")
    cluster.kill(leader)
    lose(cluster, lambda source, _t, frame: source == other and asks_for_votes(frame))
    cluster.run_until(lambda: cluster.leader() == behind)

    call = cluster.request(behind, "get", key=b"key-7", timeout_ms=8_000)
    cluster.run_ms(300)
    assert process.server.raft.state.apply_paused
    assert not call.done
    process.worker.resume()
    cluster.run_until(lambda: call.done)

    assert call.reply["mod_rev"] == expected["mod_rev"]
    cluster.heal()
    cluster.start(leader)
    caught_up(cluster)


def asks_for_votes(frame: PeerFrame) -> bool:
    return any(type(message).__name__ in ("PreVote", "RequestVote") for message in frame.messages)


def test_local_snapshot_in_progress_yields_to_one_from_the_leader() -> None:
    cluster, leader, (_, behind) = elected(profile=SNAPPY)
    fill(cluster, leader, 5)
    process = cluster.process(behind)
    process.worker.paused = True
    call = cluster.request(behind, "snapshot", admin=True, timeout_ms=8_000)
    cluster.run_until(lambda: cluster.published[behind, "snapshot_started"] > 0)
    lose(cluster, lambda _, target, frame: target == behind and not frame.chunks)
    fill(cluster, leader, 40)
    cluster.run_until(lambda: base_index(cluster, leader) > 20)
    cluster.heal()
    cluster.run_until(lambda: cluster.published[leader, "snapshot_sending"] > 0)

    process.worker.resume()
    cluster.run_until(lambda: call.done)
    caught_up(cluster)

    assert cluster.published[behind, "snapshot_installed"] == 1
    assert call.outcome in ("ok", "conflict/no")
    assert cluster.ask(behind, "snapshot", admin=True)["index"] >= 40


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader", "receiver"])
def test_a_node_stops_at_once_in_the_middle_of_a_snapshot(who: str) -> None:
    cluster, leader, other, behind = left_behind(profile=SLOW_FILES)
    cluster.start(behind)
    cluster.run_until(lambda: cluster.published[behind, "snapshot_receiving"] > 0)
    call = cluster.request(leader, "snapshot", admin=True, timeout_ms=60_000)
    fill(cluster, leader, 12)
    stopped = leader if who == "leader" else behind
    process = cluster.process(stopped)

    cluster.stop(stopped)
    took_ms = cluster.run_until(lambda: not process.alive)

    assert process.exit_code == 0
    assert took_ms <= 1_100
    if who == "leader":
        cluster.run_ms(10)
        assert call.done
    cluster.start(stopped)
    caught_up(cluster)
    assert cluster.process(other).alive


def test_snapshots_on_request_are_answered_in_time_whatever_the_disk_does() -> None:
    cluster, leader, _ = elected(profile=SNAPPY)
    fill(cluster, leader, 3)
    cluster.process(leader).worker.paused = True

    reply = cluster.ask(leader, "snapshot", admin=True, timeout_ms=300, within_ms=400)
    cluster.process(leader).worker.resume()
    again = cluster.ask(leader, "snapshot", admin=True)

    assert (reply["error"], reply["applied"]) == ("timeout", "unknown")
    assert again["index"] == cluster.process(leader).server.store.last_applied
    assert snapshot_size(cluster, leader) == again["bytes"]


def test_counters_of_a_node_survive_an_installed_snapshot() -> None:
    cluster, leader, (follower, _) = elected(profile=SNAPPY)
    cluster.ask(follower, "get", key=b"missing")
    lose(cluster, lambda source, target, _: follower in (source, target))
    fill(cluster, leader, 60)

    cluster.heal()
    caught_up(cluster)

    assert cluster.published[follower, "snapshot_receiving"] == 1
    assert cluster.process(follower).server.store.stats.misses == 1
