"""The writes that nobody waits for. A thread sends them in order, in a session of its own."""

import atexit
import time
from _queue import Empty, SimpleQueue
from _thread import RLock
from collections import deque
from collections.abc import Sequence
from contextlib import closing, suppress
from itertools import accumulate, islice, takewhile
from typing import Any, Final

import msgspec

from ...errors import (
    NO_ANSWER,
    REFUSALS,
    DefiniteError,
    RequestError,
    Timeout,
    Unreachable,
    Unsupported,
)
from ..forks import generation
from ..requests.clock import now_ms
from ..requests.listeners import logger
from ..requests.prefixes import keys_used
from ..requests.routing import Routing
from ..requests.steps import Pause, Steps, run_steps
from ..requests.wire_format import Fields, error_of
from .blocking_session import BlockingSessionManager
from .blocking_transport import BlockingTransport
from .session_manager import NO_CHANGE
from .threads import start
from .transport import run_blocking

COLLECT_MS: Final = 10
SEND_MS: Final = 2_000
"""A write is neither sent nor repeated later than this after its call."""
ANSWER_MS: Final = 500
"""A write with less time left is dropped, because its outcome would often be unknown."""
BYTES_MAX: Final = 32 * 1024 * 1024
REPAIRS_MAX: Final = 10_000
LOG_PAUSE_MS: Final = 10_000
_OVERHEAD_BYTES: Final = 500
_BATCH_OPS: Final = 999


class _Write(msgspec.Struct, gc=False):
    key: bytes
    ops: Sequence[Fields]
    repair: Sequence[Fields]
    size: int
    called_ms: float
    next_repair: Sequence[Fields] = ()
    """The repair of the next write of this key, for which the queue had no room."""


class WriteQueue:
    """The queue and its thread. Calls that use the key of a queued write wait for its outcome."""

    def __init__(self, known: Routing, ttl_ms: int, *, exactly_once: bool) -> None:
        routing = Routing(known.endpoints, leader=known.leader, key=known.key)
        self._transport = BlockingTransport(routing, lambda: True)
        self._sessions = BlockingSessionManager(
            [*known.endpoints], known.key, [], ttl_ms, exactly_once=exactly_once
        )
        self._lock = RLock()  # Nothing is called under it, so no signal handler runs there.
        self._writes: deque[_Write] = deque()
        self._last: dict[bytes, int] = {}
        """The number of the last queued write of each key."""
        self._repairs: dict[bytes, Sequence[Fields]] = {}
        """What must be sent after the failed write of a key, before calls can use that key."""
        self._bytes = self._queued = self._ended = self._wanted = self.written = self.failed = 0
        self._log_at_ms = 0.0
        self._is_closing = self._has_stopped = False
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        self._sessions.keepalive.worker.wake()  # Python 3.12.0 to 3.12.2 start no thread at exit.
        start(self._run, "raftcache-writes")
        atexit.register(self._at_exit, generation())

    def put(self, ops: Sequence[Fields], repair: Sequence[Fields]) -> None:
        """Queue a write and what is sent with it. If it fails, send ``repair``, however late."""
        size = sum([len(op["key"]) + len(op.get("value", "")) + _OVERHEAD_BYTES for op in ops])
        write = _Write(ops[0]["key"], ops, repair, size, now_ms())
        with self._lock:
            is_first, has_room = not self._writes, self._bytes + size <= BYTES_MAX
            if has_room:
                self._last[write.key] = self._queued = self._queued + 1
                self._bytes += size
                self._writes += (write,)
            elif repair and write.key in self._last:
                self._writes[self._last[write.key] - self._ended - 1].next_repair = repair
        if not has_room:
            self._count(write, DefiniteError("it was dropped, because the queue is full"))
        if is_first:
            self._wakeups.put(None)

    def keys_of(self, request: Fields) -> list[bytes]:
        """Return the keys for which a request has to wait."""
        keys = keys_used(request, self._last) if self._last else []
        return keys + keys_used(request, self._repairs) if self._repairs else keys

    def wait(self, keys: list[bytes] | None, deadline_ms: float) -> Steps[None]:
        """Wait for the writes of these keys. None: for all so far, or for the end after `close`."""
        last = self._queued if keys is None else max(self._last.get(key, 0) for key in keys)
        self._wanted, began_ms = max(self._wanted, last), now_ms()
        self._wakeups.put(None)
        while not self._has_stopped and (
            self._is_closing or self._ended < last or self._repairs.keys() & (keys or ())
        ):
            if now_ms() >= deadline_ms:
                message = "earlier writes with wait=False were not finished by the deadline"
                raise Unreachable(f"nothing was sent: {message}") if keys else Timeout(message)
            yield Pause(min(0.0005 + (now_ms() - began_ms) / 8_000, 0.02))

    def finish(self) -> Steps[None]:
        """Wait for all writes, which ends in time even in an outage."""
        with suppress(Timeout):
            yield from self.wait(None, now_ms() + 3 * SEND_MS)

    def close(self) -> None:
        """Let the thread send the queued writes and stop. This does not wait."""
        self._is_closing = True
        self._wakeups.put(None)

    def _at_exit(self, created_in: int) -> None:
        if created_in == generation():
            run_steps(self._finish_with_repairs(), lambda pause: time.sleep(pause.seconds))

    def _finish_with_repairs(self) -> Steps[None]:
        """Wait as after `close`, but leave the queue open for other exit functions."""
        yield from self.finish()
        if keys := [*self._repairs]:
            with suppress(Unreachable):
                yield from self.wait(keys, now_ms() + SEND_MS)

    def _run(self) -> None:
        with closing(self._transport), closing(self._sessions.keepalive):
            while self._writes or not self._is_closing:
                with suppress(Empty):
                    self._wakeups.get(True, self._step())
            self._repair(ANSWER_MS)
            run_blocking(self._sessions.close(self._transport))
        atexit.unregister(self._at_exit)
        self._has_stopped = True

    def _step(self) -> float:
        """Do what is due, and return the seconds until the next step."""
        writes = self._writes
        is_answered = self._repair(SEND_MS)
        while writes and now_ms() > writes[0].called_ms + SEND_MS - ANSWER_MS:
            self._end([DefiniteError("it was dropped, because it could not be sent in time")])
        if not is_answered or not writes:  # an interrupted `put` may not wake this thread
            return 0.01 if self._repairs or self._is_closing else 1.0
        left_ms = writes[0].called_ms + COLLECT_MS - now_ms()
        if left_ms > 0 and self._wanted <= self._ended and not self._is_closing:
            return left_ms / 1_000
        batch = [*writes][:_BATCH_OPS]
        sizes = accumulate(write.size for write in batch)
        count = len([*takewhile(lambda size: size <= _BATCH_OPS * _OVERHEAD_BYTES, sizes)])
        self._send(batch[: count or 1])
        return 0

    def _send(self, batch: list[_Write]) -> None:
        ops = [op for write in batch for op in write.ops]
        try:
            results = self._request(ops, batch[0].called_ms + SEND_MS)
        except RequestError as error:
            if isinstance(error, (*REFUSALS, Unsupported)) and (middle := len(batch) // 2):
                self._send(batch[:middle])  # some of them may be accepted
                self._send(batch[middle:])
            else:
                self._end([error] * len(batch))
        else:
            firsts = accumulate([len(write.ops) for write in batch[:-1]], initial=0)
            self._end([None if results[at]["ok"] else error_of(results[at]) for at in firsts])

    def _request(self, ops: list[Fields], deadline_ms: float, *, is_repair: bool = False) -> Any:
        spec = msgspec.structs.replace(NO_CHANGE, fields={"ops": ops})
        numbered = self._sessions.number_in_last(spec.fields) if is_repair else None
        sending = self._sessions.send(self._transport, spec, deadline_ms, numbered)
        return run_blocking(sending)["results"]

    def _end(self, errors: Sequence[RequestError | None]) -> None:
        """Remove the first writes from the queue, with these outcomes."""
        for error in errors:
            self._count(write := self._writes[0], error)
            with self._lock:
                if write.next_repair:
                    self._repairs[write.key] = write.next_repair
                del self._writes[0]
                self._bytes -= write.size
                self._ended += 1
                if self._last[write.key] == self._ended:
                    del self._last[write.key]

    def _count(self, write: _Write, error: RequestError | None) -> None:
        if error is None:
            self.written += 1
            self._repairs.pop(write.key, None)
            return
        with self._lock:
            self.failed += 1
        is_unknown = not isinstance(error, DefiniteError)  # then a later write makes it invalid
        if is_unknown or (write.repair and len(self._repairs) < REPAIRS_MAX):
            self._repairs[write.key] = write.repair
        if now_ms() >= self._log_at_ms:
            self._log_at_ms = now_ms() + LOG_PAUSE_MS
            message = "the write of %.48r with wait=False failed (%d so far): %s"
            logger().warning(message, write.key, self.failed, error)

    def _repair(self, timeout_ms: float) -> bool:
        """Send the repairs; return False if the cluster does not answer.

        Those that are added meanwhile wait for the next call. A full queue adds one with each
        write, and would never be sent otherwise.
        """
        due = iter([*self._repairs])
        while keys := [*islice(due, 100)]:
            ops = [op for key in keys for op in self._repairs[key]]
            # A cluster that has no room for the other operations still accepts deletions.
            for tried in (ops, [op for op in ops if op["op"] == "delete"]):
                deadline_ms = now_ms() + timeout_ms
                try:
                    self._request(tried or NO_CHANGE.fields["ops"], deadline_ms, is_repair=True)
                    break
                except RequestError as error:
                    if isinstance(error, NO_ANSWER):
                        return False
            for key in keys:
                del self._repairs[key]
        return True
