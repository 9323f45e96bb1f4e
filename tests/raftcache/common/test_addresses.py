"""How addresses are split, and which of them the commands, the client and a listener accept."""

import pytest

from orchestrator.admin.addresses import parse_address
from raftcache.client.requests.specs import parse_endpoints
from raftcache.common.network.addresses import Address, split_address
from raftcache.gateway.http.listener import ListenError, parse_listener
from raftcache.protocol.join import is_endpoint

DEFAULT = 7


@pytest.mark.parametrize("scheme", ["", "tcp://"])
@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:7400", "127.0.0.1", 7400),
        ("N1.Example:7400", "N1.Example", 7400),
        ("*:7400", "*", 7400),
        ("127.0.0.1:*", "127.0.0.1", 0),
        ("[::1]:7400", "::1", 7400),
        ("::1:7400", "::1", 7400),
        ("[fe80::1%Eth0]:7400", "fe80::1%Eth0", 7400),
        ("n1", "n1", DEFAULT),
        ("[::1]", "::1", DEFAULT),
        ("", "", DEFAULT),
        ("n1:", "n1", 0),
        ("n1:0", "n1", 0),
        ("n1:65536", "n1", 65_536),
        ("n1:-1", "n1", 0),
        ("me@n1:7400", "me@n1", 7400),
        ("n1:7400/path", "n1", 0),
    ],
)
def test_an_address_is_split(scheme: str, text: str, host: str, port: int) -> None:
    assert split_address(scheme + text, DEFAULT) == (host, port)


@pytest.mark.parametrize("host", ["n1", "[::1]"])
def test_the_endpoints_of_a_node_follow_from_its_address(host: str) -> None:
    address = split_address(f"{host}:7400")

    assert str(address) == f"{host}:7400"
    assert (address.client, address.peer, address.events) == tuple(
        f"tcp://{host}:{port}" for port in (7400, 7500, 7600)
    )


def joining_node(text: str) -> Address:
    if not is_endpoint(f"tcp://{text}"):
        raise ValueError(text)
    return split_address(text)


READERS = {
    "command": parse_address,
    "client": parse_endpoints,
    "listener": parse_listener,
    "peer": joining_node,
}


@pytest.mark.parametrize(
    ("text", "readers"),
    [
        ("n1:1", "command client listener peer"),
        ("[::1]:7400", "command client listener peer"),
        ("n1:65335", "command client listener peer"),
        ("n1:65336", "client listener peer"),
        ("n1:65535", "client listener peer"),
        ("n1:65536", ""),
        ("n1:0", "listener"),
        ("n1", "command"),
        ("[::1]", "command"),
        ("[fe80::1%eth0]:7400", "client listener"),
        ("tcp://n1:7400", "command client"),
        ("::1:7400", ""),
        (":7400", ""),
        ("n1:", ""),
        ("n1:*", ""),
        ("n1:7400/path", ""),
        ("me:secret@n1:7400", ""),
    ],
)
def test_who_accepts_an_address(text: str, readers: str) -> None:
    for name, read in READERS.items():
        if name in readers.split():
            read(text)
        else:
            with pytest.raises((ValueError, ListenError)):
                read(text)
