"""The two threads of a near cache, each with connections of its own.

One follows the watch. The other one works only while the near cache is read: it renews the proof
that the entries are current, and reports the keys that were read from memory by reading them in the
cluster. That restarts sliding times to live, and counts as use for eviction.

Callers do not depend on either thread: without a proof, they ask the cluster and so obtain one.
An asyncio client uses threads, too, because its event loop may be busy or replaced.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from ...errors import RequestError
from ..connections.background import BackgroundTransport
from ..connections.blocking_transport import Interrupted
from ..requests.clock import now_ms
from ..requests.routing import Call, Routing
from ..requests.steps import Steps, Within, run_steps
from ..watch import HOLD_MS, POLL_MS
from . import reads
from .memory import ROUND_S, Memory

REQUEST_S: Final = 2.0
"""The timeout of a renewal or a report."""
RETRY_S: Final = 0.25
"""The pause after a request that has failed."""
ROUND_S_MIN: Final = 0.01
"""The shortest pause between renewals, however small ``max_age`` is."""


class _Thread(BackgroundTransport):
    """Repeats steps that return the seconds until their next run, or None to wait for a job."""

    def __init__(
        self, name: str, routing: Routing, work: Callable[[], Steps[float | None]]
    ) -> None:
        super().__init__(name, routing.endpoints, routing.key)
        self._work = work

    def wake(self) -> None:
        self.worker.submit(lambda: None)

    def _on_idle(self) -> float | None:
        try:
            return run_steps(self._work(), self._send_step)
        except (RequestError, Interrupted):
            return RETRY_S

    def _send_step(self, step: Within) -> Any:
        spec, deadline_ms = step.spec, now_ms() + step.seconds * 1_000
        hold_ms = spec.fields.get("wait_ms", 0)
        call = Call(self.routing, spec.kind, deadline_ms, any_node=spec.any_node, hold_ms=hold_ms)
        return spec.read(self.perform(call, spec.op, spec.fields))


def _follow(memory: Memory) -> Steps[float | None]:
    yield from reads.poll(memory, POLL_MS / 1_000, HOLD_MS)
    return 0.0


def _renew(memory: Memory) -> Steps[float | None]:
    began, work = time.monotonic(), memory.next_round()
    if work is None:
        return None
    keys, needs_proof = work
    if keys:
        yield from reads.read_all(memory, keys, REQUEST_S, for_caller=False)
    elif needs_proof:
        yield from reads.read(memory, [], began + REQUEST_S, for_caller=False)
    return max(ROUND_S_MIN, began + min(ROUND_S, memory.max_age * 0.4) - time.monotonic())


class Background:
    """The threads of one memory. They start with the first :meth:`wake`."""

    def __init__(self, memory: Memory, routing: Routing) -> None:
        self._memory = memory
        self._watch = _Thread("raftcache-near-watch", routing, partial(_follow, memory))
        self._renewal = _Thread("raftcache-near-renewal", routing, partial(_renew, memory))

    @property
    def is_closed(self) -> bool:
        """Whether it was closed."""
        return self._watch.is_closed

    def wake(self) -> None:
        """Start the threads, or resume the renewals."""
        self._watch.wake()
        self._renewal.wake()

    def close(self, *, wait: bool = True) -> None:
        """End the threads and empty the memory; again, or after a fork, this has no effect."""
        if not self._watch.is_inherited and not self.is_closed:
            wait = wait and not self._memory.is_locked_by_caller  # the threads need the lock
            self._watch.close(wait=wait)
            self._renewal.close(wait=wait)
            self._memory.stop()
