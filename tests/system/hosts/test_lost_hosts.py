"""Connections to a host whose cable is disconnected end, on both sides and on every socket."""

import socket
import subprocess
import sys
from contextlib import closing, suppress

import pytest

from orchestrator.admin.observe.probe import Prober
from raftcache.client import RequestError
from raftcache.client.connections.shared.event_subscription import EventSubscription
from raftcache.common.key_files import read_client_keys
from raftcache.common.lost_hosts import limit_silence
from tests.support.waiting import wait_until

from . import short_silence

pytestmark = pytest.mark.processes

ESTABLISHED = "01"
PORTS = {"clients": 7400, "peers": 7500, "events": 7600}


def connections(table, other):
    """Return the ports of nodes in the established connections with the address ``other``."""
    wanted = f"{int.from_bytes(socket.inet_aton(other), sys.byteorder):08X}"
    rows = [line.split()[1:4] for line in table.splitlines()[1:]]
    ports = {
        int(end[-4:], 16)
        for local, remote, state in rows
        if state == ESTABLISHED and remote[:-5].endswith(wanted)
        for end in (local, remote)
    }
    return {name for name, port in PORTS.items() if port in ports}


def table_of(host=None):
    """Return the kernel's table of TCP connections; by default on the host of the test."""
    inside = () if host is None else ("ip", "netns", "exec", host.namespace)
    command = [*inside, "cat", "/proc/self/net/tcp", "/proc/self/net/tcp6"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def test_idle_and_full_connections_to_a_lost_host_end_on_both_sides(network, monkeypatch):
    monkeypatch.setattr(limit_silence, "__defaults__", (short_silence.SECONDS,))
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
        observer = "10.77.0.5"
        assert connections(table_of(lost), observer) == {"clients", "events"}
        assert connections(table_of(lost), leader.address) == {"peers"}

        network.unplug(lost)
        for _ in range(3):
            with suppress(RequestError):
                writer.set("k", bytes(1_000_000), timeout=1)

        def remaining():
            return [
                connections(table_of(lost), observer),
                connections(table_of(), lost.address),
                connections(table_of(lost), leader.address),
                connections(table_of(leader), lost.address),
            ]

        wait_until(lambda: not any(remaining()), "the end of all connections", pause_s=0.5)
