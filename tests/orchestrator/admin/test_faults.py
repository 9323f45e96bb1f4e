"""The list of faults: how faults combine and replace each other, and what is left at their end."""

import random

import pytest
from msgspec.structs import replace

from orchestrator.admin.faults import SCRIPT_OWNER, DiskFault, FaultList, LinkFault, ProcessFault
from orchestrator.admin.links import LinkState, cuts_around, describe_faults, rules_for
from orchestrator.admin.selectors import Candidates
from raftcache.monitoring.health.links import cuts_between
from raftcache.protocol.fault_rules import DELAY_MS_MAX, DiskRule, FaultRule
from tests.support.effort import scaled
from tests.support.fault_model import Drawn, Model, draw_fault

THREE = ("n1", "n2", "n3")
NO_FAULTS = FaultList(nodes=THREE)
DELAY = Drawn("link", "all", "all", drop=0, delay_ms=20)
LOSS = Drawn("link", "n1", "n2", drop=0.1)
SPLIT = Drawn("partition", "n1", "n2,n3")


def with_faults(*drawn: Drawn, faults: FaultList = NO_FAULTS) -> FaultList:
    for fault in drawn:
        names = list(faults.nodes)
        planned = fault.plan(Candidates(names, names, [], None, None)).fault
        faults = faults.with_link_fault(replace(planned, id=fault.id, is_step=fault.is_step))
    return faults


def described(faults: FaultList) -> list[str]:
    return describe_faults(faults.link_state())


@pytest.mark.parametrize("lasting", [SPLIT, DELAY, LOSS, Drawn("link", "n1", "n3")])
@pytest.mark.parametrize(
    "short", [Drawn("isolate", "n3"), Drawn("partition", "n2", "n1,n3"), LOSS, DELAY]
)
def test_the_end_of_a_fault_restores_an_earlier_fault(lasting: Drawn, short: Drawn) -> None:
    before = with_faults(lasting)

    assert with_faults(short._replace(id="short"), faults=before).without("short") == before


def test_a_link_command_replaces_an_earlier_one_on_the_same_link() -> None:
    cut = Drawn("link", "n1", "n2")

    faults = with_faults(DELAY, cut, LOSS._replace(types=("PreVote",), drop=0.5), LOSS)

    assert not faults.link_state().cuts
    assert described(faults) == [
        "n1 <-> n2: 10 % lost",
        "n1 <-> n3: 20 ms late",
        "n2 <-> n3: 20 ms late",
    ]


def test_a_link_command_for_some_messages_replaces_others_only_for_these() -> None:
    votes = LOSS._replace(types=("PreVote", "RequestVote"), drop=0.5)

    assert described(with_faults(LOSS, votes, votes._replace(types=("PreVote",), drop=0.2))) == [
        "n1 <-> n2: 20 % lost (of PreVote)",
        "n1 <-> n2: 50 % lost (of RequestVote)",
        "n1 <-> n2: 10 % lost",
    ]


def test_a_partition_command_replaces_only_cuts() -> None:
    faults = with_faults(Drawn("isolate", "n3"), LOSS, SPLIT)

    assert faults.link_state() == LinkState(
        cuts_between([["n1"], ["n2", "n3"]]), with_faults(LOSS).link_state().faults
    )


def test_the_cuts_of_steps_combine_and_no_command_replaces_them() -> None:
    isolation = Drawn("isolate", "n3", is_step=True, id="isolation")

    for split in (SPLIT, SPLIT._replace(is_step=True, id="split")):
        assert with_faults(isolation, split).link_state().cuts == cuts_around(THREE, THREE)


def test_a_message_passes_the_faults_of_all_steps() -> None:
    def step(**effect) -> LinkFault:
        rule = FaultRule(peer="", direction="out", **effect)
        pairs = frozenset([("n1", "n2")])
        return LinkFault(action="link", pairs=pairs, rule=rule, id=str(effect), is_step=True)

    first = step(drop=0.5, delay_ms=40, jitter_ms=2, duplicate=0.1, bandwidth=900)
    second = step(drop=0.5, delay_ms=20, jitter_ms=3, reorder=0.2, bandwidth=800)
    votes = step(delay_ms=DELAY_MS_MAX, types=("PreVote",))

    links = FaultList(nodes=THREE, links=(first, second, votes)).link_state()

    both = FaultRule(
        peer="n2", direction="out", drop=0.75, delay_ms=60, jitter_ms=5, duplicate=0.1,
        reorder=0.2, bandwidth=800,
    )  # fmt: skip
    assert rules_for(links, "n1") == [
        replace(both, types=("PreVote",), delay_ms=DELAY_MS_MAX),
        both,
    ]


def test_a_new_node_gets_the_faults_of_all_and_does_not_reach_an_isolated_node() -> None:
    four = [*THREE, "n4"]

    links = with_faults(Drawn("isolate", "n1"), DELAY).with_nodes(four).link_state()

    assert links.cuts == cuts_around(["n1"], four)
    assert {link.pair for link in links.faults} == cuts_around(four, four)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["n1", "n2,n3"], ["n1", "n2,n3,n4,n5"]),
        (["n1,n3", "n2"], ["n1,n3,n4,n5", "n2"]),
        (["n1", "n3"], ["n1", "n3"]),
    ],
)
def test_new_nodes_join_the_majority_of_a_partition(before, after) -> None:
    faults = with_faults(Drawn("partition", *before)).with_nodes([*THREE, "n4", "n5"])

    assert faults.link_state().cuts == cuts_between([group.split(",") for group in after])


def test_a_node_that_gets_the_name_of_a_removed_node_does_not_get_its_faults() -> None:
    faults = with_faults(Drawn("isolate", "n3")).with_process_fault(ProcessFault("killed", ("n3",)))

    assert not faults.with_nodes(["n1", "n2"]).with_nodes(THREE)


def test_repeated_commands_do_not_make_the_list_longer() -> None:
    commands = [SPLIT, Drawn("isolate", "n3"), DELAY, LOSS]

    assert with_faults(*commands * 50) == with_faults(*commands)


def test_a_process_has_the_state_of_its_strongest_fault() -> None:
    faults = NO_FAULTS.with_process_fault(ProcessFault("paused", ("n1", "n2"), "pause"))
    faults = faults.with_process_fault(ProcessFault("killed", ("n2",), "kill"))

    def states(faults: FaultList) -> list[str]:
        return [faults.process_state(name) for name in THREE]

    assert states(faults) == ["paused", "killed", "up"]
    assert states(faults.without("kill")) == ["paused", "paused", "up"]
    assert states(faults.without("pause")) == ["up", "killed", "up"]
    assert states(faults.repaired(THREE, ["paused"])) == ["up", "killed", "up"]
    assert ("kill" in faults.repaired(["n2"]), "pause" in faults.repaired(["n2"])) == (False, True)


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_rules_equal_the_model_after_any_faults_undos_and_new_nodes(seed: int) -> None:
    rng = random.Random(seed)
    faults, model, timed = NO_FAULTS, Model(THREE), []
    for _ in range(40):
        action = rng.choices(["inject", "undo", "heal", "add"], [10, 5, 1, 1])[0]
        if action == "inject":
            fault = draw_fault(rng, model.nodes)
            timed += [fault.id] if fault.id else []
            faults = with_faults(fault, faults=faults)
            model.inject(fault)
        elif action == "undo" and timed:
            fault_id = timed.pop(rng.randrange(len(timed)))
            faults = faults.without(fault_id)
            model.undo(fault_id)
        elif action == "heal":
            names = rng.sample(model.nodes, rng.randint(1, 3))
            faults = faults.healed(names)
            model.heal(names)
        elif action == "add" and len(model.nodes) < 5:
            model.add(f"n{len(model.nodes) + 1}")
            faults = faults.with_nodes(model.nodes)

        links = faults.link_state()
        model.assert_matches({name: rules_for(links, name) for name in model.nodes})


def test_disk_has_the_last_command_and_all_steps():
    faults = FaultList(nodes=("n1", "n2"))
    for fault in (
        DiskFault(rule=DiskRule(delay_ms=5), names=("n1",), id="play-1", is_step=True),
        DiskFault(rule=DiskRule(delay_ms=20), names=("n1", "n2")),
        DiskFault(rule=DiskRule(full=True), names=("n1",), id="timed"),
    ):
        faults = faults.with_disk_fault(fault)

    assert faults.describe() == ["disk of n1: full, delay 5 ms", "disk of n2: delay 20 ms"]
    assert faults.without("timed").disk_rules()["n1"] == DiskRule(delay_ms=25)
    assert faults.healed(["n1"], "play-").disk_rules()["n1"] == DiskRule(full=True)
    assert faults.with_nodes(["n2", "n3"]).disk_rules().keys() == {"n2"}
    assert not faults.healed(faults.nodes)


@pytest.mark.parametrize(
    ("fault_id", "is_timed"), [("", False), ("a1b2", True), (f"{SCRIPT_OWNER}a1b2", False)]
)
def test_faults_of_links_and_disks_are_timed_if_a_command_will_end_them(fault_id, is_timed):
    link = LinkFault(action="link", pairs=frozenset({("n1", "n2")}), id=fault_id)
    disk = DiskFault(rule=DiskRule(full=True), names=("n1",), id=fault_id)

    assert NO_FAULTS.with_link_fault(link).has_timed_faults == is_timed
    assert NO_FAULTS.with_disk_fault(disk).has_timed_faults == is_timed


def test_combined_delays_of_a_disk_stay_within_the_limit_that_nodes_accept():
    longest = DiskFault(rule=DiskRule(delay_ms=DELAY_MS_MAX), names=("n1",))
    step = DiskFault(rule=DiskRule(delay_ms=1), names=("n1",), is_step=True)

    assert FaultList(disks=(longest, step)).disk_rules() == {"n1": longest.rule}
