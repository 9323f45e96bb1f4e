"""The fast path of the asyncio client: sends a request without creating a task.

Nearly every call succeeds with this first attempt, and gets its result as soon as the reply
arrives. Otherwise a task takes over the call, including the request in flight. The blocking client
has a module of the same name.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

from raftcache.client.connections.shared.session_manager import Numbered, SessionManager
from raftcache.client.connections.shared.transport import DIRECT_WAIT_MS
from raftcache.client.requests import maps, wire_format
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.interruptions import raise_if_interruption
from raftcache.client.requests.response_times import work_ms
from raftcache.client.requests.routing import Kind, OkReply
from raftcache.client.requests.sessions import AllocatedNumbers
from raftcache.client.requests.specs import RequestSpec

from .callbacks import Timer, when_done
from .connection import Report
from .transport import AsyncTransport, FirstRequest

WORK_MS_MAX: Final = 10
"""A request that needs more time has a task, so that later requests know that they wait for it."""

Deliver: TypeAlias = Callable[[maps.Result | BaseException], None]
"""Receives the successful reply or the error. It is called again if it has raised an exception."""

_READ = Kind.READ
_ONCE = Kind.ONCE


def is_last_callback(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether the event loop is known to have no other callback ready to run.

    No other call can then join a batch, so there is no reason to delay the current call.
    """
    return not getattr(loop, "_ready", True)


def _is_complete(reply: maps.Result) -> bool:
    """Return whether each write of a numbered request has succeeded, and has its result."""
    return all(
        result["ok"] and "reply_dropped" not in result for result in reply.get("results", [reply])
    )


class _Attempt(FirstRequest):
    spec: RequestSpec[Any]
    deadline_ms: float
    work_ms: float
    numbered: Numbered | None
    deliver: Deliver

    def release(self) -> None:
        """Settle the sequence numbers. After the next ``ack``, the cluster rejects a late copy."""
        if self.numbered is not None:
            self.numbered.numbers.settle()

    def finish(self, outcome: maps.Result | BaseException) -> None:
        """Deliver the outcome of the call, after releasing its sequence numbers and request id.

        A task that was interrupted may not have released them.
        """
        self.release()
        self.connection.forget(self.id)
        self.deliver(outcome)


class AsyncDirectCalls:
    """The calls of a client that have no task."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, transport: AsyncTransport, sessions: SessionManager
    ) -> None:
        self._loop = loop
        self._transport = transport
        self._sessions = sessions
        self._routing = transport.routing
        self._attempts: dict[int, _Attempt] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer_ms = 0.0
        """When tasks take over the calls that are in flight then. A timer for each is slower."""

    def send(self, spec: RequestSpec[Any], deadline_ms: float, deliver: Deliver) -> bool:
        """Send a call for the leader if that is possible at once; return whether it was sent."""
        request_id = self._transport.next_id()
        is_numbered = spec.kind is not _READ and self._sessions.exactly_once
        numbers = AllocatedNumbers() if is_numbered else None
        try:
            if self._try(request_id, numbers, spec, deadline_ms, deliver):
                return True
            self._withdraw(request_id, numbers)
        except BaseException:  # from a signal handler: nobody waits for the call
            self._withdraw(request_id, numbers)
            raise
        return False

    def _try(
        self,
        request_id: int,
        numbers: AllocatedNumbers | None,
        spec: RequestSpec[Any],
        deadline_ms: float,
        deliver: Deliver,
    ) -> bool:
        routing = self._routing
        kind = spec.kind
        fields = spec.fields
        now = now_ms()
        connection = self._transport.connections.get(routing.steady_endpoint(now, any_node=False))
        work = work_ms(fields) + routing.work_ms
        numbered = None
        if connection is None or work > WORK_MS_MAX or deadline_ms < now + DIRECT_WAIT_MS:
            return False
        if numbers is not None:
            if (numbered := self._sessions.try_number(fields, numbers)) is None:
                return False
            kind = _ONCE
            fields = numbered.fields
        elif kind is not _READ and connection.has_ended():  # the write could not be retried
            return False
        timeout_ms = routing.timeout_ms(kind, connection.endpoint, deadline_ms - now, work)
        try:
            request = wire_format.encode_request(
                spec.op, fields, request_id=request_id, timeout_ms=timeout_ms
            )
        except Exception as error:  # noqa: BLE001 - the caller gets this error in the usual way
            raise_if_interruption(error)
            return False
        if now >= self._timer_ms:
            Timer(self._loop, DIRECT_WAIT_MS / 1_000, self.continue_all)
            self._timer_ms = now + DIRECT_WAIT_MS
        self._attempts[request_id] = _Attempt(
            request_id, connection, now, [], spec, deadline_ms, work, numbered, deliver
        )
        return connection.send_now(request_id, request, self._on_outcome, now)

    def _withdraw(self, request_id: int, numbers: AllocatedNumbers | None) -> None:
        self._attempts.pop(request_id, None)
        if numbers is not None:
            numbers.settle()

    def continue_all(self) -> set[asyncio.Task[None]]:
        """Let tasks continue the calls that are in flight, and return all tasks."""
        self._timer_ms = 0
        for request_id in list(self._attempts):
            self._start_task(request_id)
        return self._tasks

    def abandon(self) -> None:
        """Release the calls that were in flight when the loop was closed."""
        for attempt in self._attempts.values():
            attempt.release()

    def _on_outcome(self, report: Report) -> None:
        request_id, outcome, reply = report
        if (attempt := self._attempts.get(request_id)) is None:
            return
        attempt.reports.append(report)
        numbered = attempt.numbered
        if type(outcome) is not OkReply or (numbered and not _is_complete(reply)):
            self._start_task(request_id)
            return
        attempt.deliver(reply)  # first, because the caller waits for nothing else
        attempt.release()
        del self._attempts[request_id]
        routing = self._routing
        now = now_ms()
        routing.on_contact(attempt.connection.endpoint, outcome.leader, now, through_leader=True)
        taken_ms = now - attempt.sent_ms
        routing.nodes.round_trip.record(taken_ms)
        if numbered is not None or attempt.spec.kind is _READ:
            routing.response_times.learn(max(0, taken_ms - attempt.work_ms))

    def _start_task(self, request_id: int) -> None:
        task = self._loop.create_task(self._continue(request_id))
        when_done(task, partial(self._on_task_end, request_id))
        self._tasks.add(task)

    def _on_task_end(self, request_id: int, task: asyncio.Task[None]) -> None:
        """Forget a finished task, and start another task if its call is still waiting.

        That happens if a signal handler raises an exception before the task takes over the call.
        """
        self._tasks.discard(task)
        if request_id in self._attempts and not task.cancelled():
            self._start_task(request_id)

    async def _continue(self, request_id: int) -> None:
        if (attempt := self._attempts.get(request_id)) is None:
            return  # it has ended meanwhile, or has another task
        outcome: maps.Result | BaseException | None = None
        try:
            del self._attempts[request_id]
            try:
                outcome = await self._sessions.send(
                    self._transport, attempt.spec, attempt.deadline_ms, attempt.numbered, attempt
                )
            except BaseException as error:  # noqa: BLE001 - the caller must receive any error
                outcome = error
            attempt.finish(outcome)
        except BaseException as error:  # from a signal handler
            self._attempts.pop(request_id, None)
            attempt.finish(error if outcome is None else outcome)
            raise
