"""Runs large transactions in the job database, beside the clients that push and pop there."""

import time

from orchestrator.verification.chaos.jobs.large_transactions import WRITE_PAUSE_S, LargeTransactions
from orchestrator.verification.chaos.load.redis_connection import RedisConnection

from .findings import Findings
from .redis_worker import RedisWorker

PAUSE_FACTOR = 3
"""A writer pauses for this multiple of the duration of its last transaction.

On a busy host, a transaction takes seconds. With a short fixed pause, the two writers would hold
the database lock all the time, and the other clients would hardly push or pop.
"""
PAUSE_SECONDS_MAX = 20.0


class TransactionWriter(RedisWorker):
    """Alternates between large transactions and reads of their keys."""

    def __init__(
        self, connection: RedisConnection, findings: Findings, transactions: LargeTransactions
    ) -> None:
        super().__init__(connection, findings, is_producer=True)
        self._transactions = transactions
        self._pause_seconds = WRITE_PAUSE_S

    def step(self) -> None:
        """Read for a while, and commit one transaction."""
        self._transactions.observe_for(self._pause_seconds, self.connection, self.stopping)
        began = time.monotonic()
        self._transactions.write(self.connection)
        self._pause_seconds = min(PAUSE_FACTOR * (time.monotonic() - began), PAUSE_SECONDS_MAX)
        self.findings.count("large transactions")
