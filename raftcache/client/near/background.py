"""The two threads that the near caches of a client share, each with connections of its own.

One follows the watches. The other one works only while a near cache is read: it renews the proof
that the entries are current, and reports the keys that were read from memory by reading them in the
cluster. That restarts sliding times to live, and counts as use for eviction.

Callers do not depend on either thread: without a proof, they ask the cluster and so obtain one.
An asyncio client uses threads, too, because its event loop may be busy or replaced.
"""

from typing import Any, Final

from raftcache.client.connections.blocking.background_transport import BackgroundTransport
from raftcache.client.connections.blocking.transport import Interrupted
from raftcache.client.forks import process_lock
from raftcache.client.requests.clock import left, now_ms, now_s
from raftcache.client.requests.routing import RoutedCall, Routing
from raftcache.client.requests.steps import Steps, Within, run_steps
from raftcache.client.shared_polls import SharedPolls
from raftcache.client.watch import HOLD_MS
from raftcache.errors import RequestError

from . import reads
from .memory import ROUND_S, Memory

REQUEST_S: Final = 2.0
"""On a fast link, the timeout of a renewal, a report, or a poll after the node has held it."""
RETRY_S: Final = 0.25
"""The pause after a renewal that has failed."""
ROUND_S_MIN: Final = 0.01
"""The shortest pause between renewals, however small ``max_age`` is."""


class _Watches(SharedPolls[reads.Group]):
    """Follows the changes of all ``memories``, which other threads add and remove."""

    def __init__(self, routing: Routing, memories: set[Memory]) -> None:
        super().__init__("raftcache-near-watch", routing)
        self._memories = memories

    def _watchers(self) -> list[reads.Group]:
        return reads.groups(self._memories.copy())

    def _poll(self, watcher: reads.Group) -> Steps[bool]:
        return reads.poll(watcher, self.routing.nodes.round_trip.extend_s(REQUEST_S), HOLD_MS)


class _Renewals(BackgroundTransport):
    """Renews the proofs of the ``memories`` that are read, and reports their reads, together."""

    def __init__(self, routing: Routing, memories: set[Memory]) -> None:
        super().__init__("raftcache-near-renewal", routing.endpoints, routing.key)
        self._memories = memories
        self._round_trip = routing.nodes.round_trip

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
        self._watches = _Watches(routing, self._memories)
        self._renewals = _Renewals(routing, self._memories)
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
        self._watches.wake()
        self._renewals.worker.wake()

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
