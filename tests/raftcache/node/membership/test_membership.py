"""Membership changes on whole nodes (§6, thesis chapter 4)."""

from typing import Any

import pytest

from orchestrator.verification.simulation.cluster import (
    new_host,
    wipe,
)
from orchestrator.verification.simulation.profile import Profile
from orchestrator.verification.simulation.workload.clients import Workload
from tests.support.simulated_nodes import SNAPPY, elected, fill, isolate, keep_copies, lose

from .changes import add, administer, configuration, endpoints, joinable, new_member, settle, voters


def test_a_node_that_was_added_joins_catches_up_and_votes() -> None:
    """Thesis §4.2.1."""
    cluster, leader, _ = joinable()
    fill(cluster, leader, 20)

    name = add(cluster, leader)

    assert settle(cluster) == ["n1#1", "n2#1", "n3#1", "n4#2"]
    cluster.elect()
    assert len(set(cluster.digests().values())) == 1
    assert cluster.process(name).server.server_id == "n4#2"


def test_follower_forwards_a_membership_change_to_the_leader() -> None:
    cluster, _, (follower, _) = joinable()

    add(cluster, follower)

    assert len(settle(cluster)) == 4


def test_permanent_learner_is_not_promoted() -> None:
    cluster, leader, _ = joinable(profile=Profile(learners=1))

    cluster.run_ms(3_000)

    assert settle(cluster) == ["n1#1", "n2#1", "n3#1"]
    assert configuration(cluster, leader).learners == ("n4#1",)
    assert cluster.ask("n4", "status")["joins"] is False


@pytest.mark.slow
def test_a_learner_that_has_caught_up_reports_that_it_joins_until_it_votes() -> None:
    """Its promotion comes after that of another learner, which lags."""
    cluster, leader, _ = joinable()
    slow = add(cluster, leader)
    lose(cluster, lambda _source, target, frame: target == slow and bool(frame.messages))
    name = add(cluster, leader)
    cluster.run_until(lambda: cluster.process(name).is_open)
    cluster.run_ms(3_000)

    status = cluster.ask(name, "status")
    assert (status["caught_up"], status["joins"]) == (True, True)
    cluster.heal()
    assert len(settle(cluster)) == 5
    cluster.run_ms(1_000)
    assert cluster.ask(name, "status")["joins"] is False


def test_a_follower_is_removed_and_keeps_quiet() -> None:
    cluster, leader, (gone, other) = joinable()

    reply = administer(cluster, leader, "member_change", remove=[gone])

    assert reply["ok"], reply
    assert reply["changed"] is True
    assert [member["id"] for member in reply["members"]] == sorted([leader, other])
    term = cluster.process(leader).server.raft.current_term
    cluster.run_ms(5_000)
    assert cluster.ask(gone, "status")["role"] == "removed"
    assert cluster.process(leader).server.raft.current_term == term
    assert cluster.ask(gone, "get", key=b"k")["error"] == "no_leader"


def test_only_a_removed_node_is_not_expected_to_run() -> None:
    cluster, leader, (gone, _) = joinable()
    peers = cluster.process(leader).server.peers
    assert not peers.non_members

    administer(cluster, leader, "member_change", remove=[gone])

    cluster.run_ms(1_000)
    assert {peer.partition("#")[0] for peer in peers.non_members} == {gone}


def test_a_leader_is_removed_and_another_takes_over() -> None:
    cluster, leader, others = joinable()
    fill(cluster, leader, 5)

    reply = administer(cluster, leader, "member_change", remove=[leader])

    assert reply["ok"], reply
    cluster.run_until(lambda: cluster.leader() in others)
    cluster.run_until(lambda: cluster.ask(leader, "status")["role"] == "removed")
    assert sorted(one.partition("#")[0] for one in voters(cluster)) == sorted(others)
    assert cluster.ask(others[0], "set", key=b"k", value=b"v")["ok"]


def test_removing_a_non_member_changes_nothing() -> None:
    cluster, leader, others = elected()
    for node in (others[0], leader):
        reply = cluster.ask(node, "member_change", admin=True, remove=["n9"])

        assert (reply["ok"], reply["changed"], reply["configuration_index"]) == (True, False, 0)


def test_a_member_is_replaced_in_one_joint_change() -> None:
    cluster, leader, (former, _) = joinable()
    fill(cluster, leader, 20)
    successor = new_host(cluster)

    reply = administer(
        cluster, leader, "member_replace", id=former, to=successor.node_id, **endpoints(successor)
    )
    assert reply["ok"], reply
    assert [one["id"] for one in reply["members"] if one["leaves"]] == [former]
    cluster.start(successor.node_id)

    left = sorted(set(cluster.names) - {former})
    assert [one.partition("#")[0] for one in settle(cluster)] == left
    cluster.run_until(lambda: cluster.ask(former, "status")["role"] == "removed")


def test_a_member_is_replaced_by_itself_with_an_empty_disk() -> None:
    cluster, leader, (former, _) = joinable()
    fill(cluster, leader, 20)
    member = cluster.hosts[former].member

    reply = administer(cluster, leader, "member_replace", id=former, **endpoints(member))
    assert reply["ok"], reply
    cluster.kill(former)
    wipe(cluster, former)
    cluster.start(former)

    assert f"{former}#2" in settle(cluster)
    cluster.elect()
    again = administer(
        cluster, leader, "member_replace", id=former, incarnation=1, **endpoints(member)
    )
    assert again["changed"] is False


@pytest.mark.slow
def test_all_five_members_are_swapped_at_once() -> None:
    """§6."""
    cluster, leader, _ = joinable(profile=Profile(nodes=5))
    workload = Workload(cluster, 1)
    former = cluster.names
    newcomers = [new_host(cluster) for _ in range(5)]

    reply = administer(
        cluster,
        leader,
        "member_change",
        add=list(map(new_member, newcomers)),
        remove=former,
    )
    assert reply["ok"], reply
    for one in newcomers:
        cluster.start(one.node_id)

    found = settle(cluster, within_ms=20_000)
    assert [one.partition("#")[0] for one in found] == sorted(one.node_id for one in newcomers)
    for name in former:
        cluster.stop(name)
    workload.stop()
    cluster.run_ms(2_000)
    cluster.elect()
    assert len(set(cluster.digests().values())) == 1
    assert not workload.history.errors()


@pytest.mark.slow
def test_members_come_and_go_under_load_without_a_failed_write() -> None:
    cluster, leader, _ = joinable()
    workload = Workload(cluster, 1)

    cluster.run_ms(500)
    name = add(cluster, leader)
    settle(cluster)
    cluster.run_ms(500)
    follower = next(one for one in cluster.names if one not in {leader, name})
    assert administer(cluster, leader, "member_change", remove=[follower])["ok"]
    cluster.run_ms(500)

    workload.stop()
    cluster.run_ms(1_000)
    # A node that has not joined yet, or was removed, refuses requests.
    asked = [one for one in workload.history.operations() if one.node not in {name, follower}]
    assert len(asked) > 50
    assert {one.outcome for one in asked} <= {"ok", "failed"}
    refused = {one.error for one in asked if one.outcome == "failed"}
    assert refused <= {"conflict", "not_leader"}
    assert any(one.node == name and one.outcome == "ok" for one in workload.history.operations())
    assert not workload.history.errors()


def test_a_second_change_is_refused_while_one_is_under_way() -> None:
    cluster, leader, (first, second, _, _) = joinable(profile=Profile(nodes=5))
    lose(cluster, lambda _source, _target, frame: bool(frame.messages))

    under_way = cluster.request(leader, "member_change", admin=True, remove=[first])
    cluster.run_ms(20)
    reply = administer(cluster, leader, "member_change", remove=[second])
    cluster.heal()
    cluster.run_until(lambda: under_way.done)

    assert (reply["error"], reply["applied"]) == ("conflict", "no")
    assert "under way" in reply["message"]
    assert under_way.outcome == "ok"


def test_a_change_that_is_lost_with_its_leader_is_answered_unknown() -> None:
    cluster, leader, (other, _) = joinable()
    isolate(cluster, leader)

    call = cluster.request(leader, "member_change", admin=True, remove=[other], timeout_ms=60_000)
    cluster.run_until(lambda: call.done)
    cluster.heal()

    assert call.outcome == "timeout/unknown"
    cluster.elect()
    assert all(len(configuration(cluster, name).members) == 3 for name in cluster.names)


def test_removal_is_refused_if_too_few_remaining_voters_answer() -> None:
    cluster, leader, (dead, alive) = joinable()
    cluster.kill(dead)
    cluster.run_ms(1_000)

    reply = administer(cluster, leader, "member_change", remove=[alive])

    assert (reply["error"], reply["applied"]) == ("conflict", "no")
    assert f"there is no answer from {dead}#1" in reply["message"]
    assert administer(cluster, leader, "member_change", remove=[dead])["ok"]


def test_a_new_leader_does_not_count_a_voter_that_has_not_answered_it() -> None:
    """Its term is younger than an election timeout, so no voter has been silent for that long."""
    cluster, dead, others = joinable()
    cluster.kill(dead)
    cluster.run_until(lambda: cluster.leader() in others)
    leader = cluster.leader()
    [alive] = set(others) - {leader}

    reply = administer(cluster, leader, "member_change", remove=[alive])

    assert (reply["error"], reply["applied"]) == ("conflict", "no")
    assert reply["message"].endswith(f"there is no answer from {dead}#1")


def test_last_voter_cannot_be_removed() -> None:
    cluster, leader, _ = joinable(profile=Profile(nodes=1))

    reply = administer(cluster, leader, "member_change", remove=[leader])

    assert (reply["error"], reply["applied"]) == ("bad_request", "no")


@pytest.mark.slow
def test_a_learner_is_promoted_only_once_it_has_caught_up() -> None:
    cluster, leader, _ = joinable()
    fill(cluster, leader, 20)
    name = add(cluster, leader)
    lose(cluster, lambda _source, target, frame: target == name and bool(frame.messages))

    cluster.run_until(lambda: cluster.process(name).is_open)
    cluster.run_ms(3_000)

    assert voters(cluster) == ["n1#1", "n2#1", "n3#1"]
    cluster.heal()
    assert len(settle(cluster)) == 4


def test_a_planned_change_goes_on_under_the_next_leader() -> None:
    cluster, leader, others = joinable()
    name = add(cluster, leader)
    cluster.kill(leader)

    cluster.run_until(lambda: cluster.leader() in others)

    assert len(settle(cluster)) == 4
    cluster.start(leader)
    cluster.elect()
    assert cluster.process(name).server.raft.state.configuration.is_voter("n4#2")


@pytest.mark.slow
def test_node_removed_while_down_learns_of_it_and_disrupts_no_term() -> None:
    cluster, leader, (gone, _) = joinable()
    cluster.kill(gone)
    cluster.run_ms(500)
    assert administer(cluster, leader, "member_change", remove=[gone])["ok"]
    term = cluster.process(leader).server.raft.current_term

    cluster.start(gone)
    cluster.run_ms(3_000)

    assert cluster.ask(gone, "status")["role"] == "removed"
    said = keep_copies(cluster, lambda source, _, frame: source == gone and bool(frame.messages))
    cluster.run_ms(3_000)
    assert not said, "by its own log it is a voter whose leader is silent"
    assert cluster.process(leader).server.raft.current_term == term
    assert cluster.leader() == leader


def test_a_removed_name_may_return_with_a_new_incarnation() -> None:
    cluster, leader, (gone, _) = joinable()
    member = cluster.hosts[gone].member
    assert administer(cluster, leader, "member_change", remove=[gone])["ok"]
    cluster.kill(gone)
    wipe(cluster, gone)

    assert administer(cluster, leader, "member_change", add=[new_member(member)])["ok"]
    cluster.start(gone)

    assert f"{gone}#2" in settle(cluster)


@pytest.mark.parametrize("change", ["add", "replace", "remove", "add and remove"])
@pytest.mark.parametrize("same_name", [False, True])
def test_a_change_that_is_asked_for_again_changes_nothing_more(change, same_name) -> None:
    cluster, leader, (former, _) = joinable()
    newcomer = cluster.hosts[former].member if same_name else new_host(cluster)
    op = "member_replace" if change == "replace" else "member_change"
    fields: dict[str, Any] = {
        "add": {"add": [new_member(newcomer)]},
        "replace": {"id": former, "to": newcomer.node_id, **endpoints(newcomer)},
        "remove": {"remove": [former]},
        "add and remove": {"add": [new_member(newcomer)], "remove": [] if same_name else [former]},
    }[change]
    if op == "member_replace" and same_name:
        cluster.kill(former)
        wipe(cluster, former)

    first = administer(cluster, leader, op, **fields)
    planned = configuration(cluster, leader)
    again = administer(cluster, leader, op, **fields)

    assert first["ok"]
    assert (again["ok"], again["changed"]) == (True, False)
    assert configuration(cluster, leader) == planned


def test_removing_the_new_node_cancels_a_planned_replacement() -> None:
    cluster, leader, (former, _) = joinable()
    successor = new_host(cluster)
    fields = {"to": successor.node_id, **endpoints(successor)}
    assert administer(cluster, leader, "member_replace", id=former, **fields)["ok"]

    assert administer(cluster, leader, "member_change", remove=[successor.node_id])["ok"]

    assert settle(cluster) == ["n1#1", "n2#1", "n3#1"]


@pytest.mark.slow
def test_new_member_gets_the_current_configuration_from_a_snapshot() -> None:
    cluster, leader, _ = joinable(profile=SNAPPY)
    first = add(cluster, leader)
    settle(cluster)
    fill(cluster, leader, 60)
    second = add(cluster, leader)

    assert len(settle(cluster)) == 5

    for name in (first, second):
        cluster.kill(name)
        cluster.start(name)
    cluster.elect()
    assert configuration(cluster, second) == configuration(cluster, leader)


@pytest.mark.parametrize("delay_us", [100, 700, 1_500, 3_000, 6_000, 12_000, 60_000, 200_000])
def test_retry_completes_an_interrupted_membership_change(delay_us: int) -> None:
    cluster, leader, others = joinable()
    fill(cluster, leader, 5)
    successor = new_host(cluster)
    cluster.start(successor.node_id)
    fields: dict[str, Any] = {"to": successor.node_id, "incarnation": 1, **endpoints(successor)}
    gone = others[0]

    cluster.request(leader, "member_replace", admin=True, id=gone, **fields)
    cluster.scheduler.run_us(delay_us)
    cluster.kill(leader)
    cluster.run_until(lambda: cluster.leader() not in {None, leader})
    cluster.start(leader)
    reply = administer(cluster, others[1], "member_replace", id=gone, **fields)

    assert reply["ok"], reply
    found = [one.partition("#")[0] for one in settle(cluster)]
    assert found == sorted({"n1", "n2", "n3", "n4"} - {gone})
    cluster.run_until(lambda: cluster.ask(gone, "status")["role"] == "removed")


def test_request_forwarded_by_a_removed_node_is_still_answered() -> None:
    cluster, leader, (gone, _) = joinable()
    late = keep_copies(
        cluster, lambda source, _, frame: source == gone and bool(frame.forwarded), lost=True
    )
    call = cluster.request(gone, "set", key=b"k", value=b"v")
    cluster.run_until(lambda: bool(late))
    assert administer(cluster, leader, "member_change", remove=[gone])["ok"]

    cluster.network.blocks = lambda _source, _target, _data: False
    for source, target, data in late:
        cluster.send_to_peer(source, f"{target}#1", data)
    cluster.run_until(lambda: call.done)

    assert call.reply["ok"], call.reply
