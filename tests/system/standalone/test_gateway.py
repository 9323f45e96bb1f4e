"""``raftcache gateway``: a gateway for nodes that no `up` has started."""

import asyncio
import json
import shutil
import socket
import subprocess
import sys
import time

import pytest

from orchestrator.errors import BadConfiguration, UsageError
from orchestrator.hosting.credentials.folder import CredentialFolder
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from raftcache.client import Unreachable
from raftcache.gateway.main import follow_members
from raftcache.gateway.settings import NodeAddress
from tests.support.certificates import make_certificate, trusting
from tests.support.gateway import Running, Wire
from tests.support.paths import ROOT
from tests.support.standalone_nodes import COMMAND
from tests.support.waiting import wait_until

NODES = {"endpoints": "n1.example,n2.example:7500"}
TLS = {"tls-certificate": "c.pem", "tls-key": "k.pem", "tokens": "tokens"}


def test_a_flag_precedes_its_variable_and_that_the_general_one():
    environment = {
        "RAFTCACHE_GATEWAY_LISTEN": "127.0.0.1:1",
        "RAFTCACHE_GATEWAY_ENDPOINTS": "n1.example",
        "RAFTCACHE_ENDPOINTS": "n9.example",
    }

    settings = read_gateway_settings({"listen": "127.0.0.1:2"}, environment)

    assert (settings.port, settings.seeds) == (2, ["tcp://n1.example:7400"])
    assert settings.node_routes.access == "off", "without tokens, nobody may change the cluster"


@pytest.mark.parametrize(
    ("given", "what"),
    [
        ({}, "--endpoints is missing"),
        (NODES | {"listen": "7480"}, "write HOST:PORT"),
        (
            NODES | {"listen": "192.0.2.1:7480"},
            "--tls-certificate, --tls-key, --tokens are missing: other hosts can reach 192.0.2.1",
        ),
        (NODES | TLS | {"tls-key": ""}, "--tls-key is missing: HTTPS needs it"),
        (NODES | TLS | {"names": "a:80"}, "'a:80' is no host name"),
        ({"endpoints": "n1:x"}, "is no address"),
    ],
)
def test_an_error_says_what_is_missing(given, what):
    with pytest.raises((BadConfiguration, UsageError)) as raised:
        read_gateway_settings(given, {})

    assert what in str(raised.value)


def test_a_misspelt_variable_is_refused():
    with pytest.raises(BadConfiguration, match="RAFTCACHE_GATEWAY_TOKEN: there is no such setting"):
        read_gateway_settings(NODES, {"RAFTCACHE_GATEWAY_TOKEN": "x"})


def test_the_log_says_once_why_no_node_answers(monkeypatch, caplog):
    caplog.set_level("INFO")
    monkeypatch.setattr("raftcache.gateway.main.CHECK_SECONDS", 0)
    refused = Unreachable("the node may require a credential")
    nodes = [NodeAddress("n1", "tcp://n1.example:7400")]
    answers = iter([refused, refused, nodes, refused, nodes, nodes])

    class Nodes:
        use_nodes = staticmethod(lambda _: None)

        async def members(self):
            answer = next(answers, None)
            if answer is None:
                raise asyncio.CancelledError
            if answer is refused:
                raise refused
            return answer

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(follow_members(Nodes()))

    assert caplog.messages == [
        *("the node may require a credential", "the nodes are now n1"),
        *("the node may require a credential", "a node answers again"),
    ]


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

    def nodes(self):
        return json.loads(self.ask("read", "GET", "/api/v1/cluster").body)


def first_events(client, count):
    """Return the kinds of events and the nodes that they are from, until those are so many."""
    kinds, nodes = set(), set()
    with Wire(client.port, client.context) as wire:
        token = f"Bearer {client.roles['read']}"
        wire.send(wire.head("GET", "/api/v1/events", Authorization=token))
        assert wire.read().status == 200
        for frame in wire.events():
            kinds |= {event["kind"] for event in frame.data}
            nodes |= {event["node"] for event in frame.data if "node" in event}
            if len(nodes) >= count and "status" in kinds:
                return kinds, nodes
    raise AssertionError(f"the stream has ended after {kinds} of {nodes}")


@pytest.mark.processes
def test_a_gateway_serves_nodes_with_keys_and_transfers_the_leadership(hosts, tmp_path):
    three = hosts.add(3)
    names = ["n1", "n2", "n3"]
    keys = tmp_path / "keys"
    CredentialFolder.create(keys, names)
    for name, host in zip(names, three, strict=True):
        join = hosts.addresses(three)
        host.start("--keys", str(keys), "--name", name, "--cluster", "far", "--join", join)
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
            assert first_events(client, 3)[1] == {*names}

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


@pytest.mark.processes
@pytest.mark.skipif(not has_time_namespaces(), reason="`unshare --time` needs root")
def test_events_of_hosts_with_other_clocks_are_shown_in_their_order(hosts, tmp_path, monkeypatch):
    three = hosts.add(3)
    for number, host in enumerate(three):
        command = [*CLOCK, str(100_000 * number), *COMMAND]
        monkeypatch.setattr("tests.support.standalone_nodes.COMMAND", command)
        host.start("--join", hosts.addresses(three), "--name", f"n{number + 1}")
    wait_until(lambda: any(host.status().get("role") == "leader" for host in three), "a leader")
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


@pytest.mark.processes
def test_a_gateway_without_processes_shows_a_killed_node_as_unknown(hosts):
    three = hosts.add(3)
    for number, host in enumerate(three, 1):
        host.start("--join", hosts.addresses(three), "--name", f"n{number}")
    wait_until(lambda: all(host.status().get("caught_up") for host in three), "all are members")
    settings = read_gateway_settings({"endpoints": three[0].address, "listen": "127.0.0.1:0"}, {})
    with Followed(settings) as gateway, gateway.connect() as wire:
        wire.send(wire.head("GET", "/api/v1/events"))
        assert wire.read().status == 200
        events = (event for frame in wire.events() for event in frame.data)
        judged = (event for event in events if event["kind"] == "health")

        def shows(*conditions):
            health = next(judged)
            found = tuple(node["condition"] for node in health["nodes"])
            assert "down" not in found
            return found == conditions and health

        assert wait_until(lambda: shows("ready", "ready", "ready"), "all")["verdict"] == "ok"
        three[2].kill()
        health = wait_until(lambda: shows("ready", "ready", "unknown"), "n3 is missed")

    assert (health["verdict"], health["nodes"][2]["state"]) == ("degraded", "unreachable")
    assert not health["may_fail"]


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
