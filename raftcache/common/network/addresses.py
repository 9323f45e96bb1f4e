"""Splits and joins ``host:port``, and derives the other ports of a node from that for clients."""

from typing import Final, NamedTuple

PEER_OFFSET: Final = 100
"""The port for other nodes, relative to that for clients."""
EVENTS_OFFSET: Final = 200
"""The port for subscribers of events."""


class Address(NamedTuple):
    """Where a process listens, or can be reached. An IPv6 host has no brackets."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return the address as users write it."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def client(self) -> str:
        """The ZeroMQ endpoint of a node for clients."""
        return f"tcp://{self}"

    @property
    def peer(self) -> str:
        """The endpoint for other nodes."""
        return f"tcp://{Address(self.host, self.port + PEER_OFFSET)}"

    @property
    def events(self) -> str:
        """The endpoint for subscribers of events."""
        return f"tcp://{Address(self.host, self.port + EVENTS_OFFSET)}"

    @property
    def is_wildcard(self) -> bool:
        """Whether the address stands for all addresses of a host."""
        return self.host in {"0.0.0.0", "::", "*"}  # noqa: S104 - to compare


def split_address(text: str, default_port: int = 0) -> Address:
    """Return the parts of ``HOST`` or ``HOST:PORT``, which may follow ``tcp://``.

    A port that is no number, such as ZeroMQ's ``*``, is 0. Nothing is refused, so check what users
    have typed. ``urlsplit`` does not fit: it changes the case of a host, drops a user or a path
    that was typed by mistake, and can't read an IPv6 address without brackets.
    """
    plain = text.removeprefix("tcp://")
    if ":" not in plain or plain.endswith("]"):
        return Address(plain.strip("[]"), default_port)
    host, _, port = plain.rpartition(":")
    return Address(host.strip("[]"), int(port) if port.isdecimal() else 0)
