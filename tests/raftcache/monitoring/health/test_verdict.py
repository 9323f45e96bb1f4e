"""The verdict, the number of nodes that may fail, and the condition of each node."""

import itertools
import random

import pytest

from raftcache.alarms import snapshot_lost
from raftcache.common.text.names import in_order
from raftcache.monitoring.health.links import cuts_between
from raftcache.monitoring.health.observations import UNHEARD_MS
from raftcache.monitoring.health.writes import STALLED_MS

from .clusters import conditions, judged, names

TWO_AND_THREE = cuts_between([["n1", "n2"], ["n3", "n4", "n5"]])
LAST_ONE = "one more failure would stop writes"


@pytest.mark.parametrize("count", range(1, 26))
def test_a_minority_of_a_healthy_cluster_may_fail(count):
    health = judged(count)

    assert (health.verdict, health.may_fail) == ("ok", (count - 1) // 2)
    assert [node.id for node in health.nodes] == names(count)
    assert [(one.nodes, one.has_quorum) for one in health.groups] == [(tuple(names(count)), True)]


def test_names_are_ordered_by_their_numbers():
    ordered = ["a", "n2", "n2b", "n10", "n19", "web-2-9", "web-2-10"]

    assert in_order(reversed(ordered)) == ordered


def test_only_the_side_of_the_leader_counts_in_a_partition():
    health = judged(5, "n3", TWO_AND_THREE)

    assert (health.verdict, health.may_fail, health.tolerance) == ("degraded", 0, LAST_ONE)
    assert health.summary == "n3 leads in term 3, 3 of 5 nodes are ready"
    assert conditions(health) == ["cut off", "cut off", "ready", "ready", "ready"]
    assert [(one.nodes, one.has_quorum) for one in health.groups] == [
        (("n1", "n2"), False),
        (("n3", "n4", "n5"), True),
    ]


def test_a_leader_in_the_minority_does_not_count_before_it_steps_down():
    health = judged(5, "n1", TWO_AND_THREE)

    assert (health.verdict, health.health) == ("no leader", "no quorum")
    assert (health.leader, health.may_fail, health.tolerance) == (None, None, "")
    assert conditions(health)[:2] == ["cut off", "cut off"]


@pytest.mark.parametrize(("cuts", "condition"), [(TWO_AND_THREE, "cut off"), ((), "behind")])
def test_the_leader_of_an_earlier_term_is_never_shown_as_ready(cuts, condition):
    health = judged(5, "n3", cuts, n1={"role": "leader", "term": 2, "leader": {"id": "n1"}})

    assert health.leader == "n3"
    assert (health.node("n1").condition, health.node("n1").label) == (condition, "former leader")


def test_a_leader_does_not_count_once_a_majority_is_in_a_later_term():
    later = {"term": 4, "leader": None}

    assert judged(3, n2=later).leader == "n1"
    assert judged(3, n2=later, n3=later).verdict == "no leader"


def test_three_small_groups_have_no_quorum():
    health = judged(5, "n1", cuts_between([["n1", "n2"], ["n3", "n4"], ["n5"]]))

    assert health.verdict == "no quorum"
    assert health.summary == ("too many links are cut, 3 of 5 nodes must be in touch")
    assert [one.has_quorum for one in health.groups] == [False] * 3


def test_no_node_may_fail_if_all_depends_on_a_bridge():
    health = judged(5, "n3", cuts_between([["n1", "n2"], ["n4", "n5"]]))

    assert (health.leader, health.may_fail, len(health.groups)) == ("n3", 0, 1)


@pytest.mark.parametrize("cuts", [{("n3", "n1"), ("n3", "n2")}, {("n1", "n3"), ("n2", "n3")}])
def test_a_cut_in_one_direction_separates_a_node(cuts):
    health = judged(3, "n1", cuts)

    assert (conditions(health), health.may_fail) == (["ready", "ready", "cut off"], 0)
    assert {(one.source, one.target) for one in health.links} == cuts


def test_nodes_that_are_down_do_not_connect_the_sides_of_a_partition():
    health = judged(5, "n3", TWO_AND_THREE, n1="killed", n5="paused")

    assert [one.nodes for one in health.groups] == [("n1", "n2"), ("n3", "n4", "n5")]
    assert health.verdict == "no quorum"


@pytest.mark.parametrize(
    ("rule", "text"),
    [
        ({"drop": 0.1, "delay_ms": 50}, "10 % lost, 50 ms late"),
        ({"drop": 1.0, "types": ["PreVote"]}, "all lost (of PreVote)"),
    ],
)
def test_a_disturbed_link_is_no_cut(rule, text):
    health = judged(3, n1={"faults": [{"peer": "n2", "direction": "out", **rule}]})

    assert (health.verdict, health.may_fail) == ("degraded", 1)
    assert [(one.is_cut, one.text) for one in health.links] == [(False, text)]


@pytest.mark.parametrize(
    ("directions", "text"),
    [
        (["in"], "all lost (of requests)"),
        (["out"], "all lost (of replies)"),
        (["in", "out"], "all lost"),
    ],
)
def test_a_fault_on_the_path_of_clients_is_no_link_between_nodes(directions, text):
    rules = [{"peer": "all clients", "direction": one, "drop": 1.0} for one in directions]
    health = judged(3, n1={"faults": rules})

    assert (health.verdict, health.links, health.may_fail) == ("degraded", (), 1)
    assert [node.client_faults for node in health.nodes] == [text, "", ""]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"faults": [{"peer": "n3", "direction": "out", "drop": 0.5}]}, "links are disturbed"),
        ({"faults": [{"peer": "n3", "direction": "out", "drop": 1.0}]}, "links are cut"),
        (
            {"faults": [{"peer": "all clients", "direction": "in", "drop": 0.5}]},
            "links to clients are disturbed",
        ),
        ({"alarms": ["slow_disk: a sync took 2 s"]}, "n2 reports slow_disk"),
        ({"alarms": ["over_quota: because the cache is full"]}, "the cache is full"),
        ({"alarms": ["over_quota: the share", "workers_wait: now"]}, "workers wait for memory"),
        ({"alarms": ["jobs_almost_full: 80%"]}, "the memory for jobs is almost full"),
        (
            {"alarms": ["jobs_almost_full: 80%", "over_quota: the share", "slow_disk: 2 s"]},
            "the memory for jobs is full, and n2 reports slow_disk",
        ),
    ],
)
def test_the_summary_says_why_a_cluster_of_ready_nodes_is_degraded(changes, reason):
    summary = judged(3, n2=changes).summary

    assert summary == f"n1 leads in term 3, 3 of 3 nodes are ready, but {reason}"


def can_elect(alive, cuts, quorum):
    return any(
        sum(not {(one, other), (other, one)} & cuts for other in alive) >= quorum for one in alive
    )


@pytest.mark.parametrize("count", [3, 4, 5, 7])
def test_any_nodes_of_the_stated_number_may_fail_whatever_is_cut(count):
    rng, everyone, quorum = random.Random(count), names(count), count // 2 + 1
    pairs = list(itertools.permutations(everyone, 2))
    for _ in range(150):
        cuts = set(rng.sample(pairs, rng.randrange(2 * count)))
        health = judged(count, "n1", cuts)

        assert (health.verdict == "no quorum") == (not can_elect(everyone, cuts, quorum))
        assert in_order(name for one in health.groups for name in one.nodes) == everyone
        assert bool(health.problems) == (health.verdict == "no quorum")
        if health.verdict == "no quorum":
            assert health.may_fail == 0
        elif health.may_fail is not None:
            for alive in itertools.combinations(everyone, count - health.may_fail):
                assert can_elect(alive, cuts, quorum)


@pytest.mark.parametrize(
    ("change", "condition", "label"),
    [
        ("killed", "down", "killed"),
        ("stopped", "down", "stopped"),
        ("crashed", "down", "crashed"),
        ("paused", "paused", "paused"),
        ("starting", "starting", "starting"),
        ({"applied": 20, "caught_up": False}, "behind", "30 entries behind"),
        ({"leader": None}, "behind", "no leader"),
        ({"role": "joining", "leader": None}, "behind", "joining"),
        ({"role": "removed"}, "removed", "removed"),
        ({"alarms": ["no_space: the disk is full"], "disk": {"is_full": True}}, "ready", ""),
    ],
)
def test_a_node_that_cannot_store_writes_is_no_reserve(change, condition, label):
    health = judged(3, n3=change)

    assert (health.verdict, health.may_fail, health.tolerance) == ("degraded", 0, LAST_ONE)
    assert (health.node("n3").condition, health.node("n3").label) == (condition, label)


@pytest.mark.parametrize(
    ("follower", "label", "word"),
    [
        ({"last_index": 50}, "applying log", "applying log"),
        ({"last_index": 48}, "applying log", "applying log"),
        ({"last_index": 25}, "25 entries behind", "behind"),
        ({"last_index": 50, "disk": {"write_ms": STALLED_MS}}, "30 entries behind", "disk stalled"),
        ({"last_index": 50, "alarms": [snapshot_lost(21)]}, "30 entries behind", "behind"),
    ],
)
def test_a_follower_is_not_behind_by_the_entries_that_it_replays(follower, label, word):
    node = judged(3, n2={"applied": 20, "caught_up": False, **follower}).node("n2")

    assert (node.label, node.word, node.state, node.lag) == (label, word, "behind", 30)


def test_a_leader_is_never_called_behind():
    leader = judged(3, n1={"applied": 20, "caught_up": False}).node("n1")

    assert (leader.role, leader.label, leader.word) == ("leader", "applying log", "applying log")


@pytest.mark.parametrize(("contact_ms", "may_fail"), [(UNHEARD_MS - 1, 1), (UNHEARD_MS, 0)])
def test_a_follower_that_its_leader_does_not_hear_is_no_reserve(contact_ms, may_fail):
    assert judged(3, n1={"peers": [{"id": "n2", "contact_ms": contact_ms}]}).may_fail == may_fail


def test_learners_count_neither_for_the_quorum_nor_as_a_reserve():
    three = {"voters": names(3)}

    health = judged(5, everyone=three)

    assert (health.verdict, health.voters, health.quorum, health.may_fail) == ("ok", 3, 2, 1)
    assert (health.node("n4").role, health.node("n4").voter) == ("learner", False)
    assert judged(5, everyone=three, n2="killed", n3="killed").verdict == "no quorum"


def test_a_joint_configuration_needs_both_majorities():
    joint = {"voters": names(5), "voters_outgoing": names(3)}

    assert (judged(5, everyone=joint).joint, judged(5, everyone=joint).may_fail) == (True, 1)
    health = judged(5, everyone=joint, n2="killed", n3="killed")
    assert health.summary == "1 of 3 nodes answer, 2 must agree"


def test_nodes_without_data_are_no_quorum():
    joining = {"role": "joining", "leader": None, "voters": []}

    assert "n2 and n3 lost their state" in judged(3, n2=joining, n3=joining).summary
    assert judged(3, None, everyone=joining).summary == "the nodes have no data, and ask to join"
    assert judged(3, None, everyone=joining, n3="killed").summary.endswith("ask to join")


def test_unreachable_nodes_of_other_hosts_are_neither_healthy_nor_down():
    one = judged(5, is_local=False, n5="unreachable")
    most = judged(3, is_local=False, n1="unreachable", n2="unreachable")
    every = judged(1, is_local=False, n1="unreachable")

    assert (one.node("n5").condition, one.node("n5").lag) == ("unknown", None)
    assert (one.verdict, one.tolerance) == ("degraded", "at least 1 node may fail")
    assert (most.verdict, most.leader, most.may_fail) == ("degraded", "n1", None)
    assert (every.verdict, every.health) == ("unknown", "down")


def test_silent_nodes_leave_open_whether_the_leader_has_a_majority():
    assert judged(3, n2="silent", n3="killed").verdict == "unknown"
    assert judged(3, n2="paused", n3="killed").verdict == "no quorum"
    assert judged(2, n1="stopped", n2="killed").verdict == "down"


def test_the_lag_of_a_ready_follower_does_not_depend_on_when_it_has_reported():
    earlier = {"commit": 10, "applied": 10}

    health = judged(3, n1={"peers": [{"id": "n2", "lag": 2}]}, n2=earlier, n3=earlier)

    assert [node.lag for node in health.nodes] == [0, 2, 40]


@pytest.mark.parametrize(
    ("changes", "verdict"),
    [
        ({"n1": "silent"}, "unknown"),
        ({"n1": "silent", "n2": {"role": "pre_candidate", "leader": None}}, "no leader"),
        ({"n1": "killed"}, "no leader"),
    ],
)
def test_a_leader_that_answers_late_is_not_taken_for_an_election(changes, verdict):
    assert judged(3, **changes).verdict == verdict
