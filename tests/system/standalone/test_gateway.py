"""``raftcache gateway``: a gateway for nodes that no `up` has started."""

import asyncio
import json
import shutil
import socket
import subprocess
import sys
import time

import pytest

from orchestrator.hosting.credentials import CredentialFolder
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from raftcache.gateway.main import follow_members
from tests.support.certificates import make_certificate, trusting
from tests.support.gateway import Running, Wire
from tests.support.paths import ROOT
from tests.support.standalone_nodes import COMMAND
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


class Client:
    """Requests over TLS with a token of each role."""

    def __init__(self, port, context, tokens):
        self.port, self.context = port, context
        self.roles = dict(line.split() for line in tokens.read_text().splitlines())

    def ask(self, role, method, path, body=None):
        with Wire(self.port, self.context) as wire:
            return wire.ask(method, path, body, Authorization=f"Bearer {self.roles[role]}")

    def change(self, method, path, body=None):
        """Change the cluster, again if an election was under way."""
        wait_until(lambda: self.ask("admin", method, path, body).status == 200, f"{method} {path}")

    def events(self, wire):
        token = f"Bearer {self.roles['read']}"
        wire.send(wire.head("GET", "/api/v1/events", Authorization=token))
        assert wire.read().status == 200
        return (event for frame in wire.events() for event in frame.data)

    def nodes(self):
        return json.loads(self.ask("read", "GET", "/api/v1/cluster").body)


def check_that_a_killed_node_is_unknown(client, host):
    """The gateway can't see the processes, so it can't tell that the node is down."""
    with Wire(client.port, client.context) as wire:
        judged = (event for event in client.events(wire) if event["kind"] == "health")

        def shows(*conditions):
            health = next(judged)
            found = {node["id"]: node["condition"] for node in health["nodes"]}
            assert "down" not in found.values()
            return found == dict(zip(("n1", "n2", "n3"), conditions, strict=True)) and health

        wait_until(lambda: (shows("ready", "ready", "ready") or {}).get("may_fail"), "all vote")
        host.kill()
        health = wait_until(lambda: shows("ready", "ready", "unknown"), "n3 is missed")

    [killed] = [node for node in health["nodes"] if node["id"] == "n3"]
    assert (health["verdict"], killed["state"]) == ("degraded", "unreachable")
    assert not health["may_fail"]


def wait_for_events(client, names):
    """Read the stream until it has had a status, and an event of each node."""
    missing = {"status", *names}
    with Wire(client.port, client.context) as wire:
        events = client.events(wire)
        while missing:
            event = next(events)
            missing -= {event["kind"], event.get("node")}


def test_a_gateway_serves_nodes_with_keys_and_transfers_the_leadership(hosts, tmp_path):
    names = ["n1", "n2", "n3"]
    keys = tmp_path / "keys"
    CredentialFolder.create(keys, names)
    three = hosts.cluster(3, "--cluster", "far", keys=keys)
    certificate = make_certificate(tmp_path, "gateway.example")
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    tokens = tmp_path / "tokens"
    command = [
        *(sys.executable, "-m", "orchestrator.cli", "gateway", "--listen", f"127.0.0.1:{port}"),
        *("--endpoints", three[0].address, "--key", str(keys / "client-admin.json")),
        *("--tls-certificate", certificate.certificate, "--tls-key", certificate.key),
        *("--tokens", str(tokens)),
    ]
    with subprocess.Popen(command, cwd=ROOT) as process:
        try:
            wait_until(tokens.exists, "the tokens are created")
            client = Client(port, trusting(certificate), tokens)

            def ready():
                try:
                    return client.ask("read", "GET", "/readyz").status == 200
                except OSError:
                    return False

            wait_until(ready, "the gateway and the cluster are ready")
            wait_until(lambda: len(client.nodes()["nodes"]) == 3, "all members are found")
            assert client.nodes()["cluster"] == "far"
            assert client.ask("write", "PUT", "/api/v1/key/a", b"v").status == 201
            assert client.ask("read", "GET", "/api/v1/key/a").body == b"v"
            wait_for_events(client, names)
            check_that_a_killed_node_is_unknown(client, three[2])
            three[2].start(*three[2].arguments)
            hosts.wait_ready(three)

            offered = json.loads(client.ask("admin", "GET", "/api/v1/command").body)["commands"]
            assert offered == ["transfer", "remove"]
            wait_until(lambda: client.nodes()["leader"], "the leader is known")
            target = next(name for name in names if name != client.nodes()["leader"])
            body = json.dumps({"nodes": [target]}).encode()
            client.change("POST", "/api/v1/command/transfer", body)
            wait_until(lambda: client.nodes()["leader"] == target, f"{target} leads")

            client.change("DELETE", f"/api/v1/node/{names[0]}")
            wait_until(lambda: len(client.nodes()["nodes"]) == 2, "the gateway forgets the node")
            body = f'{{"node_id": "n1", "addr": "{three[0].address}"}}'.encode()
            client.change("POST", "/api/v1/node", body)
            wait_until(lambda: len(client.nodes()["nodes"]) == 3, "it is a member again")
        finally:
            process.terminate()
            assert process.wait(60) == 0


CLOCK = ["unshare", "--time", "--fork", "--kill-child", "--monotonic"]
"""Starts a program whose monotonic clock is ahead by the following seconds."""


def has_time_namespaces():
    probe = [*CLOCK, "1", "true"]
    return (
        shutil.which("unshare") is not None
        and subprocess.run(probe, check=False, capture_output=True).returncode == 0
    )


@pytest.mark.skipif(
    not has_time_namespaces(), reason="needs root, and needs a kernel with time namespaces"
)
def test_events_of_hosts_with_other_clocks_are_shown_in_their_order(hosts, tmp_path, monkeypatch):
    three = hosts.add(3)
    for number, host in enumerate(three):
        command = [*CLOCK, str(100_000 * number), *COMMAND]
        monkeypatch.setattr("tests.support.standalone_nodes.COMMAND", command)
        host.start("--join", hosts.addresses(three), "--name", f"n{number + 1}")
    hosts.wait_ready(three)
    settings = read_gateway_settings({"endpoints": three[0].address, "listen": "127.0.0.1:0"}, {})
    with Followed(settings) as gateway, gateway.connect() as wire:
        wire.send(wire.head("GET", "/api/v1/events"))
        assert wire.read().status == 200
        frames = (frame.data for frame in wire.events())
        seen = []
        while len({event["node"] for event in seen if event["kind"] == "state"}) < 3:
            seen += next(frames)
        leader = next(host for host in three if host.status().get("role") == "leader")
        leader.kill()
        while not any(event["kind"] == "role" and event["role"] == "leader" for event in seen):
            seen += next(frames)
        for _ in range(10):
            seen += next(frames)

    now_ms = time.monotonic() * 1_000
    assert all(now_ms - 60_000 < event["t_ms"] < now_ms for event in seen)
    check_votes(seen)
    check_messages(seen)


def check_votes(events):
    """Check that the votes for the last leader come after their request, and it after them."""
    elected = [event for event in events if event["kind"] == "role" and event["role"] == "leader"]
    kinds = [
        (event["kind"], event.get("stage") or event.get("role"), event.get("pre_vote"))
        for event in events
        if event.get("candidate_term", event.get("term")) == elected[-1]["term"]
    ]
    requested = kinds.index(("election_started", "request_vote", None))
    voted = kinds.index(("vote_granted", None, False))
    assert requested < voted < kinds.index(("role", "leader", None))


def check_messages(events):
    """Check that each vote and each request for one is received after it was sent."""
    sent, count = {}, 0
    batches = [event for event in events if event["kind"] == "messages"]
    for batch in batches:
        for at, peer, kind, *details in batch["sent"]:
            sent.setdefault((batch["node"], peer, kind, *details), at)
    for batch in batches:
        for at, peer, kind, *details in batch["received"]:
            if "Vote" in kind:
                assert sent.get((peer, batch["node"], kind, *details), 0) <= at
                count += 1
    assert count > 0


class Followed(Running):
    """A gateway with these settings in a thread, which follows the members of the cluster."""

    def __init__(self, settings):
        super().__init__([])
        self._settings = settings

    async def _run(self):
        following = asyncio.create_task(self._follow())
        await super()._run()
        following.cancel()

    async def _follow(self):
        await asyncio.to_thread(self._started.wait)
        await follow_members(self._gateway)
