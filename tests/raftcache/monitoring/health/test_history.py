"""The history has one line for each fault and each recovery."""

import pytest

from raftcache.monitoring.health.history import COLLECT_MS_MAX, SETTLE_MS, SILENCE_MS, History
from raftcache.monitoring.health.links import cuts_between

from .clusters import judged, names

SPLIT = cuts_between([["n1", "n2"], ["n3", "n4", "n5"]])
FOUR = {"voters": names(4)}
THREE = {"voters": names(3)}


def texts(*judgements, step_ms=SETTLE_MS):
    history, lines = History(), []
    for number, health in enumerate(judgements):
        lines += history.take(number * step_ms)
        history.add(number * step_ms, health)
    return [line.text for line in [*lines, *history.take(1e9)]]


def test_history_omits_faults_from_before_the_first_judgement():
    health = judged(5, "n3", SPLIT, n1="killed")

    assert texts(health, health) == []


@pytest.mark.parametrize(
    ("states", "lines"),
    [
        (["killed", "starting", "silent"], ["n2 was killed", "n2 runs again"]),
        (["silent", "stopped"], ["n2 was stopped", "n2 runs again"]),
        (["starting"], ["n2 has ended", "n2 runs again"]),
        (["paused", "silent"], ["n2 is paused", "n2 continues"]),
        (["paused", "down"], ["n2 is paused", "n2 was killed, or has crashed", "n2 runs again"]),
        (
            [{"alarms": ["slow_disk: 3 s"]}, {"alarms": ["slow_disk: 4 s"]}],
            ["n2 reports slow_disk: 3 s", "n2 no longer reports slow_disk"],
        ),
        (
            [{"alarms": ["over_quota: the cache is full"]}],
            ["n2 reports that the cache is full", "n2 no longer reports that the cache is full"],
        ),
    ],
)
@pytest.mark.parametrize("step_ms", [1, SETTLE_MS])
def test_a_fault_of_a_follower_and_its_end_are_one_line_each(states, lines, step_ms):
    judgements = [judged(3, n2=state) for state in [{}, *states, {}]]

    assert texts(*judgements, step_ms=step_ms) == lines


def test_only_a_silence_that_lasts_is_a_fault():
    judgements = [judged(3), *[judged(3, n2="unreachable")] * 2, judged(3)]

    assert texts(*judgements, step_ms=SILENCE_MS - 1) == []
    assert texts(*judgements, step_ms=SILENCE_MS) == ["n2 does not answer", "n2 answers again"]


def test_nodes_that_are_killed_together_share_a_line():
    judgements = [judged(11), judged(11, n10="killed"), judged(11, n10="killed", n2="killed")]

    assert texts(*judgements, step_ms=SETTLE_MS - 1) == ["n2 and n10 were killed"]


def test_a_partition_that_reaches_the_nodes_one_by_one_is_one_line():
    steps = [{pair for pair in SPLIT if set(pair) & set(names(count))} for count in range(6)]

    lines = texts(*[judged(5, "n3", cuts) for cuts in steps], step_ms=SETTLE_MS - 1)

    assert lines == ["n1 and n2 are cut off from n3, n4 and n5"]


@pytest.mark.parametrize(
    ("cuts", "line"),
    [
        (cuts_between([["n1", "n3"], ["n2"]]), "n2 is cut off from n1 and n3"),
        (cuts_between([["n1"], ["n2"], ["n3"]]), "the nodes are cut into 3 groups: n1; n2; n3"),
        ({("n2", "n3")}, "links are cut: n3 does not hear n2"),
    ],
)
def test_cuts_are_described_in_sentences(cuts, line):
    assert texts(judged(3), judged(3, "n1", cuts)) == [line]


def test_the_end_of_nodes_does_not_heal_their_links():
    judgements = [judged(5), judged(5, "n3", SPLIT), judged(5, "n3", SPLIT, n1="down", n4="down")]

    assert texts(*judgements, judged(5))[1:] == [
        "n1 and n4 were killed, or have crashed",
        "n1 and n4 run again",
        "all links are healed",
    ]


def test_a_disturbed_link_is_one_line_for_both_directions():
    def slow(peer):
        return {"faults": [{"peer": peer, "direction": "out", "delay_ms": 80}]}

    assert texts(judged(3), judged(3, n1=slow("n2"), n2=slow("n1"))) == ["n1 <-> n2: 80 ms late"]


def test_an_added_node_is_one_line_although_it_starts_and_catches_up():
    states = ["down", "starting", {"role": "joining"}, {"caught_up": False}]
    judgements = [judged(4, everyone=THREE, n4=state) for state in states]

    assert texts(judged(3), *judgements, judged(4)) == ["n4 is added"]


def test_a_removed_node_is_one_line_although_its_process_is_stopped():
    states = [FOUR, {"role": "removed", "alarms": ["removed: no member"]}, "stopped"]
    judgements = [judged(4, everyone=THREE, n4=state) for state in states]

    assert texts(judged(4), *judgements, judged(3)) == ["n4 is removed"]
    assert texts(judged(4), judged(3)) == ["n4 is removed"]


def test_changes_that_never_settle_are_listed_nevertheless():
    history = History()
    for number in range(COLLECT_MS_MAX // 100 + 2):
        history.add(100 * number, judged(3, n2="paused" if number % 2 else {}))

    assert history.take(COLLECT_MS_MAX + 99) == []
    assert history.take(COLLECT_MS_MAX + 100)[0].t_ms == 100


def test_a_node_runs_again_from_the_start_of_its_process():
    history = History()
    for at_ms, state in enumerate([{}, "killed", "starting", "starting", {}]):
        history.add(at_ms, judged(3, n2=state))

    assert [(line.t_ms, line.what) for line in history.take(1e9)] == [(1, "down"), (2, "started")]


@pytest.mark.parametrize(
    ("size", "line"),
    [
        (3, "healed: n1 <-> n3"),
        (5, "healed: n1 <-> n3, n1 <-> n4, n1 <-> n5"),
        (6, "healed: 4 links of n1"),
    ],
)
def test_only_the_links_that_are_healed_are_named(size, line):
    others = names(size)[2:]
    both, one = cuts_between([["n1"], ["n2"], others]), cuts_between([["n2"], ["n1", *others]])

    assert texts(judged(size, "n3", both), judged(size, "n3", one)) == [line]
