"""Detects when the cluster does not answer, so that ``@cached`` waits for it only once.

After a request that failed or took too long, calls run without the cache. Meanwhile a thread with
its own connection asks the cluster until it answers again.
"""

import weakref
from collections.abc import Callable, Sequence
from typing import Any, Final

from raftcache.client.client_key import ClientKey
from raftcache.client.connections.blocking.background_transport import BackgroundTransport
from raftcache.client.connections.blocking.transport import Interrupted
from raftcache.client.forks import RenewedAfterFork, process_lock
from raftcache.client.requests import routing
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.sessions import Session
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.requests.steps import NeedSession, Steps, Within
from raftcache.errors import RequestError

ANSWER_MS: Final = 1_000
"""The shortest timeout of a probe."""
RETRY_S: Final = 0.1
"""The pause after a failed probe."""


class Outage(BackgroundTransport, RenewedAfterFork):
    """Whether the cluster of a client answers, shared by all cached functions of that client."""

    def __init__(self, endpoints: Sequence[str], key: ClientKey | None = None) -> None:
        RenewedAfterFork.__init__(self)
        self.answers = 0
        """How many requests of all attempts were answered."""
        self._patience_ms = 0.0
        self._connect(endpoints, key)

    def _connect(self, endpoints: Sequence[str], key: ClientKey | None) -> None:
        BackgroundTransport.__init__(self, "raftcache-outage", endpoints, key)
        self._is_known = False

    def _after_fork(self) -> None:
        if not self.is_closed:
            self._connect(self.routing.endpoints, self.routing.key)

    @property
    def is_known(self) -> bool:
        """Whether the last request to the cluster was not answered."""
        self._notice_fork()
        return self._is_known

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

    def close(self, *, wait: bool = True) -> None:
        """Stop the thread."""
        self._notice_fork()
        super().close(wait=wait)
        self.is_known = False

    def _on_idle(self) -> float | None:
        """Ask the cluster whether it answers; return the seconds until the next attempt."""
        if not self.is_known:
            return None
        deadline_ms = now_ms() + max(ANSWER_MS, self._patience_ms)
        call = routing.RoutedCall(self.routing, routing.Kind.READ, deadline_ms)
        try:
            self.send(call, "get", {"key": b"\0"})
        except (RequestError, Interrupted):
            return RETRY_S
        self.is_known = False
        return None


class Attempt:
    """The requests of one call. Each may take ``patience`` seconds."""

    def __init__(self, outage: Outage, patience: float) -> None:
        self._outage = outage
        self._patience = patience
        self.begin_again()

    def begin_again(self) -> None:
        """Forget the answers to other calls so far, after a wait for something else."""
        self._answers = self._outage.answers

    @property
    def others_were_answered(self) -> bool:
        """Whether the cluster has answered other calls meanwhile.

        Then a timeout is no outage: the process is busy, for example with opening connections.
        """
        return self._outage.answers > self._answers

    def send(self, spec: RequestSpec[Any]) -> Steps[Any]:
        """Send a request and return its result."""
        result = yield Within(spec, self._patience)
        self._count_answer()
        return result

    def run(self, steps: Callable[[float], Steps[Any]]) -> Steps[Any]:
        """Perform steps that get the seconds of one request, and return their result."""
        result = yield from steps(self._patience)
        self._count_answer()
        return result

    def _count_answer(self) -> None:
        self._outage.answers += 1
        self._answers += 1

    def session(self) -> Steps[Session]:
        """Return the session of the client."""
        session: Session = yield NeedSession(self._patience)
        return session


_by_client: Final[weakref.WeakKeyDictionary[Any, Outage]] = weakref.WeakKeyDictionary()


def outage_of(client: Any) -> Outage:
    """Return the outage state of a client. It is closed with the client, which may open again."""
    with process_lock():
        outage = _by_client.get(client)
        if outage is None or (outage.is_closed and not client._is_closing):  # noqa: SLF001
            known = client._routing  # noqa: SLF001
            outage = _by_client[client] = Outage(known.endpoints, known.key)
            client._watches.add(outage)  # noqa: SLF001 - closing the client closes it
            weakref.finalize(client, outage.close)
        return outage
