"""What the work queues and the jobs of both clients have in common."""

import math
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any, Generic

from ...errors import DefiniteError, Fenced, RequestError
from ..client_base import ClientBase, check_client
from ..requests import comparisons
from ..requests.codec import decoded
from ..requests.records import Operation, TxnResult
from ..requests.specs import operations_of, parse_timeout
from ..requests.steps import Steps
from ..requests.values import Codec, Seconds, V, encoded
from ..resources import NotCopyable
from .job_store import Claim, JobStore, Undo


class FailedJob(Generic[V]):
    """A job that was set aside, because all its attempts have failed."""

    def __init__(self, job_id: int, key: bytes, stored: bytes, codec: Codec[V]) -> None:
        self.id = job_id
        """The number that ``put`` returned."""
        self._key, self._stored, self._codec = key, stored, codec

    def __repr__(self) -> str:
        """Return the ID."""
        return f"<FailedJob {self.id}>"

    @cached_property
    def value(self) -> V:
        """The value of the job. Raises :class:`Undecodable` if the codec cannot decode it."""
        return decoded(self._codec, self._key, self._stored)


class WorkQueueBase(NotCopyable, Generic[V]):
    """A work queue without the methods that wait."""

    def __init__(self, client: ClientBase[V], name: str, max_attempts: int) -> None:
        is_async = hasattr(self, "__aiter__")
        names = ["WorkQueue", "AsyncWorkQueue"]
        check_client(client, names[is_async], names[not is_async], is_async=is_async)
        self._client: Any = client
        self._codec: Codec[V] = client._requests.codec  # noqa: SLF001 - for recipes
        self._store = JobStore(name, max_attempts)

    def __repr__(self) -> str:
        """Return the name of the queue."""
        return f"<{type(self).__name__} {self._store.name!r}>"

    def _advice(self) -> str:
        return f"create a client there, and with it a queue of the same name, {self._store.name!r}"

    def _run(self, steps: Steps[Any], timeout: Seconds | None = None) -> Any:
        """Return the result of steps; with an asyncio client, an awaitable."""
        return self._client._run(steps, timeout)  # noqa: SLF001 - as above

    def _put(self, values: Iterable[object], timeout: Seconds | None) -> Steps[list[int]]:
        if isinstance(values, str | bytes | Mapping):
            raise TypeError(f"expected a list of values, not {values!r}: use put for one job")
        seconds = self._client._timeout if timeout is None else parse_timeout(timeout)  # noqa: SLF001
        return self._store.put([encoded(self._codec, value) for value in values], seconds)

    def _take(self, timeout: Seconds | None, undo: Undo) -> Steps[Claim | None]:
        deadline = math.inf if timeout is None else time.monotonic() + parse_timeout(timeout)
        return self._store.take(deadline, self._client._timeout, undo)  # noqa: SLF001

    def _failed(self, limit: int) -> Steps[list[FailedJob[V]]]:
        if not isinstance(limit, int) or limit < 1:
            raise ValueError(f"limit is {limit!r}: it must be an integer, 1 or more")
        found = yield from self._store.failed(limit)
        return [FailedJob(id_, one.key, one.value, self._codec) for id_, one in found.items()]

    def _abandon(self, undo: Undo) -> None:
        """Delete claims in the background, until it succeeds or the session has ended."""
        if (session := self._client._session) is not None:  # noqa: SLF001 - as above
            for spec in undo:
                self._client._delete_later(session, spec)  # noqa: SLF001


class JobBase(NotCopyable, Generic[V]):
    """A claimed job without the methods that wait."""

    def __init__(self, queue: WorkQueueBase[V], claim: Claim) -> None:
        self.id = claim.id
        """The number that ``put`` returned."""
        self.attempt = claim.attempt
        """How often the job was claimed, including this time: 1 at first."""
        self.fence = claim.fence
        """Pass it as ``fence=`` to writes. The cluster rejects them once the claim has ended."""
        self._queue: WorkQueueBase[V] = queue
        self._claim = claim
        self._store, self._run = queue._store, queue._run  # noqa: SLF001 - a part of the queue
        self._ended = ""
        """How this worker has ended its claim."""

    def __repr__(self) -> str:
        """Return the ID, the queue and the attempt."""
        return f"<{type(self).__name__} {self.id} of {self._store.name!r}, attempt {self.attempt}>"

    def _advice(self) -> str:
        return "pass its `value`, and acknowledge the job in the process that claimed it"

    @cached_property
    def value(self) -> V:
        """The value of the job. Raises :class:`Undecodable` if the codec cannot decode it."""
        return decoded(self._queue._codec, self.fence.key, self._claim.stored)  # noqa: SLF001

    def _ack(self, then: Sequence[Operation]) -> Steps[TxnResult]:
        writes = operations_of(then)
        requests = self._queue._client._requests  # noqa: SLF001 - for recipes
        operations = [*writes, *self._store.removal(self._claim)]
        try:
            result = yield from comparisons.txn(requests, [], operations, [], self.fence)
        except Fenced as error:
            if any(getattr(write, "fence", None) not in (None, self.fence) for write in writes):
                raise  # it may be the fence of a lock
            why = self._ended or "is no longer claimed by this worker, and another one may have it"
            raise Fenced(
                f"job {self.id} of {self._store.name!r} {why}: nothing was changed"
            ) from error
        except DefiniteError:
            raise
        except (RequestError, KeyboardInterrupt):
            self._abandon()  # the job must not stay claimed if the transaction was lost
            raise
        self._ended = "was acknowledged before"
        return TxnResult(True, result.results[: len(writes)])

    def _release(self) -> Steps[None]:
        if self._ended:
            return
        self._ended = "was released"
        try:
            yield from self._store.release(self._claim)
        except Fenced:
            pass
        except BaseException:
            self._abandon()
            raise

    def _leave_block(self, *, has_failed: bool) -> Steps[None]:
        """Acknowledge the job of a ``with`` block, or release it."""
        if has_failed:
            with suppress(RequestError, ValueError):  # ValueError: the client was closed
                yield from self._release()
        elif not self._ended:
            try:
                yield from self._ack([])
            except BaseException:
                self._abandon()
                raise

    def _abandon(self) -> None:
        self._queue._abandon([self._store.unclaiming(self.id, self._claim.token)])  # noqa: SLF001
