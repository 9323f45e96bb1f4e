"""Host names are looked up outside ZeroMQ, so that a name delays only its own connection."""

import os
import socket
from contextlib import closing, suppress
from threading import Event

import msgspec
import pytest
import zmq

from orchestrator.admin.observe.probe import Prober
from raftcache.client import Client, Unreachable
from raftcache.client.connections.shared import connector
from raftcache.client.connections.shared.event_subscription import EventSubscription
from raftcache.common.network import address_family
from tests.raftcache.client.forking import in_child
from tests.support.clients import connected
from tests.support.fake_node import FakeNode, found, leader_at
from tests.support.node_scripts import always, ends_with
from tests.support.waiting import wait_until


class Names:
    """Takes the place of the system's lookup. The name ``slow.invalid`` waits for ``answers``."""

    def __init__(self):
        self.addresses = {"node.invalid": ["127.0.0.1"], "slow.invalid": ["127.0.0.1"]}
        self.answers = Event()

    def getaddrinfo(self, host, port, **_):
        if host == "slow.invalid":
            self.answers.wait()
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [
            (socket.AF_INET6 if ":" in one else socket.AF_INET, 1, 6, "", (one, port))
            for one in self.addresses[host]
        ]


@pytest.fixture(autouse=True)
def names(monkeypatch):
    made = Names()
    monkeypatch.setattr(socket, "getaddrinfo", made.getaddrinfo)
    monkeypatch.setattr(connector, "_resolver", connector._SharedResolver())
    monkeypatch.setattr(address_family, "REFRESH_SECONDS", 0.05)
    yield made
    made.answers.set()


@pytest.fixture
def node():
    with FakeNode(always(found(b"v") | leader_at(None))) as made:
        yield made


def named(endpoint, host="node.invalid"):
    return f"tcp://{host}:{endpoint.rpartition(':')[2]}"


@pytest.mark.parametrize(
    ("addresses", "chosen"), [(["::1"], "[::1]"), (["::1", "127.0.0.1"], "127.0.0.1")]
)
def test_ipv6_is_used_only_for_a_name_without_an_ipv4_address(names, addresses, chosen):
    names.addresses["node.invalid"] = addresses
    resolver = address_family.Resolver()

    address = wait_until(lambda: resolver.resolve("tcp://node.invalid:1"), "an address")

    assert address == f"tcp://{chosen}:1"
    assert address_family.needs_ipv6(address) == (chosen == "[::1]")


def test_a_node_is_reached_by_its_name(kind, node):
    with connected(kind, node) as client:
        assert client.status(named(node.endpoint), timeout=60)["value"] == b"v"


def test_a_leader_whose_name_is_not_resolved_fails_no_call(kind):
    reply = found(b"v") | leader_at("tcp://slow.invalid:1")
    with FakeNode(always(reply)) as follower, connected(kind, follower, timeout=60) as client:
        assert [client.get("k") for _ in range(3)] == [b"v"] * 3


@pytest.mark.parametrize(
    ("host", "reason"), [("other.invalid", r"not found\)"), ("slow.invalid", "not found in time")]
)
def test_a_name_without_an_address_is_reported_and_looked_up_again(kind, node, names, host, reason):
    endpoint = named(node.endpoint, host)
    with connected(kind, node) as client:
        message = f"{endpoint}: the host name was {reason}"
        ends_with(Unreachable, lambda s: client.status(endpoint, timeout=s), match=message)

        names.addresses[host] = ["127.0.0.1"]
        names.answers.set()
        assert client.status(endpoint, timeout=60)


def test_a_client_follows_a_host_to_its_new_address(kind, node, names):
    names.addresses["node.invalid"] = ["127.0.0.2"]
    with connected(kind, node) as client:
        with pytest.raises(Unreachable):
            client.status(named(node.endpoint), timeout=0.1)

        names.addresses["node.invalid"] = ["127.0.0.1"]
        assert client.status(named(node.endpoint), timeout=60)


def test_the_last_address_is_used_while_the_name_server_does_not_answer(node, names):
    endpoint = named(node.endpoint, "slow.invalid")
    names.answers.set()
    wait_until(lambda: connector._resolver.resolve(endpoint), "an address")
    names.answers.clear()
    wait_until(
        lambda: connector._resolver.resolve(endpoint) and connector._resolver.is_pending(endpoint),
        "a lookup",
    )

    with Client(endpoint, timeout=60) as client:
        assert client.get("k") == b"v"


def test_a_child_does_not_wait_for_a_lookup_of_its_parent(node, names):
    with Client(named(node.endpoint, "slow.invalid")) as client:
        with suppress(Unreachable):
            client.get("k", timeout=0.05)

        def work():
            names.answers = Event()
            names.answers.set()
            assert client.get("k", timeout=30) == b"v"

        in_child(os.fork, work)


def test_commands_reach_a_node_that_has_moved_while_another_name_is_slow(node, names):
    names.addresses["node.invalid"] = ["127.0.0.2"]
    endpoints = {"n1": named(node.endpoint), "n2": "tcp://slow.invalid:1"}
    with closing(Prober(endpoints)) as prober:
        assert not prober.statuses(endpoints, 0.1)

        names.addresses["node.invalid"] = ["127.0.0.1"]
        assert list(wait_until(lambda: prober.statuses(endpoints, 0.2), "a status")) == ["n1"]


@pytest.mark.slow
def test_events_come_from_a_node_that_has_moved_while_another_name_is_slow(names):
    names.addresses["node.invalid"] = ["127.0.0.2"]
    with (
        zmq.Context() as context,
        context.socket(zmq.PUB) as publisher,
        closing(EventSubscription([b"raft"])) as subscription,
    ):
        publisher.bind("tcp://127.0.0.1:*")
        endpoints = ["tcp://slow.invalid:1", named(publisher.last_endpoint.decode())]

        def receive():
            subscription.connect(endpoints)
            publisher.send_multipart([b"raft", msgspec.msgpack.encode({"kind": "vote"})])
            return subscription.wait(20) and list(subscription.receive(1))

        wait_until(lambda: receive() or subscription._subscribers[1].connector.address, "a lookup")
        names.addresses["node.invalid"] = ["127.0.0.1"]
        assert wait_until(receive, "an event") == [{"kind": "vote"}]
