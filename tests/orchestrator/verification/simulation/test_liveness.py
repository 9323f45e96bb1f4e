"""After the faults, requests are answered in time and membership changes end."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster, let_join
from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.injector import FaultInjector
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.verdict.final_state import check_answered, check_rest
from orchestrator.verification.simulation.verdict.liveness import heal_cluster, settle_members
from orchestrator.verification.simulation.world.network import isolated
from raftcache.node.messages.pending import ForwardedRequests
from raftcache.raft import core, membership
from tests.support.simulated_nodes import unanswered_calls

TIMEOUT_MS = 3_000


def cluster_that_waits() -> SimulatedCluster:
    """Return a cluster in which a forwarded request was lost."""
    cluster = SimulatedCluster(1).up()
    leader = cluster.elect()
    follower = next(name for name in cluster.names if name != leader)
    cluster.network.cuts = {(follower, leader)}
    cluster.request(follower, "incr", key="k", timeout_ms=TIMEOUT_MS)
    cluster.run_ms(20)
    cluster.network.cuts = set()
    cluster.run_ms(20)
    assert unanswered_calls(cluster)
    return cluster


def test_node_may_hold_a_request_until_its_deadline() -> None:
    cluster = cluster_that_waits()

    check_answered(cluster)
    check_rest(cluster)

    assert [call.outcome for call in cluster.calls.values()] == ["timeout/unknown"]


def test_request_held_past_its_deadline_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ForwardedRequests, "take_expired", lambda _self, _now_ms: [])
    cluster = cluster_that_waits()

    with pytest.raises(AssertionError, match="at rest: requests wait in n"):
        check_rest(cluster)


def test_unanswered_request_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = cluster_that_waits()
    for name in cluster.names:
        monkeypatch.setattr(cluster.process(name).server.replies, "give_up", lambda *_: None)
    cluster.run_ms(TIMEOUT_MS)

    check_rest(cluster)
    cluster.run_ms(2_000)

    with pytest.raises(AssertionError, match="every request is answered"):
        check_answered(cluster)


def leader_asked_too_early(cluster: SimulatedCluster) -> FaultInjector:
    """Let a leader that can't commit yet be asked to remove a member, and restore the links."""
    faults = FaultInjector(let_join(cluster), 1, KINDS)
    leader = cluster.elect()
    others = [name for name in cluster.names if name != leader]
    cluster.network.cuts = isolated([leader, *others])
    cluster.run_until(lambda: cluster.leader() not in (None, leader))
    new = cluster.leader()
    assert new is not None
    gone = next(name for name in others if name != new)
    cluster.network.cuts = isolated([new, leader, gone])
    faults.member_call = cluster.request(
        new, "member_change", admin=True, remove=[gone], timeout_ms=TIMEOUT_MS
    )
    cluster.members_changed = True
    cluster.run_ms(20)
    faults.stop()
    return faults


def test_settling_waits_for_a_membership_change_not_yet_started() -> None:
    cluster = SimulatedCluster(1).up()
    faults = leader_asked_too_early(cluster)

    settle_members(faults)

    assert faults.member_call is not None
    assert faults.member_call.outcome == "ok"
    assert len(cluster.names) == 2, "the removed host is retired"
    cluster.elect()


@pytest.mark.slow
def test_unfinished_membership_change_is_detected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = SimulatedCluster(1).up()
    faults = leader_asked_too_early(cluster)
    others = tuple(rule for rule in core.RULES if rule is not membership.rule_complete_change)
    monkeypatch.setattr(core, "RULES", others)

    with pytest.raises(AssertionError, match="not within"):
        settle_members(faults)


def test_healing_fails_instead_of_hanging_if_the_last_node_ends() -> None:
    cluster = SimulatedCluster(1, Profile(nodes=1)).up()
    faults = FaultInjector(cluster, 1, KINDS)
    faults.stop()
    cluster.process("n1").crashes_at = lambda point: point == "request"

    with pytest.raises(AssertionError, match="runs any more"):
        heal_cluster(faults)
