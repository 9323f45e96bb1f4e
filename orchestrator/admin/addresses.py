"""Addresses of standalone nodes: a host, and one port from which the others follow."""

import ipaddress
import re
from typing import NamedTuple

PORT = 7400
"""The default port for clients."""
PEER_OFFSET = 100
"""The port for other nodes, relative to that for clients."""
EVENTS_OFFSET = 200
"""The port for subscribers of events."""
PORT_MAX = 65_535 - EVENTS_OFFSET

_LABEL = r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_HOST = re.compile(rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*\.?")


class Address(NamedTuple):
    """Where a node listens, or can be reached."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return the address as users write it."""
        return f"{self._bracketed}:{self.port}"

    @property
    def client(self) -> str:
        """The ZeroMQ endpoint for clients."""
        return f"tcp://{self}"

    @property
    def peer(self) -> str:
        """The endpoint for other nodes."""
        return f"tcp://{self._bracketed}:{self.port + PEER_OFFSET}"

    @property
    def events(self) -> str:
        """The endpoint for subscribers of events."""
        return f"tcp://{self._bracketed}:{self.port + EVENTS_OFFSET}"

    @property
    def is_wildcard(self) -> bool:
        """Whether the address stands for all addresses of a host."""
        return self.host in {"0.0.0.0", "::", "*"}  # noqa: S104 - to compare

    @property
    def _bracketed(self) -> str:
        return f"[{self.host}]" if ":" in self.host else self.host


def parse_address(text: str, default_port: int = PORT) -> Address:
    """Parse ``HOST`` or ``HOST:PORT``, where an IPv6 address is in brackets.

    Raises:
        ValueError: the message says what is allowed.
    """
    plain = text.strip().removeprefix("tcp://")
    match = re.fullmatch(r"(\[[0-9A-Fa-f:.]+\]|[^:\[\]]+)(?::([0-9]{1,5}))?", plain)
    if match is None and re.fullmatch(r"[0-9A-Fa-f.]*:[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*", plain):
        raise ValueError(f"'{text[:60]}': write an IPv6 address in brackets, as in [::1]:{PORT}")
    if plain.startswith(("http://", "https://", "redis://", "rediss://")):
        raise ValueError(
            f"'{text[:60]}' is the address of a gateway, not of a node; use a node's host and its "
            f"port for clients, as in n1:{PORT}"
        )
    if match is None:
        raise ValueError(f"'{text[:60]}' is not an address; use a host and a port, as in n1:{PORT}")
    host, port = match[1].strip("[]"), int(match[2] or default_port)
    if match[2] and not 1 <= port <= PORT_MAX:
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
