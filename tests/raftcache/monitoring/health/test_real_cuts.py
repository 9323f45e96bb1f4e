"""A cut that the nodes have noticed is judged like the same injected cut, with other advice."""

from itertools import combinations, permutations

import pytest

from raftcache.monitoring.health.diagnosis import Diagnosis
from raftcache.monitoring.health.links import cuts_between
from raftcache.monitoring.health.observations import latest_leader

from .clusters import conditions, judged, names, observed, rules

NETWORK = "check the network and the firewalls between the nodes"
PAIRS = list(permutations(names(3), 2))
ALL_CUTS = [set(cuts) for count in range(1, 7) for cuts in combinations(PAIRS, count)]
APART = cuts_between([["n1"], ["n2"], ["n3"]])


def hearing(count, cuts):
    """Return the fields of nodes that have noticed these cuts."""
    return {
        name: {
            "incarnation": 1,
            "hears": {f"{one}#1": (one, name) not in cuts for one in names(count) if one != name},
        }
        for name in names(count)
    }


def judgement(health):
    return health.verdict, health.health, health.may_fail, health.writes, health.groups


@pytest.mark.parametrize("is_local", [True, False])
@pytest.mark.parametrize("leader", ["n1", None])
def test_every_real_cut_of_three_nodes_is_judged_like_the_injected_cut(leader, is_local):
    for cuts in ALL_CUTS:
        injected = judged(3, leader, cuts, is_local=is_local)

        real = judged(3, leader, is_local=is_local, **hearing(3, cuts))

        assert judgement(real) == judgement(injected), cuts
        assert (real.summary, conditions(real)) == (injected.summary, conditions(injected))
        assert real.advice[0].endswith(NETWORK)
        assert "heal" not in repr((real.advice, real.next_command))
        assert real.links == ()


@pytest.mark.parametrize(
    ("groups", "advice"),
    [
        ([["n1", "n2", "n3"], ["n4", "n5"]], "cut: n1, n2, n3 | n4, n5"),
        ([["n1", "n2"], ["n2", "n3"], ["n3", "n4"], ["n4", "n5"]], "6 links are cut"),
    ],
)
def test_the_advice_names_few_cuts_and_counts_many(groups, advice):
    assert judged(5, **hearing(5, cuts_between(groups))).advice == (f"{advice}:  {NETWORK}",)


@pytest.mark.parametrize(
    "sender",
    [{"hears": {}}, {"hears": {"n1#1": True}}, {"incarnation": 2}],
    ids=["older, started or resumed", "does not know the receiver", "replaced"],
)
def test_silence_is_no_cut_unless_the_sender_has_been_sending(sender):
    nodes = hearing(3, {("n2", "n3")})

    assert judged(3, **{**nodes, "n2": nodes["n2"] | sender}).verdict == "ok"


def test_a_node_that_is_down_is_not_blamed_on_the_network():
    nodes = hearing(3, {("n3", "n1"), ("n3", "n2")})

    assert NETWORK not in repr(judged(3, **{**nodes, "n3": "killed"}).advice)


@pytest.mark.parametrize("rule", [{"drop": 1.0}, {"delay_ms": 20_000}])
def test_the_silence_of_an_injected_fault_is_not_blamed_on_the_network(rule):
    nodes = hearing(3, {("n2", "n3")})
    nodes["n2"]["faults"] = [{"peer": "n3", "direction": "out", **rule}]

    assert judged(3, **nodes).advice == ()


def test_heal_is_advised_only_where_it_helps():
    real = cuts_between([["n1"], ["n2", "n3"]])
    nodes = hearing(3, APART)
    for name, fields in nodes.items():
        fields["faults"] = rules(name, APART - real)

    assert judged(3, None, **nodes).advice == (
        "bin/cluster heal   restores the majority",
        f"cut: n1 | n2, n3:  {NETWORK}",
    )


@pytest.mark.parametrize(("leader", "cuts"), [(None, APART), ("n1", {("n3", "n1")})])
def test_the_obstacle_of_a_real_cut_is_the_network(leader, cuts):
    nodes = observed(3, leader, **hearing(3, cuts))

    obstacle = Diagnosis(nodes, latest_leader(nodes, is_local=True), is_local=True).obstacle_of(
        ["n3"]
    )

    assert (obstacle.remedy, obstacle.needs_new_cluster) == (NETWORK, False)


@pytest.mark.parametrize(
    ("contact_ms", "timeout_ms", "word"),
    [(4_999, 300, "ready"), (5_000, 300, "not heard"), (29_999, 30_000, "ready")],
)
def test_a_follower_of_any_release_is_not_ready_if_its_leader_does_not_hear_it(
    contact_ms, timeout_ms, word
):
    settings = {"election_timeout_max_ms": timeout_ms}

    health = judged(3, n1={"peers": [{"id": "n3", "contact_ms": contact_ms}], "settings": settings})

    assert health.node("n3").word == word
    assert (health.verdict, health.may_fail) == (("ok", 1) if word == "ready" else ("degraded", 0))


def test_a_node_that_is_down_is_not_said_to_be_in_touch():
    nodes = hearing(3, cuts_between([["n1"], ["n2"]]))

    assert f"cut: n1 | n2:  {NETWORK}" in judged(3, None, **{**nodes, "n3": "killed"}).advice


def test_differing_credentials_are_named_before_the_network():
    nodes = hearing(3, {("n2", "n1"), ("n2", "n3")})
    nodes["n2"]["trusted_keys"] = "revoked"

    health = judged(3, everyone={"trusted_keys": "usual"}, **nodes)

    assert health.advice[0].startswith("cut: nobody hears n2:  check the credentials, or else the")


@pytest.mark.parametrize(("term", "verdict"), [(0, "no leader"), (1, "no quorum")])
def test_nodes_have_lost_nothing_while_they_create_their_cluster(term, verdict):
    new = {"role": "joining", "term": 0, "voters": []}

    health = judged(3, None, n1={"role": "pre_candidate", "term": term}, n2=new, n3=new)

    assert (health.verdict, bool(health.advice)) == (verdict, bool(term))


def test_a_partition_before_the_first_election_is_not_taken_for_a_new_cluster():
    health = judged(3, None, APART, everyone={"term": 0})

    assert (health.verdict, health.next_command) == ("no quorum", "bin/cluster heal")
