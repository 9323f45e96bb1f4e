"""Adds entries to a stream in the job database, and processes them in a consumer group."""

from random import Random

from orchestrator.verification.chaos.jobs.consumer_group import ConsumerGroup
from orchestrator.verification.chaos.load.redis_connection import RedisConnection

from .clients import PAUSE_SECONDS
from .findings import Findings
from .redis_worker import RedisWorker


class StreamProducer(RedisWorker):
    """Adds entries to the stream."""

    def __init__(
        self, connection: RedisConnection, findings: Findings, group: ConsumerGroup
    ) -> None:
        super().__init__(connection, findings, is_producer=True)
        self._group = group

    def step(self) -> None:
        """Add a few entries."""
        self.stopping.wait(PAUSE_SECONDS)
        self.findings.count("stream entries added", self._group.add(self.connection))


class StreamConsumer(RedisWorker):
    """Reads, claims, acknowledges and trims entries."""

    def __init__(
        self, connection: RedisConnection, findings: Findings, group: ConsumerGroup
    ) -> None:
        super().__init__(connection, findings)
        self._group = group
        self._random = Random(self.name)  # noqa: S311 - not a secret

    def step(self) -> None:
        """Process a few entries."""
        self.stopping.wait(PAUSE_SECONDS)
        self._group.consume(self.connection, self._random)
