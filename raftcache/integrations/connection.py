"""The connection of the backends to a cluster, and what they do while it does not answer."""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Final, Literal, TypeAlias, TypeVar

from raftcache.client import Client, NoLocalCluster
from raftcache.client.recipes.outages import Attempt, BypassLog, outage_of
from raftcache.client.requests.steps import Steps
from raftcache.errors import NO_ANSWER, DefiniteError, NoSpace, Unreachable

from . import bulk

T = TypeVar("T")
Access: TypeAlias = Literal["read", "write", "write once"]

TIMEOUT_S: Final = 5.0
OUTDATED_BYTES_MAX: Final = 32 * 1024 * 1024
"""How much memory the keys may take that are deleted after an outage."""
OUTDATED_PAGE: Final = 1_000
KEY_OVERHEAD_BYTES: Final = 100
_IGNORED: Final = (*NO_ANSWER, NoLocalCluster, NoSpace)

log: Final = logging.getLogger("raftcache.integrations")


class Connection:
    """A client, created with the first call. Without endpoints, it uses the local cluster.

    With ``ignore_exc``, it turns an outage into cache misses. Only the first call waits for the
    timeout. The cluster keeps its data during an outage, so the keys that could not be changed are
    deleted before the next request.
    """

    def __init__(self, endpoints: str, timeout: float, *, ignore_exc: bool = False) -> None:
        self._endpoints = endpoints
        self._timeout = timeout
        self._ignores_outages = ignore_exc
        self._clients: list[Client[bytes]] = []
        """Several threads may create one at the same time. All use the first."""
        self._log = BypassLog(log)
        self._outdated: dict[tuple[bytes, bool], None] = {}
        """Each key or prefix to delete, and whether it is a prefix."""
        self._outdated_bytes = 0

    @property
    def client(self) -> Client[bytes]:
        """The client."""
        if not self._clients:
            endpoints = self._endpoints
            timeout = self._timeout
            self._clients.append(
                Client(endpoints, timeout=timeout) if endpoints else Client.local(timeout=timeout)
            )
        return self._clients[0]

    def run(
        self,
        work: Callable[[Client[bytes]], T],
        miss: T,
        keys: Iterable[bytes] = (),
        prefix: bytes | None = None,
        *,
        access: Access = "write",
    ) -> T:
        """Call ``work`` with the client, and return its result, or ``miss`` during an outage.

        Args:
            work: Sends the requests.
            miss: The result during an outage, if outages are ignored.
            keys: The keys whose values ``work`` replaces or deletes.
            prefix: The prefix of the keys that ``work`` deletes.
            access: What ``work`` does. "write once" is not retried if it may have taken effect.
        """
        if not self._ignores_outages:
            return work(self.client)
        try:
            attempt = Attempt(outage_of(self.client), self._timeout)
            while not attempt.outage.is_known:
                try:
                    return self._try(attempt, work, access)
                except NO_ANSWER as error:
                    is_repeatable = access != "write once" or isinstance(error, DefiniteError)
                    if not (attempt.on_failure(error) and is_repeatable):
                        raise
        except _IGNORED as error:
            self._log.note_failure(error)
        for key in keys:
            self._delete_later(key, is_prefix=False)
        if prefix is not None:
            self._delete_later(prefix, is_prefix=True)
        return miss

    def _try(self, attempt: Attempt, work: Callable[[Client[bytes]], T], access: Access) -> T:
        client = self.client
        try:
            attempt.begin_request(is_write=access != "read" or bool(self._outdated))
            self._delete_outdated(client)
            result = work(client)
        finally:
            attempt.end_request()
        self._log.note_success()
        return result

    def flush(self, timeout: float | None) -> None:
        """Wait until each earlier queued write is done or has failed, by default without a limit.

        Raises:
            Timeout: They were not finished in ``timeout`` seconds.
        """
        for client in self._clients[:1]:
            if timeout is None:
                client._run(client._finish_writes(in_outage=True))  # noqa: SLF001
            else:
                client.flush(timeout=timeout)

    def flush_unless_outage(self) -> None:
        """Wait like :meth:`flush`, but not during an outage."""
        for client in self._clients[:1]:
            with suppress(Unreachable):
                self.await_writes(client._finish_writes(in_outage=False))  # noqa: SLF001

    def await_writes(self, pauses: Steps[None]) -> None:
        """Run steps that wait for the write queue.

        Raises:
            Unreachable: Outages are ignored, and the cluster has not answered within the timeout.
        """
        if self._ignores_outages:
            pauses = Attempt(outage_of(self.client), self._timeout).await_writes(pauses)
        self.client._run(pauses)  # noqa: SLF001

    def _delete_later(self, name: bytes, *, is_prefix: bool) -> None:
        is_full = self._outdated_bytes >= OUTDATED_BYTES_MAX
        if (name, is_prefix) in self._outdated or (is_full and not is_prefix):
            return
        self._outdated[name, is_prefix] = None
        self._outdated_bytes += len(name) + KEY_OVERHEAD_BYTES
        if not is_full and self._outdated_bytes >= OUTDATED_BYTES_MAX:
            log.warning(
                "too many keys were changed during this outage: further keys keep their old values"
                " until they expire. To remove these values, clear the cache after the outage"
            )

    def _delete_outdated(self, client: Client[bytes]) -> None:
        """Delete the outdated keys, page by page. Every thread does so until none is left."""
        outdated = iter(self._outdated.copy())
        while page := list(islice(filter(self._outdated.__contains__, outdated), OUTDATED_PAGE)):
            bulk.delete(client, [name for name, is_prefix in page if not is_prefix])
            for name, is_prefix in page:
                if is_prefix:
                    bulk.delete_prefix(client, name)
                self._outdated.pop((name, is_prefix), None)
        if not self._outdated:
            self._outdated_bytes = 0


_shared: Final[dict[tuple[str, float, bool], Connection]] = {}


def shared_connection(endpoints: str | Sequence[str], options: Mapping[str, Any]) -> Connection:
    """Return the connection of this process for these endpoints and options.

    Frameworks create a backend for each thread, and all of them can use one connection. The options
    are a result of ``read_options``.
    """
    timeout = options.get("timeout", TIMEOUT_S)
    ignore_exc = options.get("ignore_exc", False)
    text = endpoints if isinstance(endpoints, str) else ",".join(endpoints or ())
    text = text.replace(";", ",")
    connection = Connection(text, timeout, ignore_exc=ignore_exc)
    return _shared.setdefault((text, timeout, ignore_exc), connection)
