"""Nodes publish detailed events only while there is a subscriber."""

from typing import Any

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.monitoring.health.observations import UNHEARD_MS
from raftcache.node.live_events import STATUS_MS, LiveEvents, LiveTopic
from raftcache.node.scheduler import Task
from raftcache.status import Status
from tests.support.simulated_nodes import elected, fill, pause_disk, resume_disk


class Audience:
    """Watches all nodes of a simulated cluster while ``is_there``."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.is_there = True
        self.events: list[dict[str, Any]] = []
        for name in cluster.names:
            server = cluster.process(name).server
            topic = LiveTopic(
                lambda kind, fields, name=name: self.events.append(
                    {"kind": kind, "node": name, **fields}
                ),
                is_wanted=lambda: self.is_there,
                now_us=lambda server=server: server.now_ms * 1_000,
            )
            live = LiveEvents(server, topic, server.status, server.readiness)
            server.scheduler.actions[Task.LIVE_EVENTS] = live.on_tick
            server.scheduler.wake_at_tick(Task.LIVE_EVENTS)

    def of(self, kind: str) -> list[dict[str, Any]]:
        return [event for event in self.events if event["kind"] == kind]


def test_every_message_that_arrives_was_sent() -> None:
    cluster, leader, _ = elected()
    audience = Audience(cluster)
    cluster.run_ms(100)
    fill(cluster, leader, 5)
    cluster.kill(leader)
    cluster.elect()
    cluster.run_ms(500)

    batches = audience.of("messages")
    sent = [(one["node"], peer, *rest) for one in batches for _, peer, *rest in one["sent"]]
    received = [(peer, one["node"], *rest) for one in batches for _, peer, *rest in one["received"]]
    assert sum(one["skipped"] for one in batches) == 0
    assert {message[2] for message in received} >= {"AppendEntries", "RequestVote", "PreVote"}
    # The sample begins at another moment on each node: the first messages may lack their other end.
    # What the killed node sent since its last tick was not published.
    for message in received[20:]:
        assert message in sent or message[0] == leader


def test_the_state_shows_the_end_of_the_log_and_how_far_it_is_replicated() -> None:
    cluster, leader, others = elected()
    audience = Audience(cluster)
    fill(cluster, leader, 3)
    cluster.run_ms(1_500)

    state = [event for event in audience.of("state") if event["node"] == leader][-1]
    assert state["role"] == "leader"
    assert [index for index, _, _ in state["log"]][-1] == state["last_index"] == state["commit"]
    assert {kind for _, _, kind in state["log"]} >= {"noop", "commands"}
    noop = [(index, term) for index, term, kind in state["log"] if kind == "noop"][-1]
    assert state["term_starts"][-1] == noop
    assert state["match"] == dict.fromkeys(others, state["last_index"])
    assert {event["node"] for event in audience.of("status")} == set(cluster.names)


def test_the_state_has_the_election_timeout_that_is_in_force() -> None:
    cluster, leader, (stalled, candidate) = elected()
    audience = Audience(cluster)
    pause_disk(cluster, stalled)  # It grants pre-votes, but can't store a vote.
    cluster.kill(leader)
    cluster.run_ms(15_000)
    during = [event for event in audience.of("state") if event["node"] == candidate]
    resume_disk(cluster, stalled)
    cluster.run_ms(15_000)

    assert sorted({state["backoff"] for state in during}) == [1, 2, 4, 8, 16, 16.7]
    assert all(state["election_ms"] < state["election_timeout_ms"] for state in during)
    assert 2_500 <= during[-1]["election_timeout_ms"] <= 5_000
    assert audience.of("state")[-1]["backoff"] == 1
    assert audience.of("state")[-1]["election_timeout_ms"] <= 300


def test_a_leader_reports_at_once_that_it_hears_a_follower_again() -> None:
    """Otherwise, the next stop of a rolling restart would seem to leave it without a majority."""
    cluster, leader, (absent, _) = elected()
    audience = Audience(cluster)

    def contacts_ms() -> list[float]:
        statuses = [Status.of(one) for one in audience.of("status") if one["node"] == leader]
        return [peer.contact_ms for one in statuses for peer in one.peers if peer.id == absent]

    cluster.pause(absent)
    cluster.run_until(lambda: max(contacts_ms(), default=0) >= UNHEARD_MS)
    before = len(contacts_ms())
    cluster.resume(absent)
    cluster.run_ms(STATUS_MS // 2)

    assert [contact_ms < UNHEARD_MS for contact_ms in contacts_ms()[before:]] == [True]


def test_without_an_audience_nothing_is_sampled() -> None:
    cluster, leader, _ = elected()
    audience = Audience(cluster)
    cluster.run_ms(200)
    audience.is_there = False
    cluster.run_ms(50)
    audience.events.clear()

    fill(cluster, leader, 3)

    assert audience.events == []
    assert cluster.process(leader).server.outbox.sample is None
