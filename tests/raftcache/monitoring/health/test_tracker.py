"""The health tracker, with live and recorded events."""

import pytest

from raftcache.monitoring.health.tracker import SILENT_MS, HealthTracker, timeline

from .clusters import conditions, names


def event(t_ms, node, kind, **fields):
    return {"t_ms": t_ms, "node": node, "kind": kind, "term": 3, **fields}


def reports(t_ms, *nodes, pid=1):
    """Return the regular events of nodes that follow n1."""
    found = []
    for name in nodes or names(3):
        fields = {"role": "leader" if name == "n1" else "follower", "caught_up": True}
        found.append(event(t_ms, name, "state", **fields, leader="n1", voters=names(3)))
        found.append(event(t_ms, name, "status", **fields, pid=pid))
    return found


def members(t_ms, process="running", **others):
    nodes = [{"id": name, "process": others.get(name, process)} for name in names(3)]
    return {"t_ms": t_ms, "kind": "members", "nodes": nodes}


def fault(t_ms, action, node, kind="fault", number=1):
    fields = {"action": action, "targets": [node], "number": number}
    return {"t_ms": t_ms, "kind": kind, "fault": fields}


def derived(kind, *events, tracker=None):
    tracker = tracker or HealthTracker()
    return [one for event in events for one in tracker.add(event) if one["kind"] == kind]


def lane(node, *events):
    """Return the conditions of a node after the first reports, with their times."""
    found = []
    for at_ms, health in timeline([*reports(0), *events], names(3)):
        condition = health.node(node).condition
        if at_ms and condition != (found[-1][1] if found else "ready"):
            found.append((at_ms, condition))
    return found


def test_first_verdict_waits_until_all_nodes_report_or_time_out():
    heard = [members(0), *reports(10, "n1", "n2")]

    assert derived("health", *heard) == []
    assert [one["verdict"] for one in derived("health", *heard, *reports(20, "n3"))] == ["ok"]
    assert derived("health", members(0), members(2 * SILENT_MS))[0]["verdict"] == "unknown"


@pytest.mark.parametrize(("durability", "command"), [("os", "start n1,n2,n3"), ("memory", "up")])
def test_the_durability_is_remembered_when_all_nodes_have_ended(durability, command):
    heard = [{**report, "durability": durability} for report in reports(10)]

    found = derived("health", members(0), *heard, members(20, "ended"))

    assert found[-1]["next_command"] == f"bin/cluster {command}"


def test_a_change_has_the_time_of_its_cause_and_repeated_states_add_nothing():
    ended = event(250.5, "n1", "process", state="ended")
    events = [members(0), *reports(10), *reports(110), ended, *reports(900, "n2", "n3")]

    verdicts = [(one["t_ms"], one["verdict"]) for one in derived("health", *events)]

    assert verdicts == [(10, "ok"), (250.5, "no leader")]
    assert [(one["t_ms"], one["what"]) for one in derived("history", *events)] == [(250.5, "down")]


@pytest.mark.parametrize(("is_local", "state"), [(True, "silent"), (False, "unreachable")])
def test_a_node_that_publishes_nothing_is_unknown_until_it_does(is_local, state):
    late = SILENT_MS + 11
    events = [members(0, "unknown"), *reports(10), *reports(1_000, "n1", "n2")]
    events += [members(late, "unknown"), *reports(late + 1, "n3")]

    found = derived("health", *events, tracker=HealthTracker(is_local=is_local))

    assert [one["nodes"][2]["state"] for one in found] == ["ready", state, "ready"]


@pytest.mark.parametrize(("backoff", "state"), [(1, "ready"), (16, "silent")])
def test_only_a_configured_election_timeout_allows_a_longer_silence(backoff, state):
    heard = [{**one, "election_timeout_ms": 4_800, "backoff": backoff} for one in reports(10)]

    found = derived("health", members(0, "unknown"), *heard, members(SILENT_MS + 11, "unknown"))

    assert found[-1]["nodes"][2]["state"] == state


def test_a_process_that_runs_again_is_starting_until_it_reports():
    events = [members(0, n3="ended"), *reports(10, "n1", "n2"), members(20), *reports(30, "n3")]

    found = [one["nodes"][2]["condition"] for one in derived("health", *events)]

    assert found == ["down", "starting", "ready"]


def test_a_node_that_asks_to_join_is_known_by_its_reply():
    tracker = HealthTracker()
    derived("health", members(0), *reports(10, "n1", "n2"), tracker=tracker)

    tracker.on_reply("n3", {"role": "joining", "pid": 4, "leader": None}, 20)

    assert derived("health", members(30), tracker=tracker)[0]["nodes"][2]["label"] == "joining"


def test_a_restarted_node_runs_although_its_first_events_were_missed():
    events = [fault(10, "kill", "n2"), fault(20, "kill", "n2", "undone"), *reports(90, "n2", pid=2)]

    assert lane("n2", *events) == [(10, "down"), (20, "starting"), (90, "ready")]


def test_a_node_is_down_from_the_time_of_the_signal():
    undone = fault(50, "kill", "n2", "undone")
    undone["fault"]["at_ms"] = 30

    assert lane("n2", fault(10, "kill", "n2"), undone) == [(30, "down"), (50, "starting")]


def test_event_sent_just_before_a_pause_sets_the_state_after_it():
    events = [fault(10, "pause", "n2"), event(11, "n2", "leader_lost", leader="n1")]

    found = lane("n2", *events, fault(30, "pause", "n2", "undone"))

    assert found == [(10, "paused"), (30, "behind")]


def test_the_last_events_of_a_stopping_node_do_not_start_it_again():
    events = [fault(10, "restart", "n2"), event(11, "n2", "stopping"), *reports(12, "n2")]
    events += [*reports(80, "n2", pid=2), *reports(90, "n2", pid=2)]

    assert lane("n2", *events) == [(10, "down"), (80, "behind"), (90, "ready")]


def test_the_end_of_a_pause_does_not_start_a_node_that_was_killed_meanwhile():
    events = [fault(10, "pause", "n2"), fault(20, "kill", "n2", number=2)]

    found = lane("n2", *events, fault(30, "pause", "n2", "undone"))

    assert found == [(10, "paused"), (20, "down")]


def test_a_node_that_ceases_to_be_a_voter_is_removed_and_no_problem():
    change = event(10, "n1", "state", role="leader", leader="n1", voters=names(2))

    _, health = timeline([*reports(0), change, *reports(20, "n3")], names(3))[-1]

    assert (health.verdict, conditions(health)) == ("ok", ["ready", "ready", "removed"])


def test_a_recording_without_states_is_judged_by_roles_and_rules():
    deaf = [{"peer": peer, "direction": "in", "drop": 1.0} for peer in ("n2", "n3")]
    events = [
        event(1, "n1", "role", role="leader"),
        *(event(2, name, "leader", leader="n1") for name in ("n2", "n3")),
        event(3, "n1", "fault_set", rules=deaf),
        event(4, "n2", "role", role="leader", term=4),
    ]

    found = dict(timeline(events, names(3)))

    assert [found[at_ms].verdict for at_ms in (2, 3, 4)] == ["ok", "no leader", "degraded"]
    assert (found[4].node("n1").role, found[4].node("n1").condition) == ("leader", "cut off")
