"""What standalone nodes and gateways derive from their settings, and the limits of addresses."""

from itertools import combinations
from pathlib import Path

import pytest

from orchestrator.admin.addresses import parse_address, parse_listen_address
from orchestrator.errors import BadConfiguration
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from orchestrator.hosting.standalone.launch import node_settings
from orchestrator.hosting.standalone.options import read_options

PROTECTION = {"tls-certificate": "c.pem", "tls-key": "k.pem", "tokens": "tokens"}


def node(**given):
    return node_settings(read_options({"data": "d", **given}, {}, None))["node"]


def gateway(given):
    return read_gateway_settings({"endpoints": "n1.example", **given}, {})


def test_a_node_binds_its_listen_address_and_announces_its_advertised_one():
    found = node(listen="[::]:7000", advertise="n1.example:8000", keys="k")

    assert found["bind"] == {"client": "tcp://[::]:7000", "peer": "tcp://[::]:7100"}
    assert found["events_endpoint"] == "tcp://[::]:7200"
    assert found["client_endpoint"] == "tcp://n1.example:8000"
    assert [found["peer_endpoint"]] == found["discovery"]["peers"] == ["tcp://n1.example:8100"]
    assert found["keys"] == str(Path.cwd() / "k"), "the node changes its working directory"
    assert Path(found["directory"]).parent == Path.cwd() / "d"


@pytest.mark.parametrize(("given", "expected"), [(None, 3), ("1", 1), ("3", 3), ("4", None)])
def test_a_node_expects_one_node_per_address_and_never_more(given, expected):
    if expected is None:
        with pytest.raises(BadConfiguration, match="needs the addresses of 4 nodes"):
            node(join="a,b,c", expect=given)
    else:
        assert node(join="a,b,c", expect=given)["discovery"]["expect"] == expected


@pytest.mark.parametrize(
    ("advertise", "name"),
    [
        ("n1.example:7000", "n1"),
        (f"{'a' * 33}.example", "a" * 32),
        ("10.0.0.1:7000", "10-0-0-1-7000"),
        ("[::1]", "1-7400"),
    ],
)
def test_the_default_name_of_a_node_comes_from_its_address(advertise, name):
    assert node(advertise=advertise)["node_id"] == name


@pytest.mark.parametrize("listen", ["*", "0.0.0.0", "[::]"])  # noqa: S104 - only parsed
def test_a_wildcard_address_is_never_advertised(listen):
    with pytest.raises(BadConfiguration, match="--advertise is missing"):
        node(listen=listen)


def test_a_port_must_leave_room_for_the_other_ports_of_a_node():
    assert parse_address("a:1").port == 1
    assert parse_address("a:65335").events == "tcp://a:65535"
    with pytest.raises(ValueError, match="port 65336 is not allowed"):
        parse_address("a:65336")


def test_localhost_listens_on_loopback_only():
    assert parse_listen_address("localhost:7000") == ("127.0.0.1", 7000)


@pytest.mark.parametrize("listen", ["127.0.0.1:7480", "192.0.2.1:7480", "[::]:7480"])
@pytest.mark.parametrize(
    "flags", [one for count in range(4) for one in combinations(PROTECTION, count)], ids=str
)
def test_a_gateway_needs_tls_and_tokens_unless_it_serves_http_on_loopback(listen, flags):
    given = {"listen": listen} | {flag: PROTECTION[flag] for flag in flags}

    if len(flags) == 3 or (listen.startswith("127.") and set(flags) <= {"tokens"}):
        settings = gateway(given)
        assert (settings.tls is not None, settings.tokens_file) == (
            len(flags) == 3,
            given.get("tokens", ""),
        )
        assert settings.node_routes.access == ("token" if flags else "off")
    else:
        with pytest.raises(BadConfiguration, match="missing"):
            gateway(given)


def test_the_commands_of_a_gateway_use_its_credential():
    settings = gateway({"key": "client.json"})

    assert settings.key == str(Path.cwd() / "client.json")
    assert settings.node_routes.command[-4:] == [
        "--endpoints",
        "tcp://n1.example:7400",
        "--key",
        settings.key,
    ]
