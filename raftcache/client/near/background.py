"""The two threads that the near caches of a client share, each with connections of its own.

One follows the watches. The other one works only while a near cache is read: it renews the proof
that the entries are current, and reports the keys that were read from memory by reading them in the
cluster. That restarts sliding times to live, and counts as use for eviction.

Callers do not depend on either thread: without a proof, they ask the cluster and so obtain one.
An asyncio client uses threads, too, because its event loop may be busy or replaced.
"""

from contextlib import closing, suppress
from typing import Any, Final, cast

from raftcache.client.connections.blocking.background_transport import BackgroundTransport
from raftcache.client.connections.blocking.transport import CHECK_MS, Interrupted
from raftcache.client.connections.shared.connection import Connection
from raftcache.client.forks import process_lock
from raftcache.client.requests import wire_format
from raftcache.client.requests.clock import left, now_ms, now_s
from raftcache.client.requests.members import MEMBERS_ID
from raftcache.client.requests.routing import Kind, RoutedCall, Routing
from raftcache.client.requests.steps import Steps, Within, run_steps
from raftcache.client.watch import HOLD_MS, POLL_MS
from raftcache.errors import RequestError

from . import reads
from .memory import ROUND_S, Memory

REQUEST_S: Final = 2.0
"""On a fast link, the timeout of a renewal, a report, or a poll after the node has held it."""
RETRY_S: Final = 0.25
"""The pause after a request that has failed."""
ROUND_S_MIN: Final = 0.01
"""The shortest pause between renewals, however small ``max_age`` is."""


class _Thread(BackgroundTransport):
    """Works for all ``memories``, which other threads add and remove."""

    def __init__(self, name: str, routing: Routing, memories: set[Memory]) -> None:
        super().__init__(name, routing.endpoints, routing.key)
        self._memories = memories
        self._round_trip = routing.nodes.round_trip

    def wake(self) -> None:
        self.worker.wake()


class _Watches(_Thread):
    """Keeps a poll of each group of memories waiting at one node, all over one connection."""

    def _on_idle(self) -> float | None:
        with suppress(RequestError, Interrupted):
            deadline_ms = now_ms() + self._round_trip.extend(POLL_MS)
            self.send(RoutedCall(self.routing, Kind.READ, deadline_ms, any_node=True), "ping", {})
            if (connection := self.take(self.last_endpoint)) is not None:
                with closing(connection), suppress(RequestError):
                    self._follow(connection)
                self.routing.on_trouble(connection.endpoint, now_ms())
        return RETRY_S

    def _follow(self, connection: Connection) -> None:
        """Poll until the node fails or the thread is closed."""
        polls: dict[int, tuple[reads.Group, Steps[bool], float]] = {}
        while not connection.has_ended():
            self.check_cancelled()
            waiting = {group for group, _, _ in polls.values()}
            for group in set(reads.groups(list(self._memories.copy()))) - waiting:
                seconds = self._round_trip.extend_s(REQUEST_S)
                steps = reads.poll(group, seconds, HOLD_MS)
                request_id = self.next_id()
                fields = cast("Within", next(steps)).spec.fields
                is_named = self.routing.nodes.ask(connection, None, now_ms())
                request = wire_format.encode_request(
                    "watch", fields, request_id=request_id, timeout_ms=POLL_MS
                )
                if is_named and connection.try_send(request):
                    polls[request_id] = group, steps, now_s() + HOLD_MS / 1_000 + seconds
            connection.wait(CHECK_MS)
            while (frame := connection.receive()) is not None:
                reply = wire_format.decode_reply(frame) or {}
                if reply.get("id") == MEMBERS_ID:
                    self.routing.nodes.learn(reply)
                elif reply.get("id") in polls:
                    _, steps, _ = polls.pop(reply["id"])
                    with suppress(StopIteration):
                        steps.send(reply) if reply["ok"] else steps.throw(
                            wire_format.error_of(reply)
                        )
            if any(left(deadline) == 0 for _, _, deadline in polls.values()):
                return


class _Renewals(_Thread):
    """Renews the proofs of the memories that are read, and reports their reads, together."""

    def _on_idle(self) -> float | None:
        began = now_s()
        wanted = {}
        next_rounds = []
        for memory in self._memories.copy():
            period = max(ROUND_S_MIN, min(ROUND_S, memory.max_age * 0.4))
            if began >= memory.round_began + period / 2:  # early, to share the request of another
                if (work := memory.next_round()) is None:
                    continue
                memory.round_began = began
                keys, needs_proof = work
                if keys or needs_proof:
                    wanted[memory] = keys
            next_rounds.append(memory.round_began + period)
        try:
            seconds = self._round_trip.extend_s(REQUEST_S)
            steps = reads.read_all(wanted, seconds, self._round_trip, for_caller=False)
            run_steps(steps, self._send_step)
        except (RequestError, Interrupted):
            return RETRY_S
        return max(ROUND_S_MIN, left(min(next_rounds))) if next_rounds else None

    def _send_step(self, step: Within) -> Any:
        call = RoutedCall(self.routing, step.spec.kind, now_ms() + step.seconds * 1_000)
        return step.spec.read(self.send(call, step.spec.op, step.spec.fields))


class Background:
    """The threads of the near caches of a client. They end with the last cache, or the client."""

    def __init__(self, routing: Routing) -> None:
        self._memories: set[Memory] = set()
        self._watches = _Watches("raftcache-near-watch", routing, self._memories)
        self._renewals = _Renewals("raftcache-near-renewal", routing, self._memories)
        self._is_watching = False
        self._is_closed = False

    @property
    def is_closed(self) -> bool:
        """Whether the threads were stopped, or belong to a parent process."""
        return self._is_closed or self._watches.is_inherited

    def add(self, memory: Memory) -> None:
        """Keep a memory current from now on. The caller holds the lock of the process."""
        self._memories.add(memory)

    def drop(self, key: bytes) -> None:
        """Let the next read of a key ask the cluster."""
        for memory in [] if self.is_closed else self._memories.copy():
            if key.startswith(memory.prefix):
                memory.drop(key)

    def wake(self) -> None:
        """Start the threads, or resume the renewals."""
        if not self._is_watching:  # that thread is never idle, so more jobs would pile up
            self._watches.wake()
            self._is_watching = True
        self._renewals.wake()

    def remove(self, memory: Memory, *, wait: bool = True) -> None:
        """Stop working for a memory and empty it; after a fork, this has no effect."""
        if self._watches.is_inherited:
            return
        with process_lock():
            self._memories.discard(memory)
            self._is_closed = is_closed = self._is_closed or not self._memories
        if is_closed:
            self.close(wait=wait and not memory.is_locked_by_caller)
        memory.stop()

    def close(self, *, wait: bool = True) -> None:
        """End the threads and empty all memories; after a fork, this has no effect."""
        if self._watches.is_inherited:
            return
        self._is_closed = True
        memories = self._memories.copy()
        self._memories.clear()
        # The threads need the locks of the memories.
        wait = wait and not any(memory.is_locked_by_caller for memory in memories)
        self._watches.close(wait=wait)
        self._renewals.close(wait=wait)
        for memory in memories:
            memory.stop()
