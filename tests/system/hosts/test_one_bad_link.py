"""A link that loses all packets, or the large ones, does not stop those who can avoid it."""

import asyncio
from contextlib import suppress

import pytest

from raftcache.client import AsyncClient, RequestError
from raftcache.client.requests.routing import RoutedCall
from tests.support.waiting import wait_until

from .network import CUT, Link

pytestmark = pytest.mark.processes

CALM = ("--raft-heartbeat", "100ms", "--raft-election-timeout", "1s-2s")


@pytest.fixture
def leader(network):
    """The leader of three nodes, whose timeouts outlast a busy host."""
    for host in network.hosts[:3]:
        host.start(*CALM)
    return network.leader()


@pytest.fixture(params=["blocking", "asyncio"])
def read(request, network, leader):
    """A function that reads a key with one of the clients."""
    if request.param == "blocking":
        with network.client(timeout=60) as client:
            yield lambda: client.get("k")
        return
    with asyncio.Runner() as runner:
        client = AsyncClient([host.endpoint for host in network.hosts[:3]], timeout=60)
        yield lambda: runner.run(client.get("k"))
        runner.run(client.close())


def test_client_stays_with_a_follower_until_it_reaches_the_leader_again(
    network, leader, read, monkeypatch
):
    send_to, waits_ms, calls = RoutedCall.send_to, [], []

    def record(call, endpoint, now_ms):
        step = send_to(call, endpoint, now_ms)
        if endpoint == leader.endpoint:
            waits_ms.append(step.connect_by_ms - now_ms)
            calls.append(call)
        return step

    def tries_without_waiting():
        read()
        return waits_ms[-5:] == [0] * 5

    def has_returned():
        read()
        return calls[-1].answered_by == leader.endpoint

    read()
    read()
    monkeypatch.setattr(RoutedCall, "send_to", record)

    network.switch.set_link("observer", leader.name, CUT)
    wait_until(tries_without_waiting, "attempts that delay no call")

    network.switch.set_link("observer", leader.name, Link())
    wait_until(has_returned, "a reply of the leader")


def test_leader_that_loses_its_large_packets_is_replaced(network, leader):
    others = [host for host in network.hosts[:3] if host is not leader]
    with network.client() as client:
        client.set("k", "small")
        for other in others:
            network.link(leader, other, Link(frame_bytes_max=1_400))

        with suppress(RequestError):
            client.set("k", bytes(600_000), timeout=1)

        network.leader(others)
        client.set("k", bytes(600_000), timeout=60)
