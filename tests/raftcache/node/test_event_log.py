"""What a node writes to its log."""

import logging

import pytest

from raftcache.node.monitoring.events import REPEAT_MS, EventBridge
from raftcache.raft.types import Role, TraceEvent


@pytest.fixture
def lines(caplog):
    caplog.set_level(logging.INFO, "raftcache.node")
    return lambda: [record.getMessage() for record in caplog.records]


def _election(term=3):
    fields = {"stage": "pre_vote", "reason": "timeout: no leader known"}
    return TraceEvent("campaigned", "n1#1", term, Role.PRE_CANDIDATE, 8, 3, 8, fields)


def test_elections_without_a_quorum_do_not_fill_the_log(lines):
    published = []
    events = EventBridge(lambda kind, _: published.append(kind))
    for now_ms in range(0, 2 * REPEAT_MS, 200):
        events.on_tick(now_ms, 3, 0)
        events.on_trace(_election())
    assert len(lines()) == 2
    assert len(published) == 2 * REPEAT_MS // 200, "subscribers still receive each of them"


def test_repeated_transition_is_logged_again_after_a_new_term_or_leader(lines):
    events = EventBridge(lambda *_: None)
    events.on_trace(_election())
    events.on_trace(_election(term=4))
    assert len(lines()) == 2
    events.on_leader(4, "n2#1")
    events.on_trace(_election(term=4))
    assert len(lines()) == 3


def test_events_are_readable(lines):
    events = EventBridge(lambda *_: None)
    events.publish("ready", 1)
    events.publish("joining", 0, reason="waiting for an answer from n2.example:7500")
    events.publish("member_change", 1, index=4, voters=["n1#1", "n2#1"], learners=[])
    assert lines() == [
        "ready",
        "joining: waiting for an answer from n2.example:7500",
        "member_change index=4 voters=n1#1,n2#1 learners=",
    ]
