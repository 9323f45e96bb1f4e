"""The session of a blocking client, whose threads open it once and number their writes in it.

It is used only in threads in which no signal handler runs (:mod:`.worker`), because an exception
there could leave a lock locked.
"""

from collections.abc import Callable
from typing import Final

from ...errors import BadRequest, IndefiniteError, Unreachable, Unsupported
from ..keepalive import SessionKeepalive
from ..requests import codec, routing, specs
from ..requests.clock import now_ms
from ..requests.codec import Fields
from ..requests.sessions import AllocatedNumbers, OpenBackoff, Session, State
from .blocking_transport import BlockingTransport
from .threads import allocate_lock, sleep

_CHECK_S: Final = 0.1
"""How often a thread that waits for another one checks whether its call was cancelled."""
_RECHECK_S: Final = 0.005


class SharedSession:
    """The current session, and the locks around it."""

    def __init__(self, keepalive: SessionKeepalive, ttl_ms: int) -> None:
        self.current: Session | None = None
        self._keepalive = keepalive
        self._ttl_ms = ttl_ms
        self._backoff = OpenBackoff()
        self._opening = allocate_lock()
        self._numbering = allocate_lock()

    def live(
        self, transport: BlockingTransport, deadline_ms: float, check: Callable[[], None]
    ) -> Session | None:
        """Return the session, opened if necessary; None if the cluster does not support them yet.

        ``check`` raises an exception if the call was cancelled.
        """
        session = self.current
        if session is not None and session.state(now_ms()) is not State.LOST:
            return session
        while not self._opening.acquire(True, _CHECK_S):  # another thread opens it
            check()
            if now_ms() >= deadline_ms:
                raise Unreachable(
                    "nothing was written, because no session could be opened before the deadline"
                )
        try:
            return self._open(transport, deadline_ms)
        finally:
            self._opening.release()

    def try_again(self) -> None:
        """Ask for a session even if the cluster did not support sessions a moment ago."""
        self._backoff.retry_at_ms = 0

    def number(
        self, session: Session, fields: Fields, deadline_ms: float, check: Callable[[], None]
    ) -> tuple[Fields, AllocatedNumbers]:
        """Number a write. If too many older ones are unanswered, wait for them."""
        count = len(fields.get("ops", "1"))
        while True:
            with self._numbering:
                if session.numbers.free >= count:
                    return codec.with_sequence_numbers(fields, session)
            check()
            if now_ms() >= deadline_ms:
                raise specs.no_number()
            sleep(_RECHECK_S)

    def settle(self, numbers: AllocatedNumbers) -> None:
        """Record that the outcome of a write is known or no longer needed."""
        with self._numbering:
            numbers.settle()

    def on_expired(self, session: Session) -> None:
        """Record that a session has ended early."""
        session.ended = True
        self._keepalive.check()

    def _open(self, transport: BlockingTransport, deadline_ms: float) -> Session | None:
        """Open a session, unless another thread has just done so.

        If the reply is lost, a second session is opened. The unused one expires.
        """
        while True:
            session, now = self.current, now_ms()
            if session is not None and session.state(now) is not State.LOST:
                return session
            if now < self._backoff.retry_at_ms:
                return None
            call = routing.Call(transport.routing, routing.Kind.READ, deadline_ms)
            try:
                reply = transport.perform(call, "session_open", {"ttl_ms": self._ttl_ms})
            except (Unsupported, BadRequest):
                pause_ms = self._backoff.on_refusal(now_ms(), deadline_ms)
                if not pause_ms:
                    return None
                sleep(pause_ms / 1_000)
                continue
            except IndefiniteError as error:
                raise specs.no_session(error) from error
            session = Session(reply["session"], self._ttl_ms, now)
            # If the reply took longer than the TTL, this session may have ended already.
            if session.state(now_ms()) is not State.LOST:
                self.current = session
                self._keepalive.keep(session)
