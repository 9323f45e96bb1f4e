"""What the work queues and the jobs of both clients have in common."""

# ruff: noqa: SLF001 - recipes are a part of the client

import math
import time
import traceback
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import dropwhile
from typing import Any, Final, Generic, TypeAlias, TypeVar

from ...errors import (
    NO_ANSWER,
    Fenced,
    IndefiniteError,
    NoSpace,
    OutcomeUnknown,
    OverQuota,
    RequestError,
)
from ..client_base import ClientBase, check_client
from ..locks.lease_queue import Held, Queue
from ..requests import comparisons
from ..requests.codec import decoded
from ..requests.listeners import logger
from ..requests.records import TTL_S_MAX, Delete, Fence, Operation, TxnResult
from ..requests.specs import operations_of, parse_timeout
from ..requests.steps import Pause, Steps
from ..requests.values import Codec, Seconds, V, encoded, seconds_of
from ..resources import NotCopyable
from .job_claims import Claim, JobClaims, Undos
from .job_store import JobStore

J = TypeVar("J")
Take: TypeAlias = Callable[[Undos], Steps[Claim | None]]

ERROR_BYTES_MAX: Final = 1_024
LOOK_S: Final = 5.0
"""How often an idle loop reads the queue, so that it notices an outage."""
OUTAGE_PAUSE_S: Final = 0.25
_OUTAGES: Final = (*NO_ANSWER, OverQuota, NoSpace)


class FailedJob(Generic[V]):
    """A job that was set aside, because all its attempts have failed."""

    def __init__(
        self, job_id: int, key: bytes, stored: bytes, codec: Codec[V], error: str | None = None
    ) -> None:
        self.id = job_id
        """The number that ``put`` returned."""
        self.error = error
        """The type and message of its last exception, up to 1 KiB. None: it has had none, or the
        cluster had no room for it."""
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

    def __init__(
        self, client: ClientBase[V], name: str, max_attempts: int, retry_delay: Seconds
    ) -> None:
        is_async = hasattr(self, "__aiter__")
        names = ["WorkQueue", "AsyncWorkQueue"]
        check_client(client, names[is_async], names[not is_async], is_async=is_async)
        self._name = name
        self._client: Any = client
        self._codec: Codec[V] = client._requests.codec
        self._store = JobStore(Queue("queue", name, namespace=client._prefix).prefix)
        delay = _parse_delay(retry_delay, "retry_delay")
        self._claims = JobClaims(client._root, self._store, max_attempts, delay)

    def __repr__(self) -> str:
        """Return the name of the queue."""
        return f"<{type(self).__name__} {self._name!r}>"

    def _advice(self) -> str:
        return f"create a client there, and with it a queue of the same name, {self._name!r}"

    def _run(self, steps: Steps[Any], timeout: Seconds | None = None) -> Any:
        """Return the result of steps with whole keys; with an asyncio client, an awaitable."""
        return self._client._root._run(steps, timeout)

    def _seconds(self, timeout: Seconds | None = None) -> float:
        return parse_timeout(self._client._timeout if timeout is None else timeout)

    def _put(
        self, values: Iterable[object], delay: Seconds, timeout: Seconds | None
    ) -> Steps[list[int]]:
        if isinstance(values, str | bytes | Mapping):
            raise TypeError(f"expected a list of values, not {values!r}: use put for one job")
        stored = [encoded(self._codec, value) for value in values]
        return self._store.put(stored, _parse_delay(delay), self._seconds(timeout))

    def _take(self, timeout: Seconds | None, undos: Undos) -> Steps[Claim | None]:
        deadline = math.inf if timeout is None else time.monotonic() + parse_timeout(timeout)
        return self._claims.take(deadline, self._seconds(), undos)

    def _take_despite_outages(self, undos: Undos) -> Steps[Claim | None]:
        """Wait for a job for a while, and through an outage, whose first error is logged."""
        is_logged = False
        while True:
            try:
                return (yield from self._take(0 if is_logged else LOOK_S, undos))
            except _OUTAGES as error:
                self._claims.abandon(undos)
                if not is_logged:
                    logger().warning(
                        "queue %r gets no job, and keeps trying: %s", self._name, error
                    )
                is_logged = True
            yield Pause(OUTAGE_PAUSE_S)

    def _deliver(self, job: Callable[..., J], claim: Claim | None, undos: Undos) -> J | None:
        """Return the job of a claim. Its attempt counts from here on."""
        made = None if claim is None else job(self, claim)
        self._claims.forget(undos)
        return made

    def _failed(self, limit: int, timeout: Seconds | None) -> Steps[list[FailedJob[V]]]:
        if not isinstance(limit, int) or limit < 1:
            raise ValueError(f"limit is {limit!r}: it must be an integer, 1 or more")
        store, seconds = self._store, self._seconds(timeout)
        ids = yield from store.failed(limit, seconds)
        errors = yield from store.errors.values(ids, seconds)
        texts = {job_id: error.decode(errors="replace") for job_id, error in errors.items()}
        return [
            FailedJob(job_id, store.data.key(job_id), value, self._codec, texts.get(job_id))
            for job_id, value in (yield from store.data.values(ids, seconds)).items()
        ]


class JobBase(NotCopyable, Generic[V]):
    """A claimed job without the methods that wait."""

    def __init__(self, queue: WorkQueueBase[V], claim: Claim) -> None:
        self.id = claim.id
        """The number that ``put`` returned."""
        self.attempt = claim.attempt
        """How often a worker has got the job, including this time: 1 at first."""
        self.fence: Fence = claim.fence
        """Pass it as ``fence=`` to writes. The cluster rejects them once the claim has ended."""
        self._queue: WorkQueueBase[V] = queue
        self._claim = claim
        self._run = queue._run
        self._ended = ""
        """How this worker has ended its claim."""
        self._was_ack_called = False
        self._ack_error: BaseException | None = None
        self._is_block_left = False
        self._held = Held(f"job {self.id} of {queue._name!r}", self.fence, claim.session)
        self._held.track()

    def __repr__(self) -> str:
        """Return the ID, the queue and the attempt."""
        return f"<{type(self).__name__} {self.id} of {self._queue._name!r}, attempt {self.attempt}>"

    def _advice(self) -> str:
        return "pass its `value`, and acknowledge the job in the process that claimed it"

    @cached_property
    def value(self) -> V:
        """The value of the job. Raises :class:`Undecodable` if the codec cannot decode it."""
        return decoded(self._queue._codec, self.fence.key, self._claim.stored)

    @property
    def lost(self) -> bool:
        """Whether the claim has ended, or may have. A deletion shows with the next renewal."""
        return bool(self._ended) or self._held.lost

    def check(self) -> None:
        """Raise an error if the job is no longer claimed by this worker. This sends no request.

        Raises:
            LeaseLost: The job was acknowledged, released or deleted, or the session has ended.
        """
        self._held.given_back = bool(self._ended)
        self._held.check()

    def _run_ack(self, then: Sequence[Operation], timeout: Seconds | None) -> Any:
        """Run the steps in the namespace, to which the writes belong."""
        self._was_ack_called = True
        return self._queue._client._run(self._ack(then, self._queue._client._prefix), timeout)

    def _ack(self, then: Sequence[Operation], namespace: bytes = b"") -> Steps[TxnResult]:
        try:
            result = yield from self._remove(operations_of(then), namespace)
        except BaseException as error:
            self._ack_error = error
            if isinstance(error, OutcomeUnknown) and error.applied == "yes":
                self._ended = "was acknowledged before"
                if not then:
                    return TxnResult(True, ())
            elif isinstance(error, IndefiniteError | KeyboardInterrupt):
                self._release_later(None, error)  # in case the transaction was lost
            raise
        self._ended = "was acknowledged before"
        return result

    def _remove(self, writes: list[Operation], namespace: bytes) -> Steps[TxnResult]:
        queue = self._queue
        removal = [Delete(key.removeprefix(namespace)) for key in queue._store.removal(self.id)]
        requests = queue._client._requests
        try:
            result = yield from comparisons.txn(requests, [], [*writes, *removal], [], self.fence)
        except Fenced as error:
            if any(getattr(write, "fence", None) not in (None, self.fence) for write in writes):
                raise  # it may be the fence of a lock
            why = self._ended or "is no longer claimed by this worker, and another one may have it"
            raise Fenced(f"job {self.id} of {queue._name!r} {why}: nothing was changed") from error
        return TxnResult(True, result.results[: len(writes)])

    def _release(
        self, delay: Seconds | None, error: BaseException | None, timeout: Seconds | None = None
    ) -> Steps[None]:
        seconds = None if delay is None else _parse_delay(delay)
        deadline = time.monotonic() + self._queue._seconds(timeout)
        if self._ended:
            return
        self._ended = "was released"
        try:
            yield from self._releasing(seconds, error)(deadline=deadline)
        except BaseException:
            self._release_later(seconds, error)
            raise

    def _release_later(self, delay: float | None, error: BaseException | None) -> None:
        self._ended = self._ended or "was acknowledged or released before"
        self._queue._client._root._undo_later(self._releasing(delay, error))

    def _releasing(self, delay: float | None, error: BaseException | None) -> partial[Steps[None]]:
        """Return the function with the steps that release the job, or set it aside."""
        claims = self._queue._claims
        return partial(
            self._queue._store.release,
            self.id,
            self.fence,
            self.attempt if self.attempt < claims.max_attempts else None,
            delay=claims.delay_after(self.attempt) if delay is None else delay,
            error=b"" if error is None else _described(error),
        )

    def _leave_block(self, error: BaseException | None) -> Steps[None]:
        """Acknowledge the job of a ``with`` block, or release it."""
        if self._ended or self._claim.session.is_inherited:  # a child leaves it to its parent
            return
        try:
            self._is_block_left = True
            if error is None and not self._was_ack_called:
                yield from self._ack([])
                return
            with suppress(RequestError, ValueError):  # ValueError: the client was closed
                yield from self._release(None, self._ack_error if error is None else error)
        except BaseException as failure:
            if not self._ended and not isinstance(failure, Fenced):
                self._release_later(None, failure)
            raise

    def _abandon_block(self) -> None:
        """Release the job of a block that has ended, if ``__exit__`` was interrupted at once."""
        if not (self._is_block_left or self._ended or self._claim.session.is_inherited):
            self._release_later(None, None)


def _parse_delay(delay: Seconds, name: str = "delay") -> float:
    seconds = seconds_of(delay)
    if not isinstance(seconds, int | float):
        raise TypeError(f"{name} is {delay!r}: it must be a number of seconds or a timedelta")
    if not 0 <= seconds <= TTL_S_MAX:
        raise ValueError(f"{name} is {seconds} s: it must be from 0 to {TTL_S_MAX:,} (100 years)")
    return seconds


def _described(error: BaseException) -> bytes:
    """Return the beginning of the type and the message of an exception, as UTF-8."""
    lines = traceback.format_exception_only(error)  # a SyntaxError begins with indented source
    text = "".join(dropwhile(lambda line: line.startswith(" "), lines)).rstrip()[:ERROR_BYTES_MAX]
    return text.encode(errors="backslashreplace")[:ERROR_BYTES_MAX].decode(errors="ignore").encode()
