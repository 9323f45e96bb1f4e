"""Runs large transactions in the job database, beside the clients that push and pop there."""

from orchestrator.verification.chaos.jobs.large_transactions import LargeTransactions
from orchestrator.verification.chaos.load.redis_connection import RedisConnection

from .findings import Findings
from .redis_worker import RedisWorker


class TransactionWriter(RedisWorker):
    """Alternates between large transactions and reads of their keys."""

    def __init__(
        self, connection: RedisConnection, findings: Findings, transactions: LargeTransactions
    ) -> None:
        super().__init__(connection, findings, is_producer=True)
        self._transactions = transactions

    def step(self) -> None:
        """Read for a while, and commit one transaction."""
        self._transactions.observe_and_write(self.connection, self.stopping)
        self.findings.count("large transactions")
