"""The flags and variables of ``raftcache gateway``."""

import pytest

from orchestrator.errors import BadConfiguration, UsageError
from orchestrator.hosting.standalone.gateway import read_gateway_settings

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
        (NODES | TLS | {"names": "a:80"}, "'a:80' is not a host name"),
        (NODES | {"redis": "192.0.2.1:7479"}, "other hosts can reach 192.0.2.1"),
        (NODES | {"redis-advertise": "a.example:7479"}, "--redis is missing"),
        (NODES | {"limits-value": "0"}, "--limits-value: "),
        ({"endpoints": "n1:x"}, "is not an address"),
    ],
)
def test_an_error_says_what_is_missing(given, what):
    with pytest.raises((BadConfiguration, UsageError)) as caught:
        read_gateway_settings(given, {})

    assert what in str(caught.value)


def test_a_misspelt_variable_is_refused():
    with pytest.raises(BadConfiguration, match="RAFTCACHE_GATEWAY_TOKEN: there is no such setting"):
        read_gateway_settings(NODES, {"RAFTCACHE_GATEWAY_TOKEN": "x"})
