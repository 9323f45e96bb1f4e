"""The base of the clients that use a Redis gateway."""

from orchestrator.verification.chaos.load.redis_connection import RedisConnection

from .clients import Worker
from .findings import Findings


class RedisWorker(Worker):
    """A worker with a connection to a gateway."""

    def __init__(self, connection: RedisConnection, findings: Findings) -> None:
        super().__init__(findings)
        self.connection = connection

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
            if not reply.startswith(("UNAVAILABLE", "UNCERTAIN")):
                self.report(f"a {type(self).__name__} got the reply {reply}")
