"""Limits the elements in the results of writes, which sessions must always save.

A session that has too many gets no more until it acknowledges them, and neither does a batch that
has returned too many. The rest of that batch is refused too, so that the client can send it again
in the same order. A group or a transaction is refused only as a whole.

All limits are part of version 7 of the commands.
"""

from typing import Any, Final

from ..model.commands import IdempotentCommand
from ..model.results import Failure
from .context import ExecutionContext

RESULT_BYTES_MAX: Final = 16 * 1024 * 1024
"""The elements in the result of one operation, group or transaction, unless there is only one."""
BATCH_BYTES_MAX: Final = 4 * 1024 * 1024
"""After results with elements of this size, a batch executes no other operation on a collection."""
SEARCH_DIVISOR: Final = 16
"""In a batch, searching a list counts like returning this part of it, which limits the time."""
RETRY_REPLY_BYTES_MAX: Final = 2 * RESULT_BYTES_MAX
"""How much of the cached replies one command may return: more than a session can have."""

RESULTS_FULL: Final = Failure(
    "results_full",
    "earlier operations of this session or batch have returned or searched too many elements: "
    "nothing was changed; raise `ack`, and send this operation again with a new `seq`",
)


def refuse_rest(context: ExecutionContext) -> Failure:
    """Return the refusal of an operation, and let the rest of its batch get the same."""
    if context.is_in_batch:
        # A write with a number still goes to its session, which may have its result or saves this.
        context.handlers = {
            kind: handler if kind is IdempotentCommand else _refuse
            for kind, handler in context.handlers.items()
        }
    return RESULTS_FULL


def _refuse(_context: ExecutionContext, _op: Any) -> Failure:
    return RESULTS_FULL
