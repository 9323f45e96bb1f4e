"""Host names are looked up outside the I/O thread, and again when a host has moved."""

import socket
from threading import Event

import pytest
import zmq

from raftcache.transport.peer_connection import Resolver
from raftcache.transport.peer_sockets import PeerSockets
from tests.support.waiting import wait_until


class NameServer:
    """Takes the place of the system's lookup."""

    def __init__(self):
        self.addresses = {}
        self.answers = Event()
        self.answers.set()

    def getaddrinfo(self, host, port, **_):
        self.answers.wait(60)
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        family = socket.AF_INET6 if ":" in self.addresses[host] else socket.AF_INET
        return [(family, socket.SOCK_STREAM, 6, "", (self.addresses[host], port))]


@pytest.fixture
def names(monkeypatch):
    server = NameServer()
    monkeypatch.setattr("socket.getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr("raftcache.common.network.address_family.REFRESH_SECONDS", 0.0)
    yield server
    server.answers.set()


@pytest.mark.parametrize("endpoint", ["tcp://127.0.0.1:7500", "tcp://[::1]:7500", "ipc://x"])
def test_addresses_need_no_lookup(names, endpoint):
    assert Resolver().resolve(endpoint) == endpoint


def test_unresponsive_name_server_does_not_block_callers(names):
    names.answers.clear()
    names.addresses["n1.example"] = "127.0.0.1"
    resolver = Resolver()

    assert resolver.resolve("tcp://n1.example:7500") is None

    names.answers.set()
    found = wait_until(lambda: resolver.resolve("tcp://n1.example:7500"), "an address")
    assert found == "tcp://127.0.0.1:7500"


def test_the_last_address_is_kept_while_the_name_is_unknown(names):
    names.addresses["n1.example"] = "::1"
    resolver = Resolver()
    wait_until(lambda: resolver.resolve("tcp://n1.example:7500"), "an address")

    del names.addresses["n1.example"]

    for _ in range(3):
        assert resolver.resolve("tcp://n1.example:7500") == "tcp://[::1]:7500"


def test_the_log_names_an_unknown_host_once(names, caplog):
    resolver = Resolver()
    for _ in range(3):
        assert resolver.resolve("tcp://n1.exmaple:7500") is None
        wait_until(lambda: not resolver._pending, "the lookup has ended")

    # Lookups of earlier tests may still end.
    messages = [record.getMessage() for record in caplog.records]
    assert [message for message in messages if "n1.exmaple" in message] == [
        "the host name n1.exmaple can't be looked up: Name or service not known"
    ]


def test_a_name_that_no_host_can_have_is_logged(caplog):
    """Python refuses to look it up."""
    resolver = Resolver()

    assert resolver.resolve("tcp://n1..example:7500") is None

    wait_until(lambda: not resolver._pending, "the lookup has ended")
    assert "the host name n1..example can't be looked up" in caplog.text


def test_a_peer_is_found_again_at_another_address(names):
    context = zmq.Context()
    first, second = context.socket(zmq.ROUTER), context.socket(zmq.ROUTER)
    port = first.bind_to_random_port("tcp://127.0.0.11")
    second.bind(f"tcp://127.0.0.12:{port}")
    names.addresses["n1.example"] = "127.0.0.11"
    sockets = PeerSockets(context, "tcp://127.0.0.13:*", frame_bytes_max=1_000, connections_max=10)
    sockets.follow({"n1": f"tcp://n1.example:{port}"})

    def reaches(router):
        sockets.replace_dead(0)
        sockets.send("n1", b"hello")
        return router.poll(10)

    wait_until(lambda: reaches(first), "the first address is used")

    names.addresses["n1.example"] = "127.0.0.12"
    first.close(0)

    wait_until(lambda: reaches(second), "the second address is used")
    sockets.close()
    context.destroy(0)
