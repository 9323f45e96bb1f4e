"""Addresses of standalone nodes: a host, and one port from which the others follow."""

import ipaddress
import re

from raftcache.common.network.addresses import EVENTS_OFFSET, PEER_OFFSET, Address, split_address

PORT = 7400
"""The default port for clients."""
PORT_MAX = 65_535 - EVENTS_OFFSET

_LABEL = r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_HOST = re.compile(rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*\.?")


def parse_address(text: str, default_port: int = PORT) -> Address:
    """Parse ``HOST`` or ``HOST:PORT``, where an IPv6 address is in brackets.

    Raises:
        ValueError: the message says what is allowed.
    """
    plain = text.strip().removeprefix("tcp://")
    if re.fullmatch(r"[0-9A-Fa-f.]*:[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*", plain):
        raise ValueError(f"'{text[:60]}': write an IPv6 address in brackets, as in [::1]:{PORT}")
    if plain.startswith(("http://", "https://", "redis://", "rediss://")):
        raise ValueError(
            f"'{text[:60]}' is the address of a gateway, not of a node; use a node's host and its "
            f"port for clients, as in n1:{PORT}"
        )
    if not re.fullmatch(r"(\[[0-9A-Fa-f:.]+\]|[^:\[\]]+)(:[0-9]{1,5})?", plain):
        raise ValueError(f"'{text[:60]}' is not an address; use a host and a port, as in n1:{PORT}")
    host, port = split_address(plain, default_port)
    if not 1 <= split_address(plain, PORT).port <= PORT_MAX:  # The default may be 0.
        raise ValueError(
            f"port {port} is not allowed; use 1 to {PORT_MAX}, because the node also uses the "
            f"ports {port + PEER_OFFSET} and {port + EVENTS_OFFSET}"
        )
    if host == "*" or is_ip_address(host):
        return Address(host, port)
    if re.fullmatch(r"[0-9.]+", host):
        raise ValueError(f"'{host[:60]}' is not an IP address")
    if _HOST.fullmatch(host) is None:
        raise ValueError(f"'{host[:60]}' is not a host name")
    return Address(host, port)


def parse_listen_address(text: str) -> Address:
    """Parse an address of this host.

    Raises:
        ValueError: the text is a name, or no address at all.
    """
    host, port = parse_address(text)
    if host == "localhost":
        return Address("127.0.0.1", port)
    if host != "*" and not is_ip_address(host):
        raise ValueError(
            f"'{host}' is a name; use an IP address of this host, or 0.0.0.0 for all of them"
        )
    return Address("0.0.0.0" if host == "*" else host, port)  # noqa: S104 - it was asked for


def is_ip_address(host: str) -> bool:
    """Return whether a host is an IP address, not a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def parse_endpoint(text: str) -> str:
    """Return the endpoint for clients of the node at ``HOST``, ``HOST:PORT`` or an endpoint.

    Raises:
        ValueError: this is no address at which a node can be reached.
    """
    address = parse_address(text)
    if address.is_wildcard:
        raise ValueError(f"'{text}' stands for all addresses of a host; name one of them")
    return address.client


def parse_endpoints(text: str) -> tuple[str, ...]:
    """Return the endpoints in a list that is separated by commas.

    Raises:
        ValueError: one of them is no address, or there is none.
    """
    parts = [part for part in text.split(",") if part.strip()]
    if not parts:
        raise ValueError("at least one address of a node is needed, such as n1.example")
    return tuple(dict.fromkeys(map(parse_endpoint, parts)))


def shown(endpoint: str) -> str:
    """Return an endpoint as users write it."""
    return endpoint.removeprefix("tcp://")
