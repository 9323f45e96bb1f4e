"""Connections to a host whose cable is disconnected end, on both sides and on every socket."""

import socket
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
import zmq

from orchestrator.admin.observe.probe import Prober
from raftcache.client import RequestError
from raftcache.client.connections.shared.event_subscription import EventSubscription
from raftcache.common.formats.key_files import read_client_keys
from raftcache.common.system import tcp_keepalive
from raftcache.gateway import app
from raftcache.gateway.http.listener import listen
from raftcache.transport.client_socket import ClientSocket
from tests.support.redis_gateway import RedisGateway, single_node
from tests.support.waiting import wait_until

from . import busy_clients, short_silence

pytestmark = pytest.mark.processes

ESTABLISHED = "01"
WINDOW_PROBE_TIMER = "04"
OBSERVER = "10.77.0.5"
PORTS = {"clients": 7400, "peers": 7500, "events": 7600}


def established(table, other):
    """Return the rows of the established connections with the address ``other``."""
    wanted = f"{int.from_bytes(socket.inet_aton(other), sys.byteorder):08X}"
    rows = [line.split() for line in table.splitlines()[1:]]
    return [row for row in rows if row[3] == ESTABLISHED and row[2][:-5].endswith(wanted)]


def connections(table, other):
    """Return the ports of nodes in the established connections with the address ``other``."""
    ports = {int(end[-4:], 16) for row in established(table, other) for end in row[1:3]}
    return {name for name, port in PORTS.items() if port in ports}


def table_of(host=None):
    """Return the kernel's table of TCP connections; by default on the host of the test."""
    inside = () if host is None else ("ip", "netns", "exec", host.namespace)
    command = [*inside, "cat", "/proc/self/net/tcp", "/proc/self/net/tcp6"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def test_idle_and_full_connections_to_a_lost_host_end_on_both_sides(network, monkeypatch):
    monkeypatch.setattr(tcp_keepalive, "SILENCE_SECONDS", short_silence.SECONDS)
    for host in network.hosts[:3]:
        host.start(module=short_silence.__name__)
    leader = network.leader()
    lost = next(host for host in network.hosts[:3] if host is not leader)
    keys = read_client_keys(network.client_key)
    with (
        network.client([lost], timeout=60) as idle,
        network.client([lost], timeout=60) as writer,
        closing(Prober({lost.name: lost.endpoint}, keys)) as prober,
        closing(EventSubscription([b"raft"], str(network.client_key))) as subscription,
    ):
        idle.ping(lost.endpoint)
        writer.set("k", "v")
        assert prober.statuses([lost.name], 60)
        subscription.connect([f"tcp://{lost.address}:{PORTS['events']}"])
        wait_until(lambda: subscription.is_connected, "a subscription")
        assert connections(table_of(lost), OBSERVER) == {"clients", "events"}
        assert connections(table_of(lost), leader.address) == {"peers"}

        network.unplug(lost)
        for _ in range(3):
            with suppress(RequestError):
                writer.set("k", bytes(1_000_000), timeout=1)

        def remaining():
            return [
                connections(table_of(lost), OBSERVER),
                connections(table_of(), lost.address),
                connections(table_of(lost), leader.address),
                connections(table_of(leader), lost.address),
            ]

        wait_until(lambda: not any(remaining()), "the end of all connections", pause_s=0.5)


def test_connections_with_a_full_window_end_when_their_host_is_lost(network, tmp_path, monkeypatch):
    monkeypatch.setattr(tcp_keepalive, "SILENCE_SECONDS", 1)
    monkeypatch.setattr(app, "listen", lambda _, port: listen("0.0.0.0", port))  # noqa: S104
    host, large = network.hosts[0], bytes(500_000)
    monkeypatch.delenv("RAFTCACHE_KEY")
    # Otherwise a new kernel would end these connections too, only later. The setting belongs to
    # the network namespace of this test.
    Path("/proc/sys/net/ipv4/tcp_retries2").write_text("200")
    with ExitStack() as stack:
        endpoints = stack.enter_context(single_node(tmp_path))
        # The clients have no token, and another host's connections belong to no local user.
        gateway = stack.enter_context(RedisGateway(endpoints, users=("all",)))
        wire = stack.enter_context(gateway.wire())
        context = stack.enter_context(zmq.Context())
        native = ClientSocket(context, "tcp://*:7400", frame_bytes_max=100, connections_max=1)
        stack.callback(native.close)
        assert native.router.getsockopt(zmq.TCP_MAXRT) == 0
        wire.ask("RPUSH", "jobs", large)
        gateway.ask("PUT", "/api/v1/key/large", large)
        ports = map(str, (gateway.redis_port, gateway.port, 7400))
        host.process = host.run(sys.executable, busy_clients.__file__, OBSERVER, *ports)
        [[client, _]] = wait_until(lambda: native.receive(1))
        for _ in range(8):
            native.send([client], large)

        def timers():
            native.connections.update()
            native.connections.close_lost()
            return [row[5][:2] for row in established(table_of(), host.address)]

        wait_until(lambda: timers() == [WINDOW_PROBE_TIMER] * 3, "full windows", pause_s=0.1)
        network.unplug(host)

        wait_until(lambda: not timers() and not native.connections.count, "their end", pause_s=0.2)
        wait_until(lambda: wire.ask("LLEN", "jobs") == b":1\r\n", "the job is requeued")
