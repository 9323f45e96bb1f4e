"""Finds the addresses of peers. A DNS server that does not answer must not hold back heartbeats."""

import logging

from ..network import address_family

_log = logging.getLogger("raftcache.node")


class Resolver(address_family.Resolver):
    """Logs the names that have no address."""

    def __init__(self) -> None:
        super().__init__()
        self._unknown: set[str] = set()
        """Names without an address, which the log has mentioned."""

    def _on_result(self, host: str, error: Exception | None) -> None:
        if error is None:
            self._unknown.discard(host)
        elif host not in self._unknown:
            self._unknown.add(host)
            reason = error.strerror if isinstance(error, OSError) else error
            _log.warning("the host name %s can't be looked up: %s", host, reason)
