"""Steps on links: their syntax, their effect and their descriptions."""

import random

import pytest

from orchestrator.admin.links import cuts_around
from orchestrator.admin.selectors import Candidates
from orchestrator.errors import BadConfiguration
from orchestrator.verification.chaos.injection.link_steps import cuts_off_leader, plan
from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.reporting.descriptions import describe, describe_end
from orchestrator.verification.chaos.scenario import Step
from raftcache.monitoring.health.links import cuts_between
from raftcache.protocol.fault_rules import FaultRule

NAMES = ["n1", "n2", "n3"]


def step_of(text: str) -> Step:
    [step] = parse_scenario(f"steps:\n  - {{at: 1s, {text}}}".encode()).steps
    return step


def test_link_step_is_parsed_into_a_fault_rule() -> None:
    step = step_of(
        'link: n1 n2, drop: 10%, delay: 20ms, jitter: 5ms, bandwidth: 1MiB, type: "answer,PreVote"'
    )

    assert (step.action, step.selector, step.one_way) == ("link", "n1 n2", False)
    assert step.rule == FaultRule(
        peer="", direction="out", drop=0.1, delay_ms=20, jitter_ms=5, bandwidth=1024 * 1024,
        types=("Answer", "PreVote"),
    )  # fmt: skip


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("partition: n1", "partition: a partition has at least two groups"),
        ('partition: "n1|n9"', "partition: no node is called 'n9'"),
        ('partition: "n1,n2|n1,n2"', "partition: these groups have the same nodes"),
        ("link: n1, drop: 1", "link: expected two ends"),
        ("link: n1 n1, drop: 1", "link: the two ends must be different nodes"),
        ("link: n1 n2", "link: no fault given; add one of drop, delay"),
        ("link: n1 n2, drop: 2", "drop: '2' is not allowed; use 0 to 1, or 10%"),
        ("link: n1 n2, drop: 1, type: Vote", "type: no message is called `Vote`"),
        ("isolate: n1, drop: 1", "drop: is only allowed with `link`, not with isolate"),
        ("kill: n1, one_way: true", "one_way: is only allowed with `link`, not with kill"),
        ("kill: n1, direction: in", "direction: is only allowed with `isolate`, not with kill"),
        ("isolate: n1, direction: up", "direction: 'up' is not allowed; use in or out"),
        ("disk: n1", "disk: no fault given; add one of delay, full"),
        ("disk: n1, full: false, delay: 0ms", "disk: no fault given"),
        ("disk: n9, full: true", "disk: no node is called 'n9'"),
        ("disk: n1, delay: 2m", "delay: 2m is not allowed"),
        ("disk: n1, delay: 1s, jitter: 1s", "jitter: is only allowed with `link`, not with disk"),
        ("kill: n1, delay: 1s", "delay: is only allowed with `link` or `disk`, not with kill"),
        ("kill: n1, full: true", "full: is only allowed with `disk`, not with kill"),
        ("heal: n1, for: 2s", "for: heal can't be undone"),
    ],
)
def test_invalid_link_step_is_refused_with_a_hint(text: str, complaint: str) -> None:
    with pytest.raises(BadConfiguration) as refused:
        step_of(text)

    assert f": {complaint}" in refused.value.message


def test_all_mistakes_of_a_step_are_named_at_once_and_only_those() -> None:
    with pytest.raises(BadConfiguration) as refused:
        step_of("link: n1, drop: 3")

    lines = refused.value.message.splitlines()
    assert ["link: expected two ends" in lines[0], "drop: '3'" in lines[1]] == [True, True]
    assert len(lines) == 2


def test_a_cluster_of_one_has_no_links() -> None:
    with pytest.raises(BadConfiguration, match="a cluster of one node has no links"):
        parse_scenario(b"cluster: {nodes: 1}\nsteps: [{at: 1s, isolate: n1}]")


@pytest.mark.parametrize(
    ("text", "cuts", "about", "words"),
    [
        (
            "partition: leader|followers",
            cuts_between([["n1"], ["n2", "n3"]]),
            NAMES,
            "n1 | n2, n3",
        ),
        (
            "partition: n1|n3",
            cuts_between([["n1"], ["n3"]]),
            ["n1", "n3"],
            "n1 | n3 with n2 as a bridge",
        ),
        ("isolate: n2", cuts_around(["n2"], NAMES), ["n2"], "n2"),
        (
            "isolate: leader, direction: in",
            cuts_around(["n1"], NAMES, outward=False),
            ["n1"],
            "n1, which receives nothing",
        ),
        (
            "isolate: followers, direction: out",
            cuts_around(["n2", "n3"], NAMES, inward=False),
            ["n2", "n3"],
            "n2, n3, whose messages are lost",
        ),
        (
            "link: n1 n2, drop: 1, one_way: true",
            frozenset({("n1", "n2")}),
            ["n1", "n2"],
            "n1 -> n2: all lost",
        ),
        ("link: n1 n2, drop: 10%", frozenset(), ["n1", "n2"], "n1 <-> n2: 10 % lost"),
        (
            "link: leader all, delay: 9ms",
            frozenset(),
            NAMES,
            "n1 <-> n2, n1 <-> n3: 9 ms late",
        ),
        ("link: all all, delay: 9ms", frozenset(), NAMES, "among n1, n2, n3: 9 ms late"),
        ("link: clients all, drop: 5%", frozenset(), NAMES, "all clients <-> n1, n2, n3: 5 % lost"),
        (
            "link: all clients, one_way: true, drop: 5%",
            frozenset(),
            NAMES,
            "n1, n2, n3 -> all clients: 5 % lost",
        ),
    ],
)
def test_link_step_resolves_to_cuts_nodes_and_a_description(
    text: str, cuts: frozenset[tuple[str, str]], about: list[str], words: str
) -> None:
    candidates = Candidates(NAMES, NAMES, [], "n1", None)

    fault, nodes, said = plan(step_of(text), candidates, random.Random(1))

    assert (fault.present_pairs if fault.rule.is_cut else set()) == cuts
    assert (nodes, said) == (about, words)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("partition: 'n1|n2,n3'", True),
        ("partition: 'n1,n2|n3'", False),
        ("partition: n1|n3", False),
        ("isolate: n1, direction: in", True),
        ("isolate: n2", False),
        ("isolate: followers", True),
        ("link: n1 all, drop: 1", True),
        ("link: n1 all, delay: 5ms", False),
    ],
)
def test_a_step_cuts_off_the_leader_if_it_leaves_it_no_majority(text, expected) -> None:
    candidates = Candidates(NAMES, NAMES, [], "n1", None)

    fault, _, _ = plan(step_of(text), candidates, random.Random(1))

    assert cuts_off_leader(fault, candidates) is expected


def test_fault_description_names_the_leader_and_the_healed_links() -> None:
    fault = Fault(
        number=1, line=1, action="isolate", selector="leader", planned_ms=0, at_ms=0,
        targets=["n1"], leader="n1", term=4, words="n1, which receives nothing",
    )  # fmt: skip

    assert describe(fault) == "isolate n1, which receives nothing (the leader of term 4)"
    assert describe_end(fault) == "healed: the isolation of n1"


def test_description_of_a_heal_names_no_leader_that_could_be_taken_for_the_old_one() -> None:
    fault = Fault(
        number=1, line=1, action="heal", selector="all", planned_ms=0, at_ms=0,
        targets=["n1", "n2", "n3"], leader="n1", term=6,
    )  # fmt: skip

    assert describe(fault) == "heal n1, n2, n3"
