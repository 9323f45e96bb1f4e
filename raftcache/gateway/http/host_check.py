"""Accepts only requests that are addressed to this server by one of its names.

A web page can make a browser send requests to addresses that only the browser's host can reach.
With a domain name that resolves to such an address (DNS rebinding) it could even read the
responses. Such requests have a foreign ``Origin`` or ``Host``.
"""

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from .responses import HttpError

_LOOPBACK_NAMES: Final = ("127.0.0.1", "localhost", "[::1]")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_HOST: Final = re.compile(r"(\[[0-9a-f:.]+\]|[^\[\]:@/]+)(?::[0-9]{1,5})?", re.ASCII)
_LOCAL_NAME: Final = re.compile(r"\[[0-9a-f:.]+\]|[0-9]+(\.[0-9]+){3}|[a-z0-9_-]+", re.ASCII)
"""An IP address, or a name without a dot. A web site can't register it to rebind it."""


class Access:
    """Checks requests to a gateway that listens on ``host`` and ``port``.

    ``names`` are further names or addresses, which clients may use with any port, because a proxy
    or a port mapping may be in front of the gateway. ``local_names`` adds all IP addresses and all
    names without a dot: a container does not know under which of them it is published.
    """

    def __init__(
        self,
        host: str,
        port: int,
        *,
        names: Sequence[str] = (),
        scheme: str = "http",
        local_names: bool = False,
    ) -> None:
        self._port = port
        self._scheme = scheme
        self._accepts_local_names = local_names
        self._names = {name.lower() for name in names}
        self._hosts = {form for name in (*_LOOPBACK_NAMES, host) for form in self._written(name)}
        shown = names[0] if names else _bracketed(host)
        self._here = f"{scheme}://{shown}:{port}"
        if local_names:
            self._here = "an IP address, or add the name to gateway.names"

    def check(
        self,
        hosts: Sequence[str],
        origins: Sequence[str],
        *,
        host_required: bool = True,
        local: str = "",
    ) -> None:
        """Check the ``Host`` and ``Origin`` headers of a request that arrived at ``local``.

        HTTP/1.0 does not require a ``Host``. Browsers always send it, so a web page cannot omit it.

        Raises:
            HttpError: The request is for another server or comes from a page of another origin.
        """
        if len(hosts) > 1 or (host_required and not hosts):
            raise HttpError(HTTPStatus.BAD_REQUEST, "a request must have exactly one Host header")
        host = hosts[0].lower() if hosts else None
        if host is not None and not self._is_own(host, local):
            raise HttpError(
                HTTPStatus.FORBIDDEN,
                f"this server does not accept that Host: use {self._here}",
                close=True,
            )
        for origin in origins:
            if not self._is_own_origin(origin.lower(), host or ""):
                raise HttpError(
                    HTTPStatus.FORBIDDEN,
                    "a page of another origin may not use this server",
                    close=True,
                )

    def _is_own(self, host: str, local: str) -> bool:
        if host in self._hosts or self._is_named(host):
            return True
        # A socket for both address families reports an IPv4 address in the form of IPv6.
        return bool(local) and host in self._written(local.removeprefix("::ffff:"))

    def _is_named(self, host: str) -> bool:
        found = _HOST.fullmatch(host)
        if found is None:
            return False
        is_local = self._accepts_local_names and _LOCAL_NAME.fullmatch(found[1]) is not None
        return is_local or found[1] in self._names

    def _is_own_origin(self, origin: str, host: str) -> bool:
        scheme, _, name = origin.partition("://")
        if scheme == self._scheme and (name == host or name in self._hosts):
            return True
        # A proxy that ends TLS passes on one of the names, with or without the default port.
        return scheme == "https" and self._is_named(host) and host in {name, f"{name}:443"}

    def _written(self, name: str) -> set[str]:
        """Return how a client writes this name; the default port of the scheme may be left out."""
        found = _bracketed(name)
        full = {f"{found}:{self._port}"}
        return full | {found} if self._port == _DEFAULT_PORTS[self._scheme] else full


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host and not host.startswith("[") else host
