"""Records the operations of clients as a history, which the checker can judge.

Every operation that was begun is recorded, also one whose answer never came: a write that is
missing in the history could be the one that explains a read.
"""

import itertools
import threading
import time
from collections.abc import Callable
from typing import Any, BinaryIO, Literal, Protocol, TypeAlias, TypeVar

from raftcache.client import Conflict, DefiniteError, IndefiniteError, Record, Written

from ...checker import history
from ...checker.history import UNCHANGING, Arguments, Header, HistoryWriter, Operation, Result, text

Text: TypeAlias = str | bytes
T = TypeVar("T")
UNRECORDED_PREFIX = "unrecorded/"
"""Follows the prefix of a load while the recording is paused, to leave the recorded keys alone."""
__tracebackhide__ = True
"""For pytest: a test that fails shows its own lines, not those of this file."""


class Recordable(Protocol):
    """The methods of a client that are recorded; ``raftcache.client.Client`` has them."""

    def get_record(self, key: Text) -> Record | None:
        """Read a key."""

    def write(
        self,
        key: Text,
        value: Text,
        *,
        if_mod_rev: int | None = None,
        if_value: Text | None = None,
    ) -> Written:
        """Write a key."""

    def delete(
        self, key: Text, *, if_mod_rev: int | None = None, if_value: Text | None = None
    ) -> bool:
        """Delete a key."""

    def incr(self, key: Text, by: int = 1) -> int:
        """Add to a number."""


class HistoryRecorder:
    """Collects the operations of several clients, from any thread, and writes them to a file."""

    def __init__(self, header: Header | None = None, file: BinaryIO | None = None) -> None:
        self.header = Header() if header is None else header
        self.operations: list[Operation] = []
        self.acknowledged = 0
        """Writes that were acknowledged."""
        self.unknown = 0
        """Writes with an unknown outcome."""
        self.in_progress: dict[int, str] = {}
        """Operations that have begun and not ended, by number."""
        self.is_paused = False
        """Whether the clients use a :class:`DiscardingRecorder` instead, to bound the memory."""
        self.pauses_ms: list[tuple[float, float]] = []
        """The start and the end of each finished pause."""
        self.unrecorded_ms: list[tuple[float, float]] = []
        """The periods of the pauses in which writes were acknowledged."""
        self._paused_ms = 0.0
        self._longest_gap_ms = 0.0
        self._writer = None if file is None else HistoryWriter(file, self.header)
        self._numbers = itertools.count()
        self._lock = threading.Lock()

    @property
    def keys(self) -> list[Text]:
        """The keys of all operations, except keys of collections, in order of first use."""
        with self._lock:
            singles = [single for whole in self.operations for single in history.executed(whole)]
        found = dict.fromkeys(
            key
            for single in singles
            for key in (single.key, single.args.target)
            if key and single.op not in history.ON_COLLECTIONS
        )
        return [key if isinstance(key, str) else key.b64 for key in found]

    def pause(self) -> None:
        """Ask the clients to record nothing until :meth:`resume`."""
        self._paused_ms = time.monotonic() * 1_000
        self._longest_gap_ms = 0.0
        self.is_paused = True

    def resume(self) -> None:
        """End a pause."""
        self.pauses_ms.append((self._paused_ms, time.monotonic() * 1_000))
        self.is_paused = False

    def note_unrecorded_write(self) -> None:
        """Note that a write of a pause was acknowledged, perhaps after its end.

        Only the longest gap so far begins a new period. That keeps the worst outage of the pause.
        """
        with self._lock:
            first_ms = now_ms = time.monotonic() * 1_000
            if self.unrecorded_ms and self.unrecorded_ms[-1][0] >= self._paused_ms:
                gap_ms = now_ms - self.unrecorded_ms[-1][1]
                if gap_ms <= self._longest_gap_ms:
                    first_ms, _ = self.unrecorded_ms.pop()
                self._longest_gap_ms = max(self._longest_gap_ms, gap_ms)
            self.unrecorded_ms.append((first_ms, now_ms))

    def record(
        self,
        client: str,
        op: str,
        key: Text,
        args: Arguments,
        call: Callable[[], T],
        result: Callable[[Any], Result] = lambda answer: answer,
        *,
        call_ns: int | None = None,
    ) -> T:
        """Call a client, record the operation, and return the answer or raise the error.

        Args:
            client: name of the client.
            op: name of the operation in the history.
            key: its key; empty if there is none.
            args: its arguments.
            call: calls the client.
            result: converts the answer for the history, unless it is a result already.
            call_ns: when the operation began, if it was before this call.
        """
        number = next(self._numbers)
        with self._lock:
            self.in_progress[number] = f"{client}: {op} {key!r}"
        call_ns = time.monotonic_ns() if call_ns is None else call_ns
        outcome: Literal["ok", "failed", "unknown"] = "unknown"
        error = None
        node = None
        found = Result()
        try:
            answer = call()
            outcome, found = "ok", result(answer)
        except DefiniteError as refusal:
            outcome, error, node = "failed", refusal.code, refusal.node
            if isinstance(refusal, Conflict):
                found = _state_at_conflict(refusal)
            raise
        except IndefiniteError as failure:
            error, node = failure.code, failure.node
            raise
        finally:
            # After any other exception, too: the operation was begun and may have taken effect.
            operation = Operation(
                client=client,
                op=op,  # type: ignore[arg-type]  # the callers use the names of the history format
                key=as_text(key),
                args=args,
                outcome=outcome,
                call_ns=call_ns,
                return_ns=time.monotonic_ns(),
                result=found,
                error=error,
                node=node,
            )
            self._add(number, operation)
        return answer

    def _add(self, number: int, operation: Operation) -> None:
        with self._lock:
            del self.in_progress[number]
            self.operations.append(operation)
            if operation.op not in UNCHANGING:
                self.acknowledged += operation.outcome == "ok"
                self.unknown += operation.outcome == "unknown"
            if self._writer is not None:
                self._writer.write(operation)


class DiscardingRecorder(HistoryRecorder):
    """Keeps no operation, and only tells a paused recorder when a write was acknowledged."""

    def __init__(self, paused: HistoryRecorder) -> None:
        super().__init__()
        self._paused = paused

    def _add(self, number: int, operation: Operation) -> None:
        del self.in_progress[number]
        if operation.outcome == "ok" and operation.op not in UNCHANGING:
            self._paused.note_unrecorded_write()


class RecordingClient:
    """A client whose operations are recorded; it returns and raises what the inner client does."""

    def __init__(self, name: str, client: Recordable, recording: HistoryRecorder) -> None:
        self.name = name
        self._client = client
        self._recording = recording

    def __repr__(self) -> str:
        """Name the client whose operations are recorded."""
        return f"<{type(self).__name__} {self.name} of {self._client!r}>"

    def get(self, key: Text) -> bytes | None:
        """Return a key's value, or None when there is no such key."""
        record = self.get_record(key)
        return None if record is None else record.value

    def get_record(self, key: Text) -> Record | None:
        """Return a key's value and revisions, or None when there is no such key."""
        return self._recording.record(
            self.name, "get", key, Arguments(), lambda: self._client.get_record(key), result_of
        )

    def set(
        self,
        key: Text,
        value: Text,
        *,
        if_mod_rev: int | None = None,
        if_value: Text | None = None,
    ) -> int:
        """Write a key, optionally with conditions; return its new revision."""
        return self.write(key, value, if_mod_rev=if_mod_rev, if_value=if_value).mod_rev

    def write(
        self,
        key: Text,
        value: Text,
        *,
        if_mod_rev: int | None = None,
        if_value: Text | None = None,
    ) -> Written:
        """Write a key as :meth:`set` does; return also whether the key is new."""
        return self._recording.record(
            self.name,
            "set",
            key,
            Arguments(
                value=as_text(value), if_mod_rev=if_mod_rev, if_value=_optional_text(if_value)
            ),
            lambda: self._client.write(key, value, if_mod_rev=if_mod_rev, if_value=if_value),
            written_result,
        )

    def delete(
        self, key: Text, *, if_mod_rev: int | None = None, if_value: Text | None = None
    ) -> bool:
        """Delete a key, optionally with conditions; return whether the key existed."""
        return self._recording.record(
            self.name,
            "delete",
            key,
            Arguments(if_mod_rev=if_mod_rev, if_value=_optional_text(if_value)),
            lambda: self._client.delete(key, if_mod_rev=if_mod_rev, if_value=if_value),
            lambda deleted: Result(deleted=deleted),
        )

    def incr(self, key: Text, by: int = 1) -> int:
        """Add to the number in a key and return the sum."""
        return self._recording.record(
            self.name,
            "incr",
            key,
            Arguments(by=by),
            lambda: self._client.incr(key, by),
            lambda total: Result(value=str(total)),
        )


def result_of(record: Record | None) -> Result:
    """Return the result of a read for the history."""
    if record is None:
        return Result(found=False)
    return Result(
        found=True,
        value=text(record.value),
        mod_rev=record.mod_rev,
        create_rev=record.create_rev,
        key_version=record.key_version,
    )


def written_result(written: Written) -> Result:
    """Return the result of a write for the history."""
    return Result(mod_rev=written.mod_rev, created=written.created)


def as_text(data: Text) -> history.Text:
    """Return a key or value as the history has it."""
    return text(data.encode() if isinstance(data, str) else data)


def _optional_text(data: Text | None) -> history.Text | None:
    return None if data is None else as_text(data)


def _state_at_conflict(refusal: Conflict) -> Result:
    """Return the state of the key that made a condition fail."""
    if refusal.mod_rev == 0:
        return Result(found=False)
    value = None if refusal.value is None else text(refusal.value)
    return Result(found=True, value=value, mod_rev=refusal.mod_rev)
