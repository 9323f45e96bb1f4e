"""When there can be no leader, and which commands change that."""

from itertools import permutations, product

import pytest

from tests.support.views import node, view_of

NAMES = ("n1", "n2", "n3")


def view(states, isolated=(), leader=None):
    """Return three nodes in these states, of which some are cut off from all others."""
    nodes = []
    for name, state in zip(NAMES, states, strict=True):
        rules = [
            {"peer": peer, "direction": "out", "drop": 1.0}
            for source, peer in permutations(NAMES, 2)
            if source == name and {name, peer} & set(isolated)
        ]
        role = "leader" if name == leader else "follower"
        status = {"faults": rules, "role": role, "term": 4} if state == "behind" else None
        pid = None if state in {"killed", "stopped", "crashed"} else 1
        nodes.append(node(name, state=state, status=status, pid=pid))
    return view_of(*nodes, leader=leader)


@pytest.mark.parametrize(
    ("states", "isolated", "reason", "commands"),
    [
        ("behind killed stopped", (), "1 of 3 nodes runs, and 2 must agree", "start n2,n3"),
        ("behind paused paused", (), "1 of 3 nodes runs, and 2 must agree", "resume n2,n3"),
        ("crashed killed paused", (), "0 of 3 nodes run, and 2 must agree", "start n1,n2"),
        ("behind behind behind", NAMES, "3 of 3 nodes run, but no 2 of them reach", "heal"),
        ("behind behind killed", ("n1",), "2 of 3 nodes run, but no 2 of them reach", "start n3"),
        ("behind paused paused", ("n1",), "1 of 3 nodes runs", "resume n2,n3"),
    ],
)
def test_the_remedy_is_a_command_that_suffices(states, isolated, reason, commands):
    missing = view(states.split(), isolated).obstacle()

    assert missing.reason.startswith(f"no majority: {reason}")
    assert missing.remedy == f"bin/cluster {commands}   restores the majority"


def test_the_remedy_restores_a_majority_in_every_state():
    undone = {"start": "killed", "resume": "paused", "heal": ""}
    for states in product(("behind", "killed", "paused"), repeat=3):
        for isolated in ((), ("n1",)):
            missing = view(states, isolated).obstacle()
            if missing is None:
                assert states.count("behind") >= 2
                continue
            verbs = [verb for verb, _ in missing.commands]
            after = ["behind" if state in map(undone.get, verbs) else state for state in states]
            known = isolated if "behind" in states and "heal" not in verbs else ()

            assert view(after, known).obstacle() is None, (states, isolated)


@pytest.mark.parametrize("state", ["starting", "silent"])
def test_a_node_that_may_still_answer_counts(state):
    assert view(["behind", state, "killed"]).obstacle() is None


def test_a_node_that_supervisord_starts_again_counts():
    crashed = node("n2", state="crashed", pid=None, supervisor="BACKOFF")

    assert view_of(node("n1"), crashed, node("n3", state="down")).obstacle() is None


def test_a_learner_does_not_count():
    nodes = node("n1"), node("n2", state="down"), node("n3", state="down"), node("n4", voter=False)

    assert "1 of 3 nodes runs" in view_of(*nodes).obstacle().reason


def test_nodes_of_other_hosts_may_run_although_they_do_not_answer():
    nodes = [node(name, state="unreachable", pid=None) for name in NAMES]

    assert view_of(*nodes, supervisor_running=None).obstacle() is None


def test_a_node_can_be_cut_off_from_the_leader():
    seen = view(["behind"] * 3, ["n1"], leader="n2")

    assert seen.obstacle(["n3"]) is None
    assert seen.obstacle(NAMES).reason.startswith("n1 is cut off from the leader n2")


def test_a_leader_that_is_cut_off_itself_is_about_to_be_replaced():
    assert view(["behind"] * 3, ["n1"], leader="n1").obstacle(NAMES) is None
