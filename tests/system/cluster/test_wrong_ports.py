"""A client that connects to the port of another protocol gets an error that explains this."""

import asyncio
import urllib.error
import urllib.request
from collections.abc import Iterator

import pytest
import redis

from orchestrator.admin.remote.discovery import reasons
from raftcache import AsyncClient, Client
from raftcache.client import RequestError
from raftcache.client.connections.shared import wrong_ports
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

YAML = "cluster: ports\nnodes: 1\nbase_port: auto\ngateway: {http: auto, redis: auto}\n"
EXPLANATIONS = {
    "http": "this is an HTTP port: use",
    "redis": "this is a Redis port: use",
    "peer": "this is a node's port for peers: use",
    "events": "this is a node's port for events: use",
}


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    shell = Shell(tmp_path_factory.mktemp("ports"), YAML)
    try:
        shell.document("up")
        plan = shell.document("up", "--dry-run")
        node = plan["nodes"][0]
        urls = {name: node[name] for name in ("client", "peer", "events")}
        urls |= {"http": plan["gateway"], "redis": plan["redis"]}
        yield {name: url.partition("://")[2] for name, url in urls.items()}
    finally:
        shell.end()


def write(endpoint: str) -> None:
    with Client(endpoint, timeout=0.5) as client:
        client.set("k", "v")


def write_with_asyncio(endpoint: str) -> None:
    async def main() -> None:
        async with AsyncClient(endpoint, timeout=0.5) as client:
            await client.set("k", "v")

    asyncio.run(main())


def test_the_port_for_events_is_identified_even_if_it_closes_before_its_greeting(ports) -> None:
    """Whether it greets first is a race, so many attempts are needed to meet both cases."""
    found = {wrong_ports.identify(f"tcp://{ports['events']}") for _ in range(50)}

    assert [EXPLANATIONS["events"] in str(each) for each in found] == [True]


@pytest.mark.parametrize("call", [write, write_with_asyncio])
@pytest.mark.parametrize("port", EXPLANATIONS)
def test_python_clients(ports, port, call) -> None:
    def is_explained() -> bool:
        with pytest.raises(RequestError) as caught:
            call(ports[port])
        return EXPLANATIONS[port] in str(caught.value)

    assert wait_until(is_explained)


@pytest.mark.parametrize("port", EXPLANATIONS)
def test_command_line(ports, port) -> None:
    assert wait_until(lambda: EXPLANATIONS[port] in reasons([f"tcp://{ports[port]}"], None)[0])


def test_a_client_uses_its_other_endpoints(ports) -> None:
    with Client([ports["peer"], ports["client"]], timeout=BOUND_S) as client:
        client.set("other", "v")
        assert client.get("other") == b"v"


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_client_at_the_http_port(ports, protocol) -> None:
    with (
        redis.Redis.from_url(f"redis://{ports['http']}", protocol=protocol) as client,
        pytest.raises(redis.ResponseError, match="this is the HTTP port"),
    ):
        client.get("k")


def test_http_client_at_the_redis_port(ports) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    with pytest.raises(urllib.error.HTTPError) as caught:
        opener.open(f"http://{ports['redis']}/", timeout=BOUND_S)

    with caught.value as response:
        assert b"This is the Redis port" in response.read()
