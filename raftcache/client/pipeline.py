"""Pipelines: commands that are collected and then sent in batches.

    with cache.pipeline() as pipe:
        first = pipe.incr("hits")
        second = pipe.get("greeting")
    print(first.result(), second.result())

A pipeline is not a transaction: if one command fails, the others still run.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import Any, Final, Generic, Self, TypeVar, overload

from raftcache.errors import Conflict, DefiniteError, RequestError, TooLarge, WrongType

from .requests.records import (
    Append,
    Copy,
    Delete,
    Expire,
    Fence,
    Get,
    GetStored,
    Incr,
    IncrFloat,
    Operation,
    Outcome,
    Record,
    Set,
)
from .requests.single_keys import ttl_of
from .requests.specs import OPERATIONS_MAX, operations_of
from .requests.value_codecs import Codec, Seconds, Text, V

T = TypeVar("T")
D = TypeVar("D")

_BATCH_BYTES_MAX: Final = 1 << 20
"""The size at which a new batch starts, well below the limit of a request (4 MiB). A larger
operation is sent in a batch of its own. It is reduced if the nodes refuse such requests."""
_OVERHEAD_BYTES: Final = 64
_NO_VALUE: Final[Any] = object()


class Deferred(Generic[T]):
    """The future result of one command in a pipeline."""

    def __init__(self, read: Callable[[Any], T] | None = None) -> None:
        self._outcome: Any = None
        self._is_there = False
        self._read = read

    def __repr__(self) -> str:
        """Return the outcome, if the pipeline was sent."""
        return f"<Deferred: {self._outcome!r}>" if self._is_there else "<Deferred: not sent yet>"

    def result(self) -> T:
        """Return the result of the command.

        Raises:
            RequestError: The command failed. The class of the error says whether it may have taken
                effect.
            RuntimeError: The pipeline was not sent yet.
        """
        if not self._is_there:
            raise RuntimeError("a pipeline has results once its `with` block has ended")
        if isinstance(self._outcome, RequestError):
            raise self._outcome
        outcome: T = self._outcome if self._read is None else self._read(self._outcome)
        return outcome

    def _settle(self, outcome: Outcome) -> None:
        self._outcome = outcome
        self._is_there = True


class _Added(Deferred[bool]):
    """The result of ``add``: True if the key was written, False if it already existed."""

    def _settle(self, outcome: Outcome) -> None:
        if isinstance(outcome, Conflict):
            outcome = False
        super()._settle(outcome if isinstance(outcome, RequestError) else bool(outcome))


class _Exists(Deferred[bool]):
    """Whether a read has found a key, with a string or a collection."""

    def _settle(self, outcome: Outcome) -> None:
        has_failed = isinstance(outcome, RequestError) and not isinstance(outcome, WrongType)
        super()._settle(outcome if has_failed else outcome is not None)


class _Collected(Generic[V]):
    """The commands of a pipeline, in order, and their :class:`Deferred` results."""

    def __init__(self, codec: Codec[V], perform: Callable[[Sequence[Operation]], Any]) -> None:
        self._codec = codec
        self._perform = perform
        self._commands: list[tuple[Operation, Deferred[Any], int]] = []
        """The commands that were not sent yet, with their results and sizes."""
        self._batch_bytes_max = _BATCH_BYTES_MAX

    def __repr__(self) -> str:
        """Return the number of commands that were not sent yet."""
        return f"<{type(self).__name__}: {len(self)} calls to be sent>"

    @overload
    def get(self, key: Text) -> "Deferred[V | None]": ...
    @overload
    def get(self, key: Text, default: D) -> "Deferred[V | D]": ...
    def get(self, key: Text, default: object = None) -> Deferred[Any]:
        """Read a key. The result is its value, or ``default`` if the key does not exist."""
        return self._add(
            Get(key), Deferred(lambda record: default if record is None else record.value)
        )

    def exists(self, key: Text) -> Deferred[bool]:
        """Read a key. The result says whether it exists."""
        return self._add(GetStored(key), _Exists())

    def ttl(self, key: Text) -> Deferred[float | None]:
        """Read a key. The result is its time to live, as :meth:`Client.ttl` returns it."""
        return self._add(GetStored(key), Deferred(ttl_of))

    def get_record(self, key: Text) -> "Deferred[Record[V] | None]":
        """Read a key. The result is its :class:`Record`, or None if the key does not exist."""
        return self._add(Get(key))

    def set(  # noqa: PLR0913 - a set has as many fields on the wire
        self,
        key: Text,
        value: V | Text,
        *,
        ttl: Seconds | None = None,
        keep_ttl: bool = False,
        sliding: bool = False,
        bind: bool = False,
        if_mod_rev: int | None = None,
        if_value: V | Text | None = None,
        fence: Fence | None = None,
    ) -> Deferred[int]:
        """Write a key. The result is its new revision."""
        return self._add(Set(key, value, if_mod_rev, if_value, ttl, sliding, bind, fence, keep_ttl))

    def delete(
        self,
        key: Text,
        *,
        if_mod_rev: int | None = None,
        if_value: V | Text | None = None,
        fence: Fence | None = None,
    ) -> Deferred[bool]:
        """Delete a key. The result says whether it existed."""
        return self._add(Delete(key, if_mod_rev, if_value, fence))

    def incr(
        self, key: Text, by: int = 1, *, ttl: Seconds | None = None, fence: Fence | None = None
    ) -> Deferred[int]:
        """Add ``by`` to the integer in a key. The result is the sum."""
        return self._add(Incr(key, by, ttl, fence))

    def incr_float(self, key: Text, by: float, *, fence: Fence | None = None) -> Deferred[float]:
        """Add ``by`` to the decimal number in a key. The result is the sum."""
        return self._add(IncrFloat(key, by, fence))

    def append(
        self, key: Text, value: Text, *, offset: int | None = None, fence: Fence | None = None
    ) -> Deferred[int]:
        """Write bytes at the end of a value, or at ``offset``. The result is its new length."""
        return self._add(Append(key, value, offset, fence))

    def copy(
        self,
        source: Text,
        target: Text,
        *,
        move: bool = False,
        replace: bool = True,
        fence: Fence | None = None,
    ) -> Deferred[bool]:
        """Copy or move a key with its TTL. The result says whether ``target`` was written."""
        return self._add(Copy(source, target, move, replace, fence))

    def expire(
        self, key: Text, ttl: Seconds | None, *, fence: Fence | None = None
    ) -> Deferred[bool]:
        """Set or remove the TTL of a key. The result says whether the key exists."""
        return self._add(Expire(key, ttl, fence))

    @overload
    def add(self, operation: Operation) -> Deferred[Any]: ...
    @overload
    def add(
        self,
        operation: Text,
        value: V | Text,
        *,
        ttl: Seconds | None = None,
        sliding: bool = False,
        bind: bool = False,
        fence: Fence | None = None,
    ) -> Deferred[bool]: ...
    def add(self, operation: Any, value: object = _NO_VALUE, **options: Any) -> Deferred[Any]:
        """Write a key unless it exists, or add an operation object to the pipeline.

        - ``add(key, value)`` writes a missing key. The result says whether the key was written.
        - ``add(operation)`` takes any operation, such as ``Incr("hits")``. The result is the same
          as in :meth:`Client.batch`.
        """
        if value is _NO_VALUE and not options:
            return self._add(operation)
        return self._add(Set(operation, value, if_mod_rev=0, **options), _Added())

    def __len__(self) -> int:
        """Return the number of commands that were not sent yet."""
        return len(self._commands)

    def _add(self, operation: Operation, deferred: Deferred[Any] | None = None) -> Deferred[Any]:
        [checked] = operations_of([operation])
        fields = checked.fields(self._codec)  # raises if it cannot be encoded
        size = sum(len(value) for value in fields.values() if isinstance(value, bytes))
        deferred = deferred or Deferred()
        self._commands.append((operation, deferred, _OVERHEAD_BYTES + size))
        return deferred

    @contextmanager
    def _next_batch(self) -> Iterator[tuple[list[Operation], list[Outcome]]]:
        """Take the next batch of commands. The caller sends it, and fills the list of outcomes.

        Commands are put back for another attempt in two cases. If the request was too large, the
        whole batch is put back. If the reply had no room for the last reads, these reads are put
        back. After any other failure of the whole batch, the remaining commands are not sent.
        """
        count = 0
        size = 0
        for _, _, command_bytes in self._commands[:OPERATIONS_MAX]:
            size += command_bytes
            if count and size > self._batch_bytes_max:
                break
            count += 1
        batch = self._commands[:count]
        del self._commands[:count]
        outcomes: list[Outcome] = []
        try:
            operations = [operation for operation, _, _ in batch]
            yield operations, outcomes
            done = _count_done(operations, outcomes)
            self._commands[:0] = batch[done:]
            del outcomes[done:]
        except RequestError as error:
            if isinstance(error, TooLarge) and count > 1:
                self._batch_bytes_max = sum(size for _, _, size in batch) // 2
                self._commands[:0] = batch
                return
            unsent = DefiniteError("not sent, because an earlier batch of the pipeline failed")
            outcomes = [*[error] * count, *[unsent] * len(self._commands)]
            batch += self._commands
            self._commands.clear()
            raise
        finally:
            for (_, deferred, _), outcome in zip(batch, outcomes, strict=False):
                deferred._settle(outcome)  # noqa: SLF001 - of this module


def _count_done(operations: Sequence[Operation], outcomes: Sequence[Outcome]) -> int:
    """Return how many commands at the start of a batch need not be sent again.

    If a value did not fit in the reply, its read and all later reads are sent again. A read that is
    followed by a write is never sent again, because it would then see that write.
    """
    has_values = False
    first = len(operations)
    for position, (operation, outcome) in enumerate(zip(operations, outcomes, strict=True)):
        if not isinstance(operation, Get):
            first = len(operations)
        elif isinstance(outcome, TooLarge) and has_values:
            first = min(first, position)
        has_values = has_values or isinstance(outcome, Record)
    return first


class Pipeline(_Collected[V]):
    """Collects commands in a ``with`` block and sends them in order at its end.

    If the block raises an exception, nothing is sent.
    """

    def __enter__(self) -> Self:
        """Return the pipeline."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Send the collected commands."""
        if kind is None:
            self.send()

    def send(self) -> None:
        """Send the commands collected so far.

        Raises:
            RequestError: A batch failed as a whole. All of its commands have this error as their
                outcome. The batches after it were not sent.
        """
        while self._commands:
            with self._next_batch() as (operations, outcomes):
                outcomes.extend(self._perform(operations))


class AsyncPipeline(_Collected[V]):
    """Collects commands in an ``async with`` block and sends them in order at its end.

    If the block raises an exception, nothing is sent.
    """

    async def __aenter__(self) -> Self:
        """Return the pipeline."""
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Send the collected commands."""
        if kind is None:
            await self.send()

    async def send(self) -> None:
        """Send the commands collected so far."""
        while self._commands:
            with self._next_batch() as (operations, outcomes):
                outcomes.extend(await self._perform(operations))
