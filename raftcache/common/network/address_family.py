"""Resolves the host names in endpoints, so that ZeroMQ connects only to IP addresses.

libzmq resolves names in its I/O thread, which blocks all other connections. It also looks for only
one address family, IPv4 or IPv6, and does not report a failed lookup.
"""

import ipaddress
import socket
import time
from collections.abc import Callable, Sequence
from functools import partial
from threading import Thread
from typing import Any, Final

from .addresses import split_address

REFRESH_SECONDS: Final = 1.0
"""The minimum interval between lookups of the same host name."""


def needs_ipv6(endpoint: str) -> bool:
    """Return whether a socket for this endpoint needs the option ``IPV6``."""
    return ":" in _host_of(endpoint)


class Resolver:
    """Resolves host names without blocking. Each lookup runs in its own short-lived thread."""

    def __init__(self) -> None:
        self._addresses: dict[str, str] = {}
        self._looked_up: dict[str, float] = {}
        """When the last lookup of each name began."""
        self._pending: set[str] = set()

    def resolve(self, endpoint: str) -> str | None:
        """Return the endpoint with its host's cached address, or None if there is none yet.

        If the address is missing or stale, start a lookup whose result a later call will see.
        """
        host = _host_of(endpoint)
        if _is_address(host):
            return endpoint
        began = self._looked_up.get(host)
        is_old = began is None or self._now_s() >= began + REFRESH_SECONDS
        if is_old and host not in self._pending:
            self._begin(host)
        return self.last_known(endpoint)

    def last_known(self, endpoint: str) -> str | None:
        """Return the same as :meth:`resolve`, but without starting a lookup."""
        host = _host_of(endpoint)
        if _is_address(host):
            return endpoint
        address = self._addresses.get(host)
        return None if address is None else f"tcp://{address}:{split_address(endpoint).port}"

    def is_pending(self, endpoint: str) -> bool:
        """Return whether the host of an endpoint is being looked up."""
        return _host_of(endpoint) in self._pending

    def _begin(self, host: str) -> None:
        try:
            self._pending.add(host)
            self._looked_up[host] = self._now_s()
            self._start(partial(self._look_up, host), f"DNS {host}")
        except BaseException:  # if the thread did not start, the name would stay pending forever
            self._pending.discard(host)
            raise

    def _look_up(self, host: str) -> None:
        try:
            found = self._getaddrinfo(host)
        except (OSError, UnicodeError) as error:  # UnicodeError: a label is empty or too long
            # Keep the last address: the name server may have failed, not the host.
            self._on_result(host, error)
        else:
            # IPv4 first, as most nodes listen on `0.0.0.0`.
            family, *_, (text, *_) = min(found, key=lambda info: info[0] != socket.AF_INET)
            self._addresses[host] = text if family == socket.AF_INET else f"[{text}]"
            self._on_result(host, None)
        finally:
            self._pending.discard(host)

    def _start(self, function: Callable[[], None], name: str) -> None:
        Thread(target=function, name=name, daemon=True).start()

    def _now_s(self) -> float:
        return time.monotonic()

    def _getaddrinfo(self, host: str) -> Sequence[Any]:
        return socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)

    def _on_result(self, host: str, error: Exception | None) -> None:
        """Handle the outcome of a lookup. Subclasses can override this hook."""


def _host_of(endpoint: str) -> str:
    """Return the host of a TCP endpoint, or an empty string for other transports."""
    return split_address(endpoint).host if endpoint.startswith("tcp://") else ""


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return not host
    return True
