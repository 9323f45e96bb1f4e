"""The base of the clients that use a Redis gateway."""

from orchestrator.verification.chaos.load.redis_connection import RedisConnection
from raftcache.errors import OverQuota

from .clients import Worker
from .findings import Findings


class RedisWorker(Worker):
    """A worker with a connection to a gateway.

    With ``is_producer``, the worker adds data to the full job database, so it may get ``OOM``.
    """

    def __init__(
        self, connection: RedisConnection, findings: Findings, *, is_producer: bool = False
    ) -> None:
        super().__init__(findings)
        self.connection = connection
        self._expected_codes: tuple[str, ...] = ("UNAVAILABLE", "UNCERTAIN")
        if is_producer:
            self.expected_errors += (OverQuota,)
            self._expected_codes += ("OOM",)

    def on_error(self, error: Exception) -> None:
        """Also report the error replies that no fault explains."""
        super().on_error(error)
        self._check_replies()

    def close(self) -> None:
        """Close the connection."""
        self.connection.close()
        self._check_replies()

    def _check_replies(self) -> None:
        for reply in self.connection.errors:
            if not reply.startswith(self._expected_codes):
                self.report(f"a {type(self).__name__} got the reply {reply}")
