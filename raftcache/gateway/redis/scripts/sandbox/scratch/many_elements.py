"""Executes an action on more elements than the store handles at once.

It is divided by the code that divides it in a large transaction. That code is asynchronous, but
never waits here, because a scratch copy returns each result at once.
"""

from collections.abc import Callable
from dataclasses import dataclass

from raftcache.client.raw import Operation, Result
from raftcache.errors import TooLarge
from raftcache.gateway.redis.chunking.large_operations import execute_divided
from raftcache.gateway.redis.commands.effects import is_pop, is_truncated
from raftcache.gateway.redis.commands.plans import Results
from raftcache.gateway.redis.limits import TRANSACTION_BYTES_MAX
from raftcache.gateway.redis.resp.replies import LimitError, ReplyError


@dataclass(slots=True)
class _LocalTransaction:
    execute: Callable[[Operation], Result]
    chunk_bytes: int = TRANSACTION_BYTES_MAX
    room_bytes: int | None = None

    async def execute_one(self, operation: Operation) -> Result:
        try:
            return self.execute(operation)
        except LimitError as error:
            if not is_pop(operation):
                raise
            message = error.text.decode(errors="surrogateescape")
            return {"ok": False, "error": TooLarge.code, "message": message}  # Try fewer.

    async def execute_all(self, operations: list[Operation]) -> Results:
        return list(map(self.execute, operations))


def execute_in_chunks(execute: Callable[[Operation], Result], operation: Operation) -> Result:
    """Return the result of an operation. ``execute`` gets its chunks.

    Raises:
        LimitError: The result is too large.
    """
    try:
        execute_divided(_LocalTransaction(execute), operation).send(None)
    except StopIteration as end:
        result: Result = end.value
        if is_truncated([result]):
            raise LimitError(result["message"]) from None
        return result
    except TooLarge as error:
        raise LimitError(f"ERR {error}") from None
    except ReplyError as error:
        raise LimitError(error.text) from None
    raise AssertionError("nothing waits in a Lua process")
