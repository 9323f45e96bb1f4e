"""Link faults: parsing them, the rules for each node, and their descriptions."""

import random
from itertools import permutations, product

import pytest

from orchestrator.admin.links import (
    LinkRule,
    LinkState,
    as_json,
    cuts_around,
    describe_faults,
    describe_order,
    links_from_rules,
    parse_groups,
    parse_rules,
    rules_for,
)
from orchestrator.admin.selectors import Candidates
from orchestrator.cli.commands.network import probability
from orchestrator.errors import UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle.link_control import plan_link
from raftcache.monitoring.health.links import Pair, cuts_between, describe_cuts, reachable_peers
from raftcache.protocol.fault_rules import CLIENTS, FaultRule
from tests.support.views import THREE_READY

THREE = ["n1", "n2", "n3"]
FIVE = ["n1", "n2", "n3", "n4", "n5"]
LOSSY = FaultRule(peer="n2", direction="out", drop=0.1)


def candidates(names: list[str], leader: str | None = "n1") -> Candidates:
    return Candidates(names, names, [], leader, None)


def open_links(
    links_at: dict[str, LinkState], names: list[str], reachable: list[str] | None = None
) -> set[Pair]:
    """Return the links that are open when each node has its rules from ``links_at``."""
    reached = reachable or names
    closed: set[Pair] = set()
    for name in reached:
        closed |= links_from_rules({name: rules_for(links_at[name], name)}).cuts
    return set(permutations(names, 2)) - closed


@pytest.mark.parametrize(
    ("texts", "groups"),
    [
        (["n1|n2,n3"], [["n1"], ["n2", "n3"]]),
        (["n1", "n2,n3"], [["n1"], ["n2", "n3"]]),
        ([" leader | followers "], [["n1"], ["n2", "n3", "n4", "n5"]]),
        (["leader|n2|followers"], [["n1"], ["n2"], ["n3", "n4", "n5"]]),
        (["leader|all"], [["n1"], ["n2", "n3", "n4", "n5"]]),
        (["n1,n2|n2,n3"], [["n1", "n2"], ["n2", "n3"]]),
    ],
)
def test_groups_are_read_with_the_selectors_in_them(
    texts: list[str], groups: list[list[str]]
) -> None:
    names = THREE if groups[-1][-1] == "n3" else FIVE

    assert parse_groups(texts, candidates(names)) == groups


@pytest.mark.parametrize(
    "text", ["minority|majority", "one|one-follower|one", "random(2)|random(3)"]
)
def test_randomly_drawn_groups_do_not_overlap(text: str) -> None:
    for seed in range(50):
        groups = parse_groups([text], candidates(FIVE), random.Random(seed))
        named = [name for group in groups for name in group]
        assert len(named) == len(set(named))


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("n1", "at least two groups"),
        ("n1|", "one of the groups is empty"),
        ("all|followers", "no node is left that 'followers' could mean"),
        ("n1|n9", "no node is called 'n9'"),
        ("n1|down", "no node is left that 'down' could mean"),
    ],
)
def test_invalid_groups_are_refused(text: str, complaint: str) -> None:
    with pytest.raises(UsageError, match=complaint.replace("|", r"\|")):
        parse_groups([text], candidates(THREE))


def test_a_partition_cuts_between_its_groups_and_leaves_the_others_as_a_bridge() -> None:
    assert cuts_between([["n1"], ["n3"]]) == {("n1", "n3"), ("n3", "n1")}
    assert cuts_between([["n1", "n2"], ["n2", "n3"]]) == {("n1", "n3"), ("n3", "n1")}
    assert len(cuts_between([["n1", "n2"], ["n3", "n4", "n5"]])) == 12


def test_an_isolation_cuts_one_direction_or_both() -> None:
    assert cuts_around(["n1"], THREE, inward=False) == {("n1", "n2"), ("n1", "n3")}
    assert cuts_around(["n1"], THREE, outward=False) == {("n2", "n1"), ("n3", "n1")}
    assert cuts_around(["n2", "n3"], THREE) == set(permutations(THREE, 2))


def test_all_64_one_way_cuts_of_three_nodes_come_back_from_the_rules_as_they_were() -> None:
    pairs = list(permutations(THREE, 2))
    for chosen in product([False, True], repeat=6):
        cuts = frozenset(pair for pair, cut in zip(pairs, chosen, strict=True) if cut)
        rules = {name: rules_for(LinkState(cuts), name) for name in THREE}

        assert links_from_rules(rules) == LinkState(cuts)
        assert open_links(dict.fromkeys(THREE, LinkState(cuts)), THREE) == set(pairs) - cuts


def test_switching_partitions_opens_no_link_that_both_cut() -> None:
    """The nodes get the new rules one after the other."""
    first = LinkState(cuts_between([["n1", "n2"], ["n3", "n4", "n5"]]))
    second = LinkState(cuts_between([["n1"], ["n2", "n3"], ["n4", "n5"]]))
    allowed = open_links(dict.fromkeys(FIVE, first), FIVE)
    allowed |= open_links(dict.fromkeys(FIVE, second), FIVE)

    for updated in range(len(FIVE) + 1):
        halfway = {name: second if FIVE.index(name) < updated else first for name in FIVE}
        assert open_links(halfway, FIVE) <= allowed


def test_unreachable_node_is_cut_off_by_rules_on_its_peers() -> None:
    cut = LinkState(cuts_around(["n3"], THREE))

    assert open_links(dict.fromkeys(THREE, cut), THREE, reachable=["n1", "n2"]) == {
        ("n1", "n2"),
        ("n2", "n1"),
    }


def test_link_fault_is_applied_at_the_sender_unless_that_is_a_client() -> None:
    """With a rule at both ends, it would be applied twice."""
    links = LinkState(faults=(LinkRule("n1", LOSSY),))
    of_requests = LinkState(faults=(LinkRule(CLIENTS, LOSSY),))

    assert (rules_for(links, "n1"), rules_for(links, "n2")) == ([LOSSY], [])
    assert rules_for(of_requests, "n2") == [FaultRule(peer=CLIENTS, direction="in", drop=0.1)]
    assert links_from_rules({"n2": rules_for(of_requests, "n2")}) == of_requests


def test_cuts_come_first_and_rules_for_all_messages_last() -> None:
    """The first rule that matches a message decides."""
    typed = FaultRule(peer="n2", direction="out", delay_ms=5, types=("PreVote",))
    links = LinkState(frozenset({("n1", "n3")}), (LinkRule("n1", LOSSY), LinkRule("n1", typed)))

    assert rules_for(links, "n1") == [
        FaultRule(peer="n3", direction="out", drop=1.0),
        typed,
        LOSSY,
    ]


def test_reachable_peers_need_links_in_both_directions() -> None:
    deaf = LinkState(cuts_around(["n1"], THREE, outward=False))

    assert reachable_peers(deaf.cuts, THREE) == {
        "n1": ["n1"],
        "n2": ["n2", "n3"],
        "n3": ["n2", "n3"],
    }
    assert reachable_peers(set(), ["n1", "n3"]) == {"n1": ["n1", "n3"], "n3": ["n1", "n3"]}


@pytest.mark.parametrize(
    ("cuts", "words"),
    [
        (cuts_between([["n1"], ["n2", "n3"]]), ["cut: n1 | n2, n3"]),
        (cuts_between([["n1"], ["n3"]]), ["cut: n1 | n3  (n2 is in touch with all)"]),
        (cuts_around(THREE, THREE), ["cut: n1 | n2 | n3"]),
        (cuts_around(["n1"], THREE, inward=False), ["cut: nobody hears n1"]),
        (cuts_around(["n1"], THREE, outward=False), ["cut: n1 hears nobody"]),
        (frozenset({("n1", "n2")}), ["cut: n2 does not hear n1"]),
        (frozenset({("n1", "all clients")}), ["cut: all clients do not hear n1"]),
        (
            cuts_around(["n1"], THREE) | {("n2", "n3")},
            ["cut: n1 from all others", "cut: n3 does not hear n2"],
        ),
        (frozenset(), []),
    ],
)
def test_cuts_are_described_in_their_shortest_form(cuts: frozenset[Pair], words: list[str]) -> None:
    assert describe_cuts(cuts, THREE) == words


def test_ring_is_described_link_by_link() -> None:
    ring = {("n1", "n2"), ("n2", "n3"), ("n3", "n4"), ("n4", "n5"), ("n5", "n1")}
    cuts = frozenset(pair for pair in permutations(FIVE, 2) if not {pair, pair[::-1]} & ring)

    assert describe_cuts(cuts, FIVE) == [
        "cut: n1 | n3", "cut: n1 | n4", "cut: n2 | n4", "cut: n2 | n5", "cut: n3 | n5",
    ]  # fmt: skip


def test_symmetric_link_faults_are_described_once() -> None:
    back = FaultRule(peer="n1", direction="out", drop=0.1)
    slow = FaultRule(
        peer="n3", direction="out", delay_ms=20, jitter_ms=5, bandwidth=1024, types=("PreVote",)
    )
    links = LinkState(faults=(LinkRule("n1", LOSSY), LinkRule("n2", back), LinkRule("n1", slow)))

    assert describe_faults(links) == [
        "n1 <-> n2: 10 % lost",
        "n1 -> n3: 20 ms late +- 5 ms, 1,024 bytes/s (of PreVote)",
    ]
    unused = dict.fromkeys(["delay_ms", "jitter_ms", "duplicate", "reorder"], 0.0)
    assert as_json(links)["links"][0] == {"from": "n1", "to": "n2", "drop": 0.1, **unused}


@pytest.mark.parametrize(
    ("cuts", "order"),
    [
        (cuts_around(["n1"], THREE), "n1 is told: be cut off from n2, n3"),
        (cuts_around(["n1"], THREE, inward=False), "n1 is told: be silent to n2, n3"),
        (cuts_around(["n2"], THREE, inward=False), "n1 is told: be deaf to n2"),
        (frozenset(), "n1 is told: no more faults on its links"),
    ],
)
def test_node_rules_are_described_as_the_original_command(
    cuts: frozenset[Pair], order: str
) -> None:
    assert describe_order("n1", rules_for(LinkState(cuts), "n1")) == order
    more = [*rules_for(LinkState(cuts), "n1"), LOSSY]
    assert describe_order("n1", more).endswith("on bad links with n2")


def test_rule_with_unknown_fields_is_skipped() -> None:
    rules = [{"peer": "n2", "direction": "out", "drop": 1}, {"peer": "n2", "gravity": 9.81}]

    assert parse_rules(rules) == [FaultRule(peer="n2", direction="out", drop=1.0)]
    assert parse_rules(None) == []


@pytest.mark.parametrize(("text", "chance"), [("0.1", 0.1), ("10%", 0.1), ("1", 1.0), (".5", 0.5)])
def test_probability_is_a_number_or_a_percentage(text: str, chance: float) -> None:
    assert probability(text) == chance


@pytest.mark.parametrize("text", ["2", "-1", "101%", "ten", "", "nan"])
def test_invalid_probability_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not a probability"):
        probability(text)


@pytest.mark.parametrize("one_way", [True, False])
def test_a_link_is_disturbed_in_the_ways_that_were_asked_for(one_way: bool) -> None:  # noqa: FBT001
    state = new_state(Spec(), 3, 7400)

    change = plan_link(THREE_READY.candidates(state), ("n1", "n2,n3"), LOSSY, one_way=one_way)

    there = {("n1", "n2"), ("n1", "n3")}
    back = set() if one_way else {("n2", "n1"), ("n3", "n1")}
    assert change.fault.pairs == there | back
