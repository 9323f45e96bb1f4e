"""Finds out whether an endpoint at which the handshake fails is an HTTP port."""

from contextlib import suppress
from functools import partial
from typing import Final

from ...requests.clock import now_ms
from ...requests.specs import CLIENT_PORT_ADVICE
from .threads import original, start

_VALID_MS: Final = 10_000
"""For how long an endpoint is not asked again, and its answer counts."""
_ANSWER_S: Final = 2.0

_asked_ms: Final[dict[str, float]] = {}
_found_ms: Final[dict[str, float]] = {}


def examine(address: str) -> None:
    """Send an HTTP request to a resolved endpoint in another thread, unless that was just done."""
    if address.startswith("tcp://") and not _is_recent(_asked_ms, address):
        _asked_ms[address] = now_ms()
        start(partial(_ask, address), "raftcache-http-check", once=True)


def explanation(address: str | None) -> str | None:
    """Return what to tell the user if the endpoint has answered as an HTTP server."""
    if address is None or not _is_recent(_found_ms, address):
        return None
    return f"this is an HTTP port: {CLIENT_PORT_ADVICE}"


def _is_recent(times_ms: dict[str, float], address: str) -> bool:
    return address in times_ms and now_ms() - times_ms[address] < _VALID_MS


def _ask(address: str) -> None:
    host, _, port = address.removeprefix("tcp://").rpartition(":")
    family = original("socket", "AF_INET6" if ":" in host else "AF_INET")
    with suppress(OSError), original("socket", "socket")(family) as connection:
        connection.settimeout(_ANSWER_S)
        connection.connect((host.strip("[]"), int(port)))
        connection.sendall(b"HEAD / HTTP/1.0\r\n\r\n")
        if connection.recv(5) == b"HTTP/":
            _found_ms[address] = now_ms()
