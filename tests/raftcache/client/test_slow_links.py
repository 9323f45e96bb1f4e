"""No limit inside a client ends a call before its timeout.

The inner limits are shortened, so that a link with a short delay exceeds all of them.
"""

import socket
from contextlib import closing

import pytest

from raftcache.client import AsyncNearCache, Compacted, NearCache, Unreachable, watch
from raftcache.client.connections.asyncio import transport as async_transport
from raftcache.client.connections.blocking import transport, write_queue
from raftcache.client.connections.shared import session_manager
from raftcache.client.locks import lease_queue
from raftcache.client.near import background, reads
from raftcache.client.recipes import outages
from raftcache.client.requests import response_times
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.response_times import RoundTrip, RoutingLimits
from raftcache.client.requests.routing import Kind, NoAnswer, NotSent, RoutedCall, Routing
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, found, leader_at, refusal
from tests.support.node_scripts import always
from tests.support.slow_link import SlowLink
from tests.support.waiting import BOUND_S

DELAY_S = 0.06
"""A round trip takes longer than the client waits before it asks again."""
SHORT_MS = 10


@pytest.fixture(autouse=True)
def _short_limits(monkeypatch):
    for module, names in (
        (write_queue, ["SEND_MS"]),
        (session_manager, ["_CLOSE_MS", "_UNDO_MS"]),
        (watch, ["REPLY_MS", "ANNOUNCE_MS"]),
        (outages, ["ANSWER_MS"]),
        (lease_queue, ["_REPLY_S", "LAST_REPLY_S"]),
        (background, ["REQUEST_S"]),
        (reads, ["CATCH_UP_S"]),
    ):
        for name in names:
            monkeypatch.setattr(module, name, SHORT_MS if "_MS" in name else SHORT_MS / 1_000)
    monkeypatch.setattr(response_times, "ROUND_TRIPS", 500)  # also enough for a busy host
    monkeypatch.setattr("raftcache.client.locks.locks.LAST_REPLY_S", SHORT_MS / 1_000)
    monkeypatch.setattr("raftcache.client.async_watch.REPLY_MS", SHORT_MS)


@pytest.fixture
def link(node):
    with SlowLink(node.endpoint, DELAY_S) as made:
        node.endpoint = made.endpoint  # which it advertises
        yield made


@pytest.fixture
def client(kind, link):
    """Return a client that has not been in contact with the cluster."""
    with connected(kind, link, session_ttl=600) as made:
        yield made


@pytest.fixture(params=["from the start", "suddenly"])
def slowed_client(request, client, link):
    if request.param == "suddenly":
        link.delay_s = 0
        client.session()
        client._round_trip.last_ms = 0
        link.delay_s = DELAY_S
    return client


@pytest.mark.slow
def test_a_lock_can_be_tried_once(slowed_client, store):
    lock = slowed_client.recipe("Lock", "l")

    held = lock.acquire(0)

    assert lock.acquire(0) is None
    assert list(store.values) == [held.fence.key]


def test_a_watch_with_short_waits_gets_every_change_once(client, link, store):
    link.delay_s = 0
    with (changes := client.wrap(client.watch("k", from_rev=1))):
        link.delay_s = DELAY_S
        for value in (b"1", b"2"):
            store.set(b"k", value)
            assert client.until(lambda: changes.next(0)).value == value


def test_a_watch_with_short_waits_reports_lost_history(client, store):
    store.set(b"k", b"1")
    store.set(b"k", b"2")
    store.compact()
    changes = client.wrap(client.watch("k", from_rev=1))

    with pytest.raises(Compacted):
        client.until(lambda: changes.next(0))


def test_the_first_queued_write_succeeds(client, store):
    client.set("k", "v", wait=False)
    client.flush()

    assert (client.write_stats(), store.values) == ({"written": 1, "failed": 0}, {b"k": b"v"})


def test_the_first_queued_write_fails_with_its_probe_if_no_node_answers(kind, caplog):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        with connected(kind, endpoint, timeout=0.2) as client:
            client.set("k", "v", wait=False)
            client.flush(timeout=BOUND_S)

    assert "failed (1 so far): no node could be reached" in caplog.text


def test_a_session_counts_from_the_first_request_that_may_have_opened_it():
    """If the time to connect counted, its first renewal could come too late."""
    call = RoutedCall(Routing(["tcp://a:1"]), Kind.READ, deadline_ms=10_000)

    for at_ms, outcome in [(0, NotSent("no connection in time")), (1_000, NoAnswer())]:
        call.send_to("tcp://a:1", at_ms)
        call.settle(at_ms + 250, outcome, "tcp://a:1")
    call.send_to("tcp://a:1", 2_000)

    assert call.open_since_ms == 1_000


@pytest.mark.slow
def test_queued_writes_succeed_again_after_the_link_has_become_slow(client):
    client._round_trip.last_ms = 0

    def is_written():
        client.set("k", "v", wait=False)
        client.flush()
        return client.write_stats()["written"]

    client.until(is_written)


def test_closing_waits_for_the_end_of_the_session(client, store):
    client.set("k", "v", bind=True)

    client.close()

    assert (store.sessions, store.values) == ([], {})


@pytest.mark.slow
def test_a_near_cache_answers_from_memory_and_follows_changes(kind, client, store):
    make = NearCache if kind == "sync" else AsyncNearCache
    with closing(near := client.wrap(make(client.inner, "", max_age=600))):
        assert [near.get("k"), near.get("k"), near.stats().hits] == [None, None, 1]

        store.set(b"k", b"v")

        client.until(lambda: near.get("k") == b"v")


def test_cached_functions_notice_the_end_of_an_outage(client):
    outage = outages.outage_of(client.inner)

    outage.begin(BOUND_S)

    client.until(lambda: not outage.is_known)


def test_a_connection_with_a_late_reply_serves_the_next_call(client, link):
    client.get("k")
    client.inner._routing.response_times.options = RoutingLimits(
        silence_ms_min=60_000, silence_ms_max=60_000
    )
    client.inner._routing.options = RoutingLimits(connect_ms=60_000, silence_ms_max=60_000)
    before = link.connections

    client.get("k")

    assert link.connections == before


def test_many_silent_connections_do_not_displace_the_oldest(link, monkeypatch):
    monkeypatch.setattr(async_transport, "RETIRED_MAX", 1)
    with connected("async", link) as client:
        link.delay_s = 0
        client.ping()
        client.inner._routing.options = RoutingLimits(silence_ms_max=1, rest_ms=0)
        link.delay_s = DELAY_S

        assert client.get("k") is None


def test_a_late_cluster_id_is_accepted():
    reply = {"cluster_id": "ours", **found(b"v")}
    with FakeNode(always(reply)) as node, SlowLink(node.endpoint, DELAY_S) as link:
        routing = Routing([link.endpoint], RoutingLimits(silence_ms=SHORT_MS), cluster_id="ours")
        with closing(transport.BlockingTransport(routing, lambda: True)) as sender:
            call = RoutedCall(routing, Kind.READ, now_ms() + BOUND_S * 1_000)

            assert sender.send(call, "get", {"key": b"k"})["value"] == b"v"


def test_a_node_gets_more_time_after_it_has_needed_it(kind):
    def needs_five_seconds(_node, request):
        return found(b"v") if request["timeout_ms"] > 5_000 else refusal("timeout")

    with FakeNode(needs_five_seconds) as node, connected(kind, node) as client:
        assert client.get("k") == b"v"


def test_the_first_write_without_a_session_may_take_its_whole_timeout(kind, node, store):
    with connected(kind, node.endpoint, exactly_once=False) as client:
        reply = node._reply  # its reply to `ping` would name no leader
        node._reply = lambda to, request, fields: reply(
            to, request, fields | leader_at(node.endpoint)
        )
        client.set("k", "v")

    assert store.requests[-1]["timeout_ms"] > BOUND_S * 1_000 / 2


@pytest.mark.parametrize(
    ("last_ms", "timeout_ms", "limit_ms"),
    [(None, 5_000, 500), (1, 5_000, 1_000), (1_000, 5_000, 5_000), (1_000, 100, 500)],
)
def test_an_inner_limit_grows_with_the_round_trip_up_to_the_timeout(last_ms, timeout_ms, limit_ms):
    assert RoundTrip(timeout_ms, last_ms).extend(500) == limit_ms


def test_trying_a_lock_once_does_not_wait_for_nodes_that_are_down(kind, dead_endpoint):
    with connected(kind, dead_endpoint, timeout=100_000) as client, pytest.raises(Unreachable):
        client.recipe("Lock", "l").acquire(0)


@pytest.mark.slow
def test_a_handshake_may_take_seconds(link):
    link.delay_s = 0.6
    with connected("sync", link) as client:
        assert client.get("k") is None
