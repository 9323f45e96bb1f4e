"""Listeners are told when a watch reaches no node. The watch continues."""

import pytest

from raftcache.client import State
from raftcache.client.recipes import AsyncLock, Lock
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.listeners import Notifications, WatchOutage
from raftcache.client.requests.routing import Routing
from raftcache.client.requests.sessions import Session, SessionListener
from tests.support.clients import connected
from tests.support.fake_node import leader_at, refusal
from tests.support.memory_node import MemoryNode

CONNECTED, SUSPENDED, LOST = State


class FailingNode(MemoryNode):
    """A node that gives the reply ``failure`` while ``is_down``."""

    def __init__(self, failure):
        self.failure = failure
        self.is_down = False
        super().__init__()

    def _serve(self, request):
        return self.failure if self.is_down else super()._serve(request)


def poll_until(client, watch, condition):
    def poll():
        assert client.run(watch.next(0.05)) is None
        return condition()

    client.until(poll)


@pytest.mark.parametrize("failure", [None, refusal("no_leader") | leader_at(None)])
def test_a_watch_without_a_node_is_reported_and_continues(kind, failure):
    seen = []
    with (
        FailingNode(failure) as node,
        connected(kind, node, timeout=0.2, exactly_once=False) as client,
    ):
        client.add_listener(seen.append)
        watch = client.watch("k", from_rev=client.set("k", "v", timeout=60))
        node.is_down = True
        poll_until(client, watch, lambda: seen)

        node.is_down = False
        assert client.run(watch.next(60)).value == b"v"
        client.until(lambda: len(seen) > 1)
        assert seen == [SUSPENDED, CONNECTED]


@pytest.mark.slow
def test_an_outage_puts_no_lock_at_risk_and_ends_with_any_answer(kind):
    seen, risks = [], []
    with FailingNode(None) as node, connected(kind, node, timeout=60, session_ttl=600) as client:
        client.add_listener(seen.append)
        lock = (Lock if kind == "sync" else AsyncLock)(client.inner, "l", on_risk=risks.append)
        held = client.run(lock.acquire())
        client.until(lambda: seen)
        client.inner._routing.nodes.watch_outage.timeout_ms = 100
        watch = client.watch("k", from_rev=1)
        node.is_down = True
        poll_until(client, watch, lambda: len(seen) > 1)
        watch.close()

        node.is_down = False
        client.get("k")
        client.until(lambda: len(seen) > 2)
        assert seen == [CONNECTED, SUSPENDED, CONNECTED]
        assert not held.at_risk
        assert not risks


def test_an_outage_begins_after_more_than_the_timeout():
    changes, routing = [], Routing(["tcp://a"])
    outage = routing.nodes.watch_outage = WatchOutage(
        5_000, lambda: changes.append(outage.is_active)
    )

    for failed_ms in (1_000, 6_000):
        routing.on_watch_failure(failed_ms)
    assert not changes
    routing.on_watch_failure(6_001)
    assert changes == [True]
    routing.on_watch_failure(60_000)
    routing.on_answer()
    routing.on_answer()
    assert changes == [True, False]


def test_listeners_receive_no_state_twice_and_those_of_locks_miss_none():
    general, of_lock, outage = [], [], WatchOutage()
    notifications = Notifications([general.append, SessionListener(of_lock.append)], outage)
    session = Session(1, 3_000_000, now_ms())

    def change(*, has_outage, age_ms):
        outage.is_active, session.renewed_ms = has_outage, now_ms() - age_ms
        for listener, state in notifications.due(session):
            listener(state)

    change(has_outage=False, age_ms=0)
    change(has_outage=True, age_ms=0)
    change(has_outage=True, age_ms=2_000_000)
    change(has_outage=False, age_ms=2_000_000)
    assert general == of_lock == [CONNECTED, SUSPENDED]
    change(has_outage=True, age_ms=3_000_000)
    assert general[2:] == of_lock[2:] == [LOST]
    change(has_outage=False, age_ms=3_000_000)
    assert (general[3:], of_lock[3:]) == ([CONNECTED], [])
