"""Limits the size of the collection elements that writes return.

A popped element exists only in its result, so the reply cache must always keep that result. If a
session's reply cache is full, further operations on collections are refused until the client
acknowledges earlier replies.

The results of a batch are limited too. Once an operation is refused, the rest of its batch is also
refused, so that the client can retry in the original order. A group or a transaction is refused
only as a whole.

Unless noted otherwise, these limits are part of command version 7.
"""

from typing import Final

from raftcache.store.collections.actions import DELIVERIES, DeleteConsumer, Preview
from raftcache.store.collections.outcome import RESULT_BYTES_MAX
from raftcache.store.model.commands import IdempotentCommand, Part
from raftcache.store.model.results import Failure

from .context import ExecutionContext

SMALL_SUM_BYTES: Final = 64
SMALL_SUMS_VERSION: Final = 8
"""From this version on, an increment may return ``SMALL_SUM_BYTES`` beyond that maximum.

A gateway merges the commands of its clients, and one client's pop may fill the whole result.
"""
BATCH_BYTES_MAX: Final = 4 * 1024 * 1024
"""Once a batch has returned this many bytes of elements, it refuses operations on collections."""
SEARCH_DIVISOR: Final = 16
"""To limit a batch's duration, a list search is charged the list's size divided by this number."""
RETRY_REPLY_BYTES_MAX: Final = 2 * RESULT_BYTES_MAX
"""The most bytes of cached replies that one command returns. No session can cache this much."""
COSTLY_TO_REFUSE: Final = DELIVERIES | {DeleteConsumer, Preview}
"""These actions of version 9 may do most of their work before they turn out to be too large."""

RESULTS_FULL: Final = Failure(
    "results_full",
    "earlier operations of this session or batch have returned or searched too many elements: "
    "nothing was changed; raise `ack`, and send this operation again with a new `seq`",
)


def refusal_bytes(command: object, error: str) -> int:
    """Return what a refused command is charged, so that a request has few such refusals."""
    is_costly = error == "too_large" and type(getattr(command, "action", None)) in COSTLY_TO_REFUSE
    return BATCH_BYTES_MAX if is_costly else 0


def refuse_rest(context: ExecutionContext) -> Failure:
    """Return ``RESULTS_FULL``, and make the remaining operations of the batch fail likewise."""
    if context.is_in_batch:
        # A write with a sequence number still goes through the reply cache, which either returns
        # its earlier result or stores this refusal.
        context.handlers = {
            kind: handler if kind is IdempotentCommand else _refuse
            for kind, handler in context.handlers.items()
        }
    return RESULTS_FULL


def _refuse(_context: ExecutionContext, _op: Part) -> Failure:
    return RESULTS_FULL
