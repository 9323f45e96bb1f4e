"""Checks that a healed majority makes progress, and that all nodes agree in the end.

With a majority that can communicate, there must be a leader and a committed write within ten
election timeouts. A timeout that has backed off counts as one; ``invariants.elections`` checks its
length. It may take longer only where a majority must first receive a snapshot. Then membership
changes must finish, and hosts that are no members any more are retired. Every running member must
report the true leader, and be ready.
"""

from random import Random

from raftcache.common.text.names import name_of
from raftcache.node.maintenance.clock_gap import DISAGREEMENT_WAIT_MS
from raftcache.raft.election_timeout import backed_off
from raftcache.status import Leader

from ..cluster import SimulatedCluster, is_quiet
from ..nemesis.injector import FaultInjector
from ..nemesis.time_faults import shut_down_all
from ..world.calls import SimulatedCall
from ..world.network import isolated
from ..world.process import Process
from .final_state import end_us

TIMEOUTS_MAX = 10
SNAPSHOTS_MAX = 5
"""The factor for the time limit if a majority must first receive a snapshot."""
SETTLE_MS = 20_000
STOPS_MS = 2_500
"""How long nodes may take to stop."""


def heal_cluster(faults: FaultInjector) -> None:
    """Heal a majority and wait for progress; then heal all, and wait until they agree.

    Raises:
        AssertionError: the recovery took too long.
    """
    cluster = faults.cluster
    # Nodes that are stopping end first, and so do nodes whose disk has failed.
    cluster.run_until(
        lambda: not any(process.stopping or _has_failed(process) for process in cluster.alive),
        within_ms=STOPS_MS,
    )
    random = Random(f"{cluster.seed}/peace")
    if cluster.learners and cluster.profile.checks_outages:
        _end_with_outage(faults, random)
    left_out = _draw_left_out(cluster, random)
    for name in left_out:
        keeps = cluster.profile.durability != "memory"
        if cluster.hosts[name].is_running and random.random() < 0.5 and keeps:
            cluster.kill(name)
        cluster.network.cut(isolated([name, *set(cluster.names) - {name}]))
    for name in cluster.names:
        if name not in left_out:
            _start(faults, name)
    _expect_progress(cluster, left_out)
    cluster.heal()
    for name in cluster.names:
        _start(faults, name)
    settle_members(faults)
    check_ready(cluster)


def check_ready(cluster: SimulatedCluster) -> None:
    """Wait until all nodes agree; check that each reports the true leader, and is ready.

    Raises:
        AssertionError: a node does not, even after an election timeout.
    """
    cluster.elect(within_ms=SETTLE_MS)
    if _readiness_problems(cluster):
        # After a snapshot, a node learns the leader's commit index from the next heartbeat.
        cluster.run_ms(cluster.profile.election_ticks_max * cluster.profile.tick_ms)
        cluster.elect(within_ms=SETTLE_MS)
    problems = _readiness_problems(cluster)
    assert not problems, f"every member that has caught up is ready: {', '.join(problems)}"


def _readiness_problems(cluster: SimulatedCluster) -> list[str]:
    name = cluster.leader()
    assert name is not None, "the nodes agree, so there is a leader"
    leader = Leader(name, cluster.hosts[name].member.client_endpoint)
    problems = []
    for process in cluster.running:
        server = process.server
        server.refresh_header()
        if (reported := server.replies.header.leader) != leader:
            problems.append(f"{process.name} reports the leader {reported} instead of {leader}")
        elif not server.readiness.has_caught_up or server.peers.is_removed:
            problems.append(f"{process.name} is not ready")
    return problems


def _end_with_outage(faults: FaultInjector, random: Random) -> None:
    """Shut all nodes down, so that the healed majority must measure a gap without the learners."""
    pause_us = faults.cluster.profile.fault_pause_us[0]
    faults.cluster.scheduler.run_us(pause_us)
    shut_down_all(faults, random)
    faults.cluster.scheduler.run_us(pause_us)


def _has_failed(process: Process) -> bool:
    return process.storage is not None and process.storage.failure is not None


def _draw_left_out(cluster: SimulatedCluster, random: Random) -> list[str]:
    """Draw a minority that stays down at first, with all learners; none if members have changed."""
    names = cluster.voters
    random.shuffle(names)
    whole = list(map(name_of, cluster.checks.configuration.voters)) == cluster.voters
    if random.random() < 0.5 or not whole or cluster.members_changed:
        return [] if cluster.members_changed else cluster.learners
    return sorted(names[len(names) // 2 + 1 :] + cluster.learners)


def _start(faults: FaultInjector, name: str) -> None:
    """Start a node whose disk is in order.

    The second attempt is for a node whose damaged file is restored after the first.
    """
    started = faults.start(name) or faults.start(name)
    assert started, f"{name} does not start, though its disk is in order"


def _waits_for_snapshot(cluster: SimulatedCluster) -> bool:
    """Return whether a leader must first take and send a snapshot."""
    cores = [process.server.raft for process in cluster.running]
    return any(
        raft.is_leader and raft.commits_wait_for_snapshot and bool(raft.peers_in_need_of_snapshot)
        for raft in cores
    )


def _waits_for_clocks(cluster: SimulatedCluster) -> bool:
    """Return whether a leader waits for a further report of the time, because two disagree.

    That needs no wrong clock: a node that has never heard a serving leader knows no real time.
    """
    gaps = [process.server.maintenance.time.gap for process in cluster.running]
    return any(gap is not None and not gap.is_agreed for gap in gaps)


def _expect_progress(cluster: SimulatedCluster, left_out: list[str]) -> None:
    """Send writes to all nodes until one succeeds."""
    profile = cluster.profile
    timeout_ms = profile.election_ticks_max * profile.tick_ms
    within_ms = TIMEOUTS_MAX * timeout_ms + (DISAGREEMENT_WAIT_MS if profile.checks_outages else 0)
    end_ms = cluster.scheduler.now_ms + within_ms
    last_ms = cluster.scheduler.now_ms + SNAPSHOTS_MAX * within_ms
    names = [name for name in cluster.names if name not in left_out]
    allows_disagreement = profile.checks_outages
    while cluster.scheduler.now_ms < end_ms:
        if not allows_disagreement and _waits_for_clocks(cluster):
            allows_disagreement = True
            end_ms += DISAGREEMENT_WAIT_MS
        if _waits_for_snapshot(cluster):
            end_ms = min(last_ms, cluster.scheduler.now_ms + within_ms)
        backoff_ms = _backoff_ms(cluster, names, timeout_ms + profile.tick_ms)
        end_ms, last_ms = end_ms + backoff_ms, last_ms + backoff_ms
        calls = [
            cluster.request(name, "set", key="progress", value="made", timeout_ms=timeout_ms)
            for name in names
        ]
        round_end_ms = min(end_ms, cluster.scheduler.now_ms + timeout_ms + profile.tick_ms)
        while cluster.scheduler.now_ms < round_end_ms and not any_ok(calls):
            assert cluster.scheduler.step(), "no node of the healed majority runs any more"
        if any_ok(calls):
            return
    raise AssertionError(
        f"a healed majority makes progress within {TIMEOUTS_MAX} election timeouts "
        f"({within_ms} ms), with {', '.join(left_out) or 'nobody'} left out"
    )


def _backoff_ms(cluster: SimulatedCluster, names: list[str], duration_ms: int) -> int:
    """Return the part of a duration that is due to the backoff: half, if a timeout has doubled."""
    ticks = cluster.profile.election_ticks_max
    states = [process.server.raft.state for process in cluster.running if process.name in names]
    longest = max((backed_off(state, ticks) for state in states), default=ticks)
    return duration_ms * (longest - ticks) // longest


def any_ok(calls: list[SimulatedCall]) -> bool:
    """Return whether one of these writes shows that the cluster makes progress."""
    # To refuse a write because the cache is full, a leader must have a quorum.
    return any(call.done and call.outcome in {"ok", "over_quota/no"} for call in calls)


def settle_members(faults: FaultInjector) -> None:
    """Wait for the end of membership changes, and retire hosts that are no members.

    A change may still begin when all seems quiet: the request may be on its way, or wait until the
    leader has committed an entry of its term. So first wait for the reply, or until
    the request has certainly timed out.
    """
    cluster = faults.cluster
    if not cluster.members_changed:
        return
    asked = faults.member_call
    if asked is not None:
        cluster.run_until(lambda: _is_over(cluster, asked), within_ms=SETTLE_MS)

    def present() -> set[str]:
        return {process.server.server_id for process in cluster.running}

    cluster.run_until(
        lambda: is_quiet(cluster) and present() >= set(cluster.checks.configuration.everyone()),
        within_ms=SETTLE_MS,
    )
    members = set(map(name_of, cluster.checks.configuration.everyone()))
    for name in sorted(set(cluster.names) - members):
        cluster.retire(name)


def _is_over(cluster: SimulatedCluster, asked: SimulatedCall) -> bool:
    """Return whether a request is answered or has timed out, so that it can start nothing new."""
    return asked.done or cluster.scheduler.now_us > end_us(cluster, asked)
