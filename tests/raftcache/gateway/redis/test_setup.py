"""The setting `gateway.redis`, the flags of `raftcache gateway`, `up`, and the fixture."""

import json
import re
import resource
import socket

import pytest

from orchestrator.cli import main
from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from orchestrator.hosting.supervision.gateway import set_addresses
from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.gateway.file_limit import within_file_limit
from raftcache.gateway.settings import Address
from tests.support.redis_gateway import Wire

pytest_plugins = ["orchestrator.testing"]


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("gateway: {http: auto}", ""),
        ("gateway: {redis: auto}", "127.0.0.1:9079"),
        ("host: 127.0.0.2\ngateway: {redis: auto}", "127.0.0.2:9079"),
        ("gateway: {redis: 'localhost:6379'}", "127.0.0.1:6379"),
        ("gateway: {redis: '0.0.0.0:6379', tls: {certificate: a, key: b}}", "0.0.0.0:6379"),
        ("base_port: auto\ngateway: {redis: 'localhost:6379'}", "127.0.0.1:9079"),
        (example(), "127.0.0.1:9079"),
    ],
    ids=range(7),
)
def test_the_setting_gives_the_address(text, address):
    spec = parse_spec(text.encode()).spec
    state = new_state(spec, 1, 9000)

    set_addresses(state, spec)

    assert state.redis == address


@pytest.mark.parametrize(
    ("section", "problem"),
    [
        ("redis: 6379", "is not an address and port; use 127.0.0.1:7479 or auto"),
        ("redis: '0.0.0.0:6379'", "is not a loopback address, so it needs `gateway.tls`"),
        ("redis: 'localhost:7501'", "7501 is among the ports of the nodes; 7479 is not"),
        ("redis: auto, http: 'localhost:7479'", "7479 is also the port of gateway.http"),
    ],
)
def test_an_address_that_cannot_work_is_refused(section, problem):
    with pytest.raises(BadConfiguration, match=f"gateway.redis: .*{re.escape(problem)}"):
        parse_spec(f"gateway: {{{section}}}".encode())


def test_the_flags_are_also_variables():
    environment = {"RAFTCACHE_GATEWAY_REDIS_ADVERTISE": "cache.example:1"}
    settings = read_gateway_settings({"endpoints": "n1", "redis": "[::1]:6379"}, environment)
    assert settings.redis == Address("::1", 6379)
    assert settings.redis_advertised == Address("cache.example", 1)
    assert read_gateway_settings({"endpoints": "n1"}, {}).redis is None


@pytest.mark.parametrize(
    ("flags", "problem"),
    [
        ({"redis": "6379"}, "write HOST:PORT"),
        ({"redis": "192.0.2.1:6379"}, "--tls-certificate, --tls-key, --tokens are missing"),
        ({"redis-advertise": "cache.example:6379"}, "--redis is missing"),
        ({"limits-value": "large"}, "--limits-value: "),
        ({"limits-clients": "0"}, "--limits-clients: "),
        ({"unconfirmed-pops": "yes"}, "--unconfirmed-pops: "),
        ({"large-transactions": "yes"}, "--large-transactions: "),
    ],
)
def test_flags_that_cannot_work_are_refused(flags, problem):
    with pytest.raises(BadConfiguration, match=problem):
        read_gateway_settings({"endpoints": "n1", **flags}, {})


@pytest.mark.parametrize(
    ("hard", "admitted", "soft"),
    [(resource.RLIM_INFINITY, 10_000, 12_300), (12_300, 10_000, 12_300), (4_096, 1_898, 4_096)],
)
def test_connections_follow_the_limit_of_clients_while_there_are_enough_files(
    monkeypatch, caplog, hard, admitted, soft
):
    limits = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1_024, hard))
    monkeypatch.setattr(resource, "setrlimit", lambda _, pair: limits.append(pair))
    settings = read_gateway_settings({"endpoints": "n1", "redis": "[::1]:6379"}, {})

    assert within_file_limit(settings).connections == admitted
    assert limits == [(soft, hard)]
    assert ("needs `ulimit -Hn 12300`" in caplog.text) == (admitted < 10_000)


@pytest.mark.processes
def test_up_follows_the_setting_of_a_running_cluster(capsys):
    with TemporaryCluster(1, signals=False) as site:
        file = site.folder / "cluster.yaml"
        text = file.read_text()

        def run(section, *words, code=0):
            file.write_text(f"{text}gateway: {{{section}}}\n")
            assert main(["--file", str(file), *words]) == code
            printed = capsys.readouterr()
            return printed.out if "--json" in words else "".join(printed)

        site.up()
        port = site.cluster.state.base_port + 79
        with socket.create_server(("127.0.0.1", port)):
            assert f"port {port} (gateway, Redis) is in use" in run("redis: auto", "up", code=78)
        printed = run("redis: auto", "up")
        assert f"redis   redis-cli -p {port} " in printed
        assert "http://" not in printed
        assert f"Redis at redis://127.0.0.1:{port}" in run("redis: auto", "status")
        site.cluster.paths.cluster_json.unlink()
        assert (site.cluster.state.redis, site.cluster.state.gateway) == (f"127.0.0.1:{port}", "")
        document = json.loads(run("redis: auto, http: auto", "up", "--json"))
        assert document["redis"] == f"redis://127.0.0.1:{port}"
        with Wire(port) as wire:
            assert wire.ask("PING") == b"+PONG\r\n"
            assert "redis-cli" not in run("http: auto", "up")
            assert wire.is_closed()


@pytest.mark.processes
@pytest.mark.raft_cluster(nodes=1, fresh=True)
def test_the_fixture_gives_a_url_for_its_keys(raft_cluster):
    url = raft_cluster.redis_url
    with Wire(int(url.removeprefix("redis://127.0.0.1:"))) as wire:
        raft_cluster.client(timeout=60).set("redis/0/a", "1")
        assert raft_cluster.redis_url == url
        assert wire.ask("GET", "a") == b"$1\r\n1\r\n"
