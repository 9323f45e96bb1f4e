"""Identifies the service behind an endpoint whose handshake fails, for the error message."""

from functools import partial
from typing import Final

from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.specs import CLIENT_PORT_ADVICE
from raftcache.common.network.addresses import split_address

from .threads import original, start

_VALID_MS: Final = 10_000
"""How long the result of probing an endpoint is cached."""
_ANSWER_S: Final = 2.0
_PING: Final = b"PING\r\n\r\n"
"""A probe that Redis answers, and that an HTTP server refuses. ZeroMQ sends its greeting, unless
it has closed the connection first, as a port that checks its clients may do."""
_GREETING: Final = b"\xff\0\0\0\0\0\0\0\1\x7f\3\0NULL".ljust(64, b"\0")
"""The ZMTP 3.0 greeting. The peer replies with its own greeting, followed by its socket type."""
_EVENTS_SOCKET: Final = b"Socket-Type\0\0\0\4XPUB"

_asked_ms: Final[dict[str, float]] = {}
_found: Final[dict[str, tuple[float, str]]] = {}
"""Maps the address of each wrong port to the time of detection and the explanation."""


def examine(address: str) -> None:
    """Probe a resolved endpoint in a background thread, unless it was probed recently."""
    is_recent = address in _asked_ms and now_ms() - _asked_ms[address] < _VALID_MS
    if address.startswith("tcp://") and not is_recent:
        _asked_ms[address] = now_ms()
        start(partial(_remember, address), "raftcache-port-check", once=True)


def explanation(address: str | None) -> str | None:
    """Return what to tell the user if :func:`examine` has found a wrong port."""
    found = None if address is None else _found.get(address)
    return found[1] if found and now_ms() - found[0] < _VALID_MS else None


def identify(address: str) -> str | None:
    """Return what to tell the user if this is a port for HTTP, Redis or events."""
    answer = _exchange(address, _PING, len(b"HTTP/"))
    if answer is None:
        return None
    if answer.startswith(b"HTTP/"):
        return f"this is an HTTP port: {CLIENT_PORT_ADVICE}"
    if answer.startswith((b"+", b"-")):
        return f"this is a Redis port: {CLIENT_PORT_ADVICE}"
    if not answer or answer.startswith(_GREETING[:1]):
        size = len(_GREETING) + len(b"\4\0\5READY\x0b") + len(_EVENTS_SOCKET)
        if (_exchange(address, _GREETING, size) or b"").endswith(_EVENTS_SOCKET):
            return f"this is a node's port for events: {CLIENT_PORT_ADVICE}"
    return None


def _remember(address: str) -> None:
    if found := identify(address):
        _found[address] = now_ms(), found


def _exchange(address: str, request: bytes, size: int) -> bytes | None:
    """Send a request over a new connection; return at most ``size`` bytes of the answer.

    Return None if the other side has neither answered nor closed the connection in time.
    """
    host, port = split_address(address)
    family = original("socket", "AF_INET6" if ":" in host else "AF_INET")
    answer = b""
    try:
        with original("socket", "socket")(family) as connection:
            connection.settimeout(_ANSWER_S)
            connection.connect((host, port))
            connection.sendall(request)
            while len(answer) < size and (received := connection.recv(size - len(answer))):
                answer += received
    except OSError as error:
        if isinstance(error, TimeoutError) and not answer:
            return None
    return answer
