"""The HTTP port of a node, in front of a node that a test scripts."""

import asyncio
import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from orchestrator.hosting.credentials import CredentialFolder
from raftcache.gateway.http.listener import ListenError
from raftcache.standalone.probe_routes import NodeStatus
from raftcache.standalone.probe_server import ProbeServer
from tests.support.fake_node import FakeNode, Fields
from tests.support.gateway import Answer, Wire

LEADER = {"id": "n2", "client": "tcp://127.0.0.1:7402"}
READY = {"role": "follower", "caught_up": True, "leader": LEADER}


@contextmanager
def probes(
    folder: Path, status: Fields | None = None, is_alive: Callable[[], bool] = lambda: True
) -> Iterator[tuple[ProbeServer, FakeNode]]:
    """Run the port of a node with this status. Without a status, the node does not answer."""
    endpoint = f"ipc://{folder}/admin"
    with FakeNode(lambda *_: status, endpoint) as node:
        server = ProbeServer("127.0.0.1:0", endpoint, is_alive)
        with closing(server):
            server.start()
            yield server, node


def ask(server: ProbeServer, path: str, method: str = "GET", **headers: str) -> Answer:
    with Wire(server.port) as wire:
        return wire.ask(method, path, **headers)


def test_a_node_is_alive_whatever_its_cluster_does(tmp_path: Path) -> None:
    with probes(tmp_path) as (server, node):
        assert (ask(server, "/livez").status, node.requests) == (200, [])


def test_a_node_whose_loop_hangs_is_not_alive(tmp_path: Path) -> None:
    with probes(tmp_path, READY, is_alive=lambda: False) as (server, _):
        answer = ask(server, "/livez")

    assert (answer.status, answer.error[0]) == (503, "the loop of the node makes no progress")


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({"role": "joining", "leader": None, "caught_up": False}, "has not joined"),
        ({"role": "removed"}, "was removed"),
        ({"leader": None}, "knows no leader"),
        ({"caught_up": False}, "has not caught up"),
        ({"joins": True}, "does not vote yet"),
    ],
)
def test_a_node_that_is_not_ready_says_why(
    tmp_path: Path, changed: dict[str, Any], reason: str
) -> None:
    with probes(tmp_path, READY | changed) as (server, _):
        answer = ask(server, "/readyz")

    assert answer.status == 503
    assert reason in answer.error[0]


def test_a_node_is_ready_when_it_has_caught_up_and_knows_a_leader(tmp_path: Path) -> None:
    with probes(tmp_path, READY) as (server, _):
        assert ask(server, "/readyz").status == 200


def test_the_key_of_a_client_on_this_host_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The admin socket is not encrypted."""
    CredentialFolder.create(tmp_path / "keys", ["n1"])
    monkeypatch.setenv("RAFTCACHE_KEY", str(tmp_path / "keys" / "client-admin.json"))

    with probes(tmp_path, READY) as (server, _):
        assert ask(server, "/readyz").status == 200


def test_a_silent_node_is_alive_and_not_ready(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("raftcache.standalone.probe_routes.ANSWER_SECONDS", 0.05)
    with probes(tmp_path) as (server, _):
        assert ask(server, "/livez").status == 200
        for path in ("/readyz", "/metrics"):
            answer = ask(server, path)
            assert (answer.status, answer.error[0]) == (503, "the node does not answer")


def test_the_metrics_are_those_of_this_node(tmp_path: Path) -> None:
    with probes(tmp_path, {**READY, "sizes": {"keys": 3}}) as (server, _):
        answer = ask(server, "/metrics")

    found = re.findall(r"^(raftcache_\w+)(\{.*\}) (\S+)$", answer.body.decode(), re.MULTILINE)
    assert ("raftcache_keys", '{node="n1"}', "3.0") in found
    assert {labels for _, labels, _ in found} == {'{node="n1"}'}


def test_other_paths_and_methods_are_refused(tmp_path: Path) -> None:
    with probes(tmp_path, READY) as (server, _):
        for path in ("/", "/api/v1/key/a", "/api/v1/events", "/api/v1/cluster"):
            assert ask(server, path).error[0].endswith("use /livez, /readyz or /metrics")
        assert ask(server, "/readyz", "POST").status == 405


def test_the_host_may_have_any_name(tmp_path: Path) -> None:
    with probes(tmp_path, READY) as (server, _):
        assert ask(server, "/readyz", Host="n1.example:7480").status == 200


def test_clients_that_never_read_do_not_block_others(tmp_path: Path) -> None:
    with probes(tmp_path, READY) as (server, _):
        silent = [Wire(server.port) for _ in range(20)]
        for wire in silent:
            wire.send(wire.head("GET", "/metrics"))

        assert ask(server, "/readyz").status == 200

        for wire in silent:
            assert wire.read().status == 200
            assert wire.is_closed()
            wire.__exit__(None, None, None)


def test_concurrent_probes_share_one_status_request(tmp_path: Path) -> None:
    async def read(endpoint: str) -> None:
        status = NodeStatus(endpoint)
        await asyncio.gather(*(status.read() for _ in range(100)))
        await status.close()

    endpoint = f"ipc://{tmp_path}/admin"
    with FakeNode(lambda *_: READY, endpoint) as node:
        asyncio.run(read(endpoint))
        assert len(node.requests) == 1


@pytest.mark.parametrize("address", ["7480", "host:", ":7480", "::1:80", "a:70000", "a:b", ""])
def test_an_address_needs_a_host_and_a_port(address: str) -> None:
    with pytest.raises(ListenError, match="write HOST:PORT"):
        ProbeServer(address, "ipc:///nowhere", lambda: True)


def test_a_port_in_use_is_refused(tmp_path: Path) -> None:
    with (
        probes(tmp_path, READY) as (server, _),
        pytest.raises(ListenError, match="in use"),
    ):
        ProbeServer(f"127.0.0.1:{server.port}", "ipc:///nowhere", lambda: True)


def test_a_name_that_no_host_can_have_is_refused() -> None:
    with pytest.raises(ListenError, match="is not a host name"):
        ProbeServer("n1..example:0", "ipc:///nowhere", lambda: True)


def test_probe_server_listens_on_ipv6(tmp_path: Path) -> None:
    server = ProbeServer("[::1]:0", f"ipc://{tmp_path}/admin", lambda: True)

    assert server.port
    server.close()
