"""Detects when the cluster does not answer, so that cached calls wait for it only once.

A timeout alone proves nothing: the event loop may have been blocked, the process suspended, or the
request queued behind other requests. So while a request is late, a thread with its own connection
probes the cluster. At the timeout, the caller knows at once whether to retry or to begin an outage.
It retries only once, so that an outage costs at most two timeouts, however busy the program is.

During an outage, calls run without the cache, and the thread probes until the cluster answers.
The cluster has kept its results meanwhile. So the thread repeats the failed invalidations, and only
then ends the outage.
"""

import logging
import math
import weakref
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from threading import TIMEOUT_MAX
from typing import TYPE_CHECKING, Any, Final

from raftcache.client.client_key import ClientKey
from raftcache.client.connections.blocking.background_transport import BackgroundTransport
from raftcache.client.connections.blocking.idle_drivers import cluster_answers
from raftcache.client.connections.blocking.transport import Interrupted
from raftcache.client.connections.shared.connection import Connection
from raftcache.client.connections.shared.session_manager import NO_CHANGE
from raftcache.client.forks import RenewedAfterFork, process_lock
from raftcache.client.requests import routing
from raftcache.client.requests.clock import left, now_ms, now_s
from raftcache.client.requests.interruptions import suppress_unless_interrupted
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.requests.steps import REQUESTS, Await, NeedSession, Steps, Within, run_steps
from raftcache.client.requests.wire_format import record_of
from raftcache.errors import (
    NO_ANSWER,
    InternalError,
    NoSpace,
    Overloaded,
    RequestError,
    Unreachable,
)

if TYPE_CHECKING:
    from asyncio import Semaphore

ANSWER_MS: Final = 1_000
"""The shortest timeout of a probe."""
RETRY_S: Final = 0.1
"""The pause after a failed probe."""
REPEAT_S: Final = 5.0
"""The timeout of each request of a repeated invalidation."""
LATE_SHARE: Final = 0.2
"""The share of its patience after which a request is late. Smaller: more probes."""
SILENT_SHARE: Final = 0.4
"""The share of the patience for which a probe must have waited in vain. Larger: a busy program,
whose probe runs only a part of the time, needs a retry to notice an outage."""
STEP_SHARE: Final = 0.15
"""The most that one wait of a probe counts, because the process may have been suspended in it."""
_WAIT_MS_MAX: Final = 20
_LEFT_BEHIND_S: Final = 600
"""A request that is so late was left behind by an exception from a signal handler."""
_READ_PROBE: Final = REQUESTS.get(b"\0", record_of)

_log: Final = logging.getLogger("raftcache.client")


class BypassLog:
    """Logs when calls begin to run without the cache, and when they use it again."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self._is_failing = False

    def note_failure(self, error: Exception) -> None:
        """Record that a call runs without the cache."""
        if not self._is_failing:
            self._is_failing = True
            self._log.warning("all calls are cache misses until the cluster works again: %s", error)

    def note_success(self) -> None:
        """Record that a call has used the cache."""
        if self._is_failing:
            self._is_failing = False
            self._log.info("the cluster works again")


class Outage(BackgroundTransport, RenewedAfterFork):
    """Whether the cluster of a client answers, shared by all cached functions of that client."""

    def __init__(self, endpoints: Sequence[str], key: ClientKey | None = None) -> None:
        RenewedAfterFork.__init__(self)
        self.log = BypassLog(_log)
        self.answered_s = dict.fromkeys([False, True], -math.inf)
        """When a call or the probe last got an answer, by whether its request was a write."""
        self._patience_ms = self._step_s = self._counted_s = 0.0
        self._connect(endpoints, key)

    def _connect(self, endpoints: Sequence[str], key: ClientKey | None) -> None:
        BackgroundTransport.__init__(self, "raftcache-outage", endpoints, key)
        self._is_known = False
        self.invalidations: dict[bytes, Callable[[], Steps[object]]] = {}
        """The invalidations to repeat, by the key or prefix of their results."""
        self.waiting: dict[Attempt, float] = {}
        """The attempts that wait for an answer, and the time from which each is late."""
        self.silent_s = 0.0
        """How long the probe has waited for an answer, without the time when it could not run."""
        self._check_s = math.inf
        """When the thread next looks for late requests."""

    def _after_fork(self) -> None:
        if not self.is_closed:
            self._connect(self.routing.endpoints, self.routing.key)

    @property
    def is_known(self) -> bool:
        """Whether the last request was not answered, or an invalidation must be repeated."""
        self._notice_fork()
        return self._is_known or (bool(self.invalidations) and not self.is_closed)

    @is_known.setter
    def is_known(self, is_known: bool) -> None:
        self._notice_fork()
        self._is_known = is_known

    def begin(self, patience: float = 0) -> None:
        """Record that the cluster did not answer in ``patience`` seconds, and start to probe it."""
        self._patience_ms = patience * 1_000
        self.is_known = not self.is_closed
        if not self.is_closed:
            self.worker.wake()

    def repeat_later(self, name: bytes, invalidation: Callable[[], Steps[object]]) -> None:
        """Begin an outage that lasts until the thread has repeated an invalidation."""
        self._notice_fork()
        self.invalidations[name] = invalidation
        with suppress_unless_interrupted(RuntimeError):  # Python starts no thread at exit
            self.begin(self._patience_ms / 1_000)

    def expect_answer(self, attempt: "Attempt") -> None:
        """Probe the cluster whenever this attempt is late, until it leaves :attr:`waiting`."""
        self.waiting[attempt] = late_s = now_s() + attempt.patience * LATE_SHARE
        if late_s < self._check_s or attempt.is_retry:  # a signal may have prevented a wakeup
            self._check_s = min(late_s, self._check_s)
            with suppress_unless_interrupted(RuntimeError):  # Python starts no thread at exit
                self.worker.wake()

    def close(self, *, wait: bool = True) -> None:
        """Stop the thread."""
        self._notice_fork()
        super().close(wait=wait)
        self.is_known = False

    def _on_idle(self) -> float | None:
        """Probe the cluster if necessary; return the seconds until the next check."""
        if self.is_known:
            if not (self._probe(_READ_PROBE, self._patience_ms) and self._repeat_invalidations()):
                return RETRY_S
            self.is_known = False
        if self._check_s <= now_s() or self._check_s == math.inf:
            self._check_s = math.inf  # first, so that each new request is seen or wakes the thread
            self._check_s = min(self._probe_if_late(), self._check_s)
        return None if self._check_s == math.inf else min(left(self._check_s), TIMEOUT_MAX / 2)

    def _repeat_invalidations(self) -> bool:
        """Repeat the invalidations that have failed; return False if one must wait again."""
        self._is_known = True  # also while the last one runs
        for name in list(self.invalidations):
            # It is removed first, because the same invalidation may fail again meanwhile.
            invalidation = self.invalidations.pop(name)
            try:
                run_steps(invalidation(), self._request)
            except (*NO_ANSWER, NoSpace, Interrupted):
                self.invalidations.setdefault(name, invalidation)
                return False
            except RequestError as error:
                _log.warning("an invalidation was refused, and is not repeated again: %s", error)
        return True

    def _request(self, step: RequestSpec[Any] | Within) -> Any:
        """Send a request that is safe to repeat, and return its result."""
        spec = step.spec if isinstance(step, Within) else step
        call = routing.RoutedCall(self.routing, routing.Kind.READ, now_ms() + REPEAT_S * 1_000)
        return spec.read(self.send(call, spec.op, spec.fields))

    def _probe_if_late(self) -> float:
        """Probe the cluster if a request is late; return the time of the next check."""
        waiting = self.waiting.copy()
        now = now_s()
        late = [attempt for attempt, late_s in waiting.items() if late_s <= now]
        if not late:
            self.silent_s = 0
            return min(waiting.values(), default=math.inf)
        if now - waiting[late[0]] > _LEFT_BEHIND_S:
            self.waiting.pop(late[0], None)
        patience = min(attempt.patience for attempt in waiting)
        # A cluster whose disks hang may still answer reads.
        is_write = any(attempt.is_write for attempt in late)
        self._probe(NO_CHANGE if is_write else _READ_PROBE, patience * 1_000)
        return now + patience * LATE_SHARE

    def _probe(self, spec: RequestSpec[Any], patience_ms: float) -> bool:
        """Return whether the cluster answers a request without an effect."""
        deadline_ms = now_ms() + max(ANSWER_MS, patience_ms)
        call = routing.RoutedCall(self.routing, routing.Kind.READ, deadline_ms)
        self._step_s = patience_ms * STEP_SHARE / 1_000
        self._counted_s = now_s()
        try:
            self.send(call, spec.op, spec.fields)
        except (RequestError, Interrupted) as error:
            if isinstance(error, (*NO_ANSWER, Interrupted)):
                return False
        self.silent_s = 0
        self.answered_s[spec is NO_CHANGE] = now_s()
        return True

    def _wait(self, left_ms: float, *events: Any, **named: Any) -> bool:
        has_event = super()._wait(min(left_ms, _WAIT_MS_MAX), *events, **named)
        if not has_event:
            self._count_silence()
        return has_event

    def _settle_not_sent(self, call: routing.RoutedCall, connection: Connection) -> None:
        if connection.has_ended():
            self._count_silence()
        super()._settle_not_sent(call, connection)

    def _count_silence(self) -> None:
        before_s, self._counted_s = self._counted_s, now_s()
        self.silent_s += min(self._counted_s - before_s, self._step_s)


class Attempt:
    """The requests of one call, which waits ``patience`` seconds for a silent cluster."""

    def __init__(
        self, outage: Outage, patience: float, slots: "Mapping[bool, Semaphore] | None" = None
    ) -> None:
        self._slots = slots
        """Limit the requests of tasks. None: the caller is a thread, which waits in the pool."""
        self.outage = outage
        self.patience = patience
        self._began_s = now_s()
        self.is_retry = False
        self.is_write = False
        """Whether the latest request is a write."""

    def begin_request(self, *, is_write: bool) -> None:
        """Record that the call waits for the cluster, until :meth:`end_request`."""
        self.is_write = is_write
        self._began_s = now_s()
        self.outage.expect_answer(self)
        if self._slots is None:
            cluster_answers.set(self._cluster_answers)

    def end_request(self) -> None:
        """Record that the call no longer waits."""
        self.outage.waiting.pop(self, None)
        if self._slots is None:
            cluster_answers.set(None)

    def _cluster_answers(self) -> bool:
        return not (self.outage.is_known or self.is_cluster_silent(is_write=self.is_write))

    def is_cluster_silent(self, *, is_write: bool = False) -> bool:
        """Return whether the cluster answers neither the probe nor other calls.

        With ``is_write``, answers to reads do not count.
        """
        since_answer_s = now_s() - max(self.outage.answered_s[it] for it in (is_write, True))
        return (
            self.outage.silent_s >= self.patience * SILENT_SHARE
            and since_answer_s >= self.patience * (1 - LATE_SHARE)
        )

    def on_failure(self, error: RequestError) -> bool:
        """Begin an outage if the cluster does not answer; return whether to retry the call."""
        is_unanswered_again = self.is_retry and max(self.outage.answered_s.values()) < self._began_s
        if is_unanswered_again or self.is_cluster_silent():
            self.outage.begin(self.patience)
            return False
        if self.is_retry or isinstance(error, Overloaded | InternalError):
            return False
        self.is_retry = not self.is_cluster_silent(is_write=self.is_write)
        return self.is_retry

    @property
    def others_were_answered(self) -> bool:
        """Whether the cluster has answered a request of the same kind since the latest began."""
        return self.outage.answered_s[self.is_write] >= self._began_s

    def send(self, spec: RequestSpec[Any]) -> Steps[Any]:
        """Send a request and return its result."""
        return self.run(partial(_send, spec), is_write=spec.kind is not routing.Kind.READ)

    def run(self, steps: Callable[[float], Steps[Any]], *, is_write: bool = False) -> Steps[Any]:
        """Perform steps that get the seconds of one request, and return their result."""
        slots = None if self._slots is None else self._slots[is_write]
        is_queued = slots is not None and slots.locked()
        if slots is not None:
            yield Await(slots.acquire())
        try:
            self.begin_request(is_write=is_write)
            if is_queued and not self._cluster_answers():
                raise Unreachable("the cluster has not answered earlier calls")
            result = yield from steps(self.patience)
        finally:
            self.end_request()
            if slots is not None:
                slots.release()
        self.outage.answered_s[is_write] = now_s()
        return result

    def await_writes(self, pauses: Steps[None]) -> Steps[None]:
        """Wait for queued writes; after the patience, raise Unreachable during an outage."""
        try:
            for pause in pauses:
                if self not in self.outage.waiting:
                    self.begin_request(is_write=True)
                is_overdue = left(self._began_s + self.patience) == 0
                if self.outage.is_known or (is_overdue and not self._cluster_answers()):
                    raise Unreachable("the cluster has not answered the queued writes")
                yield pause
        finally:
            self.end_request()

    def session(self) -> Steps[Session]:
        """Return the session of the client, which is no answer if it is open already."""
        try:
            self.begin_request(is_write=True)
            session: Session = yield NeedSession(self.patience)
        finally:
            self.end_request()
        return session


def _send(spec: RequestSpec[Any], seconds: float) -> Steps[Any]:
    return (yield Within(spec, seconds))


_by_client: Final[weakref.WeakKeyDictionary[Any, Outage]] = weakref.WeakKeyDictionary()


def outage_of(client: Any) -> Outage:
    """Return the outage state of a client. It is closed with the client, which may open again."""
    if (outage := _by_client.get(client)) is not None and not outage.is_closed:
        return outage  # without the lock, whose holder may be waiting for the processor
    with process_lock():
        outage = _by_client.get(client)
        if outage is None or (outage.is_closed and not client._is_closing):  # noqa: SLF001
            known = client._routing  # noqa: SLF001
            left_over = {} if outage is None else outage.invalidations.copy()
            outage = _by_client[client] = Outage(known.endpoints, known.key)
            for name, invalidation in left_over.items():
                outage.repeat_later(name, invalidation)
            client._watches.add(outage)  # noqa: SLF001 - closing the client closes it
            weakref.finalize(client, outage.close)
        return outage
