"""What commands report after a fault, and how long they wait for a new leader."""

import time
from contextlib import closing
from typing import Any

import pytest

from orchestrator.admin.links import LinkState
from orchestrator.admin.observe import failover, view
from orchestrator.admin.observe.failover import Failover, await_new_leader
from orchestrator.cli.commands import status
from orchestrator.cli.commands.process import who_leads
from orchestrator.cli.console import Console
from orchestrator.hosting import access
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.supervision.supervisor import Child
from raftcache.monitoring.health.links import cuts_between
from raftcache.monitoring.inspection.topics import Queues
from tests.support.views import THREE_READY, FixedStatuses, node, view_of

WON = {"term": 5, "reason": "election timeout", "votes": ["n2", "n3"], "won_ms": 1234.0}


def after_loss_of(
    *lost: str,
    answers: FixedStatuses,
    slowness: float = 1.0,
    wait: bool = True,
    links: LinkState | None = None,
) -> Failover:
    state = new_state(Spec(), 3, 7400)
    state.slowness = slowness
    with closing(answers):
        return await_new_leader(
            state,
            answers,
            before=THREE_READY,
            lost=list(lost),
            began_ms=1000.0,
            wait=wait,
            links=links,
        )


def test_failover_reports_the_new_leader_its_votes_and_the_elapsed_time() -> None:
    leads = {"node": "n2", "role": "leader", "term": 5, "election": WON}

    found = after_loss_of("n1", answers=FixedStatuses(leads))

    assert (found.leader, found.term, found.votes) == ("n2", 5, ["n2", "n3"])
    assert found.after_ms == 234.0
    assert found.changed


def test_leader_of_the_old_term_is_not_a_new_leader() -> None:
    leads = {"node": "n2", "role": "leader", "term": 4, "election": None}

    assert after_loss_of("n1", answers=FixedStatuses(leads), wait=False).leader is None


def test_wait_for_a_leader_scales_with_slow_elections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", lambda _seconds: now.__setitem__(0, now[0] + 1.0))

    usual, slow = FixedStatuses(), FixedStatuses()
    assert after_loss_of("n1", answers=usual).waited_seconds == failover.WAIT_SECONDS
    assert after_loss_of("n1", answers=slow, slowness=10).waited_seconds == 20.0
    assert (usual.asked, slow.asked) == (3, 21)

    elected = FixedStatuses({"node": "n2", "role": "leader", "term": 5, "election": WON})
    assert after_loss_of("n1", answers=elected, slowness=10).waited_seconds == 0.0


def test_no_wait_for_a_leader_after_follower_or_quorum_loss() -> None:
    follower, quorum = FixedStatuses(), FixedStatuses()

    kept = after_loss_of("n3", answers=follower)
    none = after_loss_of("n1", "n2", answers=quorum)

    assert (kept.leader, kept.changed, kept.has_quorum) == ("n1", False, True)
    assert (none.leader, none.has_quorum, none.waited_seconds) == (None, False, 0.0)
    assert (follower.asked, quorum.asked) == (0, 0)


def test_no_wait_for_a_leader_if_the_majority_is_partitioned() -> None:
    answers = FixedStatuses()
    apart = LinkState(cuts_between([["n1", "n2"], ["n3"]]))

    found = after_loss_of("n1", answers=answers, links=apart)

    assert (found.up, found.alive, found.has_quorum) == (1, 2, False)
    assert (found.waited_seconds, answers.asked) == (0.0, 0)
    console = Console("kill", as_json=False)
    assert who_leads(console, found, "start") == [
        "no quorum: writes will wait (2 of 3 nodes up, none reaches another, 2 must agree)",
        "  bin/cluster start   undoes it",
        "  bin/cluster heal   removes all faults of links",
    ]


def test_leader_in_a_minority_partition_is_not_reported_as_leader() -> None:
    leads = {"node": "n2", "role": "leader", "term": 5, "election": WON}
    five = view_of(*THREE_READY.nodes, node("n4"), node("n5"), quorum=3)
    state = new_state(Spec(), 5, 7400)
    apart = LinkState(cuts_between([["n1"], ["n2", "n3", "n4", "n5"]]))

    answers = FixedStatuses(leads)
    found = await_new_leader(
        state, answers, before=five, lost=["n5"], began_ms=1000.0, wait=True, links=apart
    )
    answers.close()

    assert (found.leader, found.up, found.alive) == ("n2", 3, 4)


@pytest.mark.parametrize(("voter", "health"), [(True, "ok"), (False, "no quorum")])
def test_a_leader_has_a_quorum_only_with_a_majority_of_voters(voter, health):
    """A leader reports that it leads until an election timeout has passed."""
    leader, silent = node("n1", role="leader", status={"ok": True}), node("n2", pid=None)
    seen = view_of(leader, silent, node("n3", status={"ok": True}, voter=voter))
    assert (seen.size, seen.answering, seen.health) == (2 + voter, 1 + voter, health)


def test_node_alarm_makes_health_degraded() -> None:
    reply = [{"alarms": []}, {"alarms": ["no_space: the disk is full"]}, {"alarms": []}]
    nodes = [node(f"n{number}", status=status) for number, status in enumerate(reply, 1)]

    full = view_of(*nodes)

    assert full.ready
    assert full.health == "degraded"
    assert full.alarms == [("n2", "no_space: the disk is full")]


def test_status_reports_a_removed_node_that_still_runs(capsys: pytest.CaptureFixture[str]) -> None:
    record = new_state(Spec(), 3, 7400).nodes[2]
    alarms = ["removed: n3#1 is no member any more"]
    reply = {"role": "removed", "term": 4, "alarms": alarms, "sizes": {"keys": 0}, "build": "1"}
    child = Child("n3", "RUNNING", 1, 0)

    seen = view._node_view(record, access._process_view(record, child, None), reply)

    assert (seen.state, seen.voter) == ("removed", False)
    whole = view_of(*THREE_READY.nodes[:2], seen)
    assert whole.size == 2
    console = Console("status", as_json=False)
    status._report(console, whole, whole.assess(), None, queues=Queues("n1", []), more=[])
    assert "bin/cluster remove n3\n" in capsys.readouterr().out


def test_leader_of_the_later_term_wins_over_a_stale_leader() -> None:
    old = {"node": "n2", "role": "leader", "term": 5, "election": WON}
    new = {"node": "n3", "role": "leader", "term": 6, "election": {**WON, "term": 6}}

    assert after_loss_of("n1", answers=FixedStatuses(old, new)).leader == "n3"
    assert after_loss_of("n1", answers=FixedStatuses(new, old)).leader == "n3"


def test_election_before_the_fault_gives_no_negative_failover_time() -> None:
    early = {"node": "n2", "role": "leader", "term": 5, "election": {**WON, "won_ms": 999.0}}

    found = after_loss_of("n1", answers=FixedStatuses(early))

    assert found.after_ms is not None
    assert found.after_ms >= 0


@pytest.mark.parametrize(
    ("wanted", "child", "status", "state"),
    [
        ("killed", Child("n1", "STOPPED", 0, 0), None, "killed"),
        ("stopped", Child("n1", "EXITED", 0, 0), None, "stopped"),
        ("up", Child("n1", "STOPPED", 0, 0), None, "down"),
        ("up", Child("n1", "EXITED", 0, 0), None, "down"),
        ("up", Child("n1", "EXITED", 0, 74), None, "crashed"),
        ("up", Child("n1", "BACKOFF", 0, 1), None, "crashed"),
        ("up", Child("n1", "STARTING", 5, 0), None, "starting"),
        ("up", Child("n1", "RUNNING", 5, 0), None, "silent"),
        (
            "killed",
            Child("n1", "RUNNING", 5, 0),
            {"caught_up": True, "leader": {"id": "n1"}},
            "ready",
        ),
        ("up", Child("n1", "RUNNING", 5, 0), {"caught_up": True, "leader": None}, "behind"),
        (
            "up",
            Child("n1", "RUNNING", 5, 0),
            {"caught_up": False, "leader": {"id": "n1"}},
            "behind",
        ),
    ],
)
def test_node_state_comes_from_observation_then_from_the_wanted_state(
    wanted: str, child: Child, status: dict[str, Any] | None, state: str
) -> None:
    record = new_state(Spec(), 3, 7400).nodes[0]
    record.wanted = wanted
    process = access._process_view(record, child, None)

    assert view._node_view(record, process, status).state == state
