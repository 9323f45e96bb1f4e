"""Encodes replies and sends them back to where the request came from.

Every request is answered once: the code that removes a request from where it waits calls one method
here.
"""

from collections.abc import Callable, Iterable
from typing import Any

from raftcache.errors import with_outcome
from raftcache.node.monitoring.histograms import FORWARDED, OK, NodeMetrics, Reply
from raftcache.protocol.peer import Answer
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_error, encode_refused, encode_reply
from raftcache.store.model.results import (
    BatchResult,
    Failure,
    Result,
    TxnResult,
    ValuesResult,
    WatchResult,
)

from .outbox import Outbox
from .pending import ClientOrigin, Origin, Pending
from .request_log import Answered, RequestLog

RETRY_AFTER_MS = 50
NOT_APPLIED = "no"
UNKNOWN = "unknown"


class ReplySender:
    """Collects the replies of one turn. They all begin with the same ``header``.

    ``on_refused`` is called with the frame of each request that is refused.
    """

    def __init__(
        self,
        header: ReplyHeader,
        outbox: Outbox,
        metrics: NodeMetrics,
        on_refused: Callable[[bytes], None] = lambda _: None,
    ) -> None:
        self.header = header
        self.metrics = metrics
        self.log = RequestLog(header.node)
        self._on_refused = on_refused
        self.turn_bytes = 0
        """The size of the replies of this turn."""
        self._outbox = outbox
        self._replies: list[tuple[int, list[bytes], bytes]] = []
        self._answered: list[Answered] = []
        """What ``metrics`` and ``log`` get at the end of the turn."""

    def result(
        self,
        pending: Pending,
        result: Result | WatchResult | dict[str, Any],
        *,
        age_ms: int | None = None,
    ) -> None:
        """Reply with a result of the store, which may be an error, or with other fields."""
        code = OK
        if type(result) is Failure:
            code = result.error
        elif type(result) is BatchResult or type(result) is TxnResult:
            self.metrics.on_batch(result.results, is_mutation=pending.request.is_mutation)
        elif type(result) is ValuesResult:
            self.metrics.batched.reads += len(result.values)
        reply = encode_reply(pending.request, self.header, result, age_ms=age_ms)
        self._answered.append((pending, code, reply, result))
        self.raw(pending.origin, reply)

    def refused(self, origin: Origin, refused: Refused) -> None:
        """Reply to a request that could not be decoded."""
        self.raw(origin, encode_refused(refused, self.header))

    def refuse(
        self, pending: Pending, code: str, message: str, *, applied: str = NOT_APPLIED, **extra: Any
    ) -> None:
        """Reply with an error: what failed, where, and what to do next."""
        self._on_refused(pending.frame)
        reply = encode_error(pending.request, self.header, code, message, applied, **extra)
        self._answered.append((pending, code, reply, None))
        self.raw(pending.origin, reply)

    def refuse_overloaded(self, pending: Pending, why: str = "has a full queue") -> None:
        """Reply that the node can't take the request now, and when to try again."""
        self.refuse(
            pending,
            "overloaded",
            f"{self.header.node} {why}: try again in {RETRY_AFTER_MS} ms",
            retry_after_ms=RETRY_AFTER_MS,
        )

    def give_up(self, requests: Iterable[Pending], why: str) -> None:
        """Reply that the outcome is unknown: a write may still be committed.

        A session can simply be opened again, because the unused one expires.
        """
        for pending in requests:
            is_write = pending.request.is_mutation and pending.request.op != "session_open"
            message = with_outcome(why, UNKNOWN) if is_write else f"{why}: try again"
            self.refuse(pending, "timeout", message, applied=UNKNOWN)

    def forwarded(self, pending: Pending, frame: bytes) -> None:
        """Pass on the reply of the node that answered the request."""
        self._answered.append((pending, FORWARDED, frame, None))
        self.raw(pending.origin, frame)

    def raw(self, origin: Origin, frame: bytes) -> None:
        """Send an encoded reply."""
        self.turn_bytes += len(frame)
        if isinstance(origin, ClientOrigin):
            self._replies.append((origin.socket, origin.envelope, frame))
        else:
            self._outbox.add_answer(origin.peer, Answer(origin.number, frame))

    @property
    def has_any(self) -> bool:
        """Whether this turn has a reply to send."""
        return bool(self._replies)

    def take(self) -> list[tuple[int, list[bytes], bytes]]:
        """Return the replies of this turn: socket, envelope and frame."""
        if self._answered:
            groups: dict[Reply, int] = {}
            for pending, code, _, _ in self._answered:
                request = pending.request
                group = request.op, code, pending.deadline_ms - request.timeout_ms
                groups[group] = groups.get(group, 0) + 1
            if self.metrics.on_replies(groups):
                self.log.keep_slow(self._answered, self.metrics.clock_us // 1_000)
            if self.log.is_sampling:
                self.log.count_keys(self._answered, self.metrics.clock_us // 1_000)
            self._answered = []
        replies, self._replies, self.turn_bytes = self._replies, [], 0
        return replies
