"""Checks the replies to the steps of large transactions against the model store."""

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from raftcache import limits
from raftcache.client.requests.maps import Operation, Result

from ...generator import Fields
from ..cluster import SimulatedCluster
from ..invariants.model_collections import ModelCollection
from ..invariants.model_store import ModelValue
from ..invariants.model_transactions import ModelWithTransactions
from .collection_replies import check_write


class Read(NamedTuple):
    """The reads of one request, after ``chunks`` chunks of their transaction."""

    chunks: int
    operations: list[Operation]
    results: list[Result]


class Attempt(msgspec.Struct):
    """One transaction, as its client has seen it."""

    number: int
    chunks: list[tuple[Fields, Fields]] = []
    """The acknowledged requests with their replies."""
    reads: list[Read] = []
    is_committed: bool | None = False
    """Whether the transaction was committed, or None if the outcome is unknown."""


def check_transactions_end(cluster: SimulatedCluster) -> None:
    """Check that an abandoned transaction times out even in a cluster without writes.

    The test transaction begins after all sessions have ended, because the end of a session would
    also write a log entry.
    """
    model = cluster.checks.model
    cluster.run_until(lambda: not model.sessions)
    cluster.ask(cluster.elect(), "redis_transaction", step="begin", databases=[0])
    end_ms = cluster.scheduler.now_ms + 4 * limits.TRANSACTION_MS_MAX
    while model.open and cluster.scheduler.now_ms < end_ms:
        cluster.run_ms(cluster.profile.tick_ms)
    assert not model.open, f"abandoned transactions stay open: {list(model.open)}"


def check_attempts(model: ModelWithTransactions, attempts: Iterable[Attempt]) -> None:
    """Check all replies. The model must have all committed entries."""
    for attempt in attempts:
        transaction = model.transactions[attempt.number]
        is_true = attempt.is_committed in {None, transaction.is_committed}
        assert is_true, f"the reply to a commit differs from the log: {attempt}"
        if transaction.is_committed:
            is_whole = len(attempt.chunks) == len(transaction.states) - 1
            assert is_whole, f"a commit has each acknowledged chunk once: {attempt}"
        for request, reply in attempt.chunks:
            check_write(model, request, reply)
        for read in attempt.reads:
            for operation, result in zip(read.operations, read.results, strict=True):
                _check_read(transaction.states[read.chunks], operation, result)


def _check_read(keys: dict[bytes, ModelValue], operation: Operation, result: Result) -> None:
    prefix = operation.get("prefix") or operation["key"]
    values = {key: keys[key].value for key in sorted(keys) if key.startswith(prefix)}
    found: object
    expected: object
    if operation.get("count_only"):
        found, expected = result["count"], len(values)
    elif operation["op"] == "range":
        found = [(item["key"], item["value"]) for item in result["items"]]
        expected = [(key, value) for key, value in values.items() if isinstance(value, bytes)]
    else:
        value = values.get(prefix)
        elements = value.elements if isinstance(value, ModelCollection) else ()
        found, expected = result["members"] or [], [member for member, _ in elements]
    assert found == expected, f"a transaction reads {found}, not {expected}: {operation}"
