"""Tracks the claims of ``@cached``, and deletes any that remain when the process exits normally.

A claim can remain if a daemon thread is still computing, or if its deletion is still running in the
background. Without this cleanup, other callers would wait until the claim's session expires.
"""

from collections import deque
from contextlib import closing, suppress
from contextvars import ContextVar
from typing import Final

import msgspec

from raftcache.client import exits
from raftcache.client.connections.blocking.transport import BlockingTransport
from raftcache.client.forks import generation
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.records import Delete
from raftcache.client.requests.routing import Kind, RoutedCall, Routing
from raftcache.client.requests.sessions import Session, State
from raftcache.client.requests.steps import REQUESTS
from raftcache.errors import RequestError

DELETE_MS: Final = 1_000
"""The timeout of each request that deletes claims at exit."""
ABANDONED_MAX: Final = 1_000
"""How many claims are still tracked after their deletion was handed to the background."""
_BATCH_CLAIMS: Final = 250


class Claim(msgspec.Struct, frozen=True):
    """The right to compute a result: a key that is bound to its holder's session."""

    key: bytes
    token: bytes
    """The value of the key. It is unique, so that no client deletes another client's claim."""
    session: Session

    @property
    def deletion(self) -> Delete:
        """The operation that deletes this claim, but not a later claim with the same key."""
        return Delete(self.key, if_value=self.token)


_of_callers: Final[ContextVar[tuple[Claim, ...]]] = ContextVar("claims_of_callers", default=())
"""The claims of this thread or task, and of the tasks and processes that have started it.

A claim that has ended is harmless here, so it stays until the next is added."""


def is_claim_of_caller(token: bytes | None) -> bool:
    """Return whether a claim belongs to an enclosing call, which can't end before this one."""
    return any(claim.token == token for claim in _of_callers.get())


class OpenClaims:
    """The claims of this process that may still exist, each with the routing of its client.

    It uses atomic operations instead of a lock, which an interrupted call could fail to release.
    """

    def __init__(self) -> None:
        self._held: dict[bytes, tuple[Claim, Routing]] = {}
        self._abandoned: deque[tuple[Claim, Routing]] = deque(maxlen=ABANDONED_MAX)
        exits.register(self._delete_all)

    def add(self, claim: Claim, routing: Routing) -> None:
        """Remember a claim, before it is written."""
        self._held[claim.token] = claim, routing
        _of_callers.set((*filter(self._may_be_held, _of_callers.get()), claim))

    def _may_be_held(self, claim: Claim) -> bool:
        return claim.token in self._held or claim.session.is_inherited

    def remove(self, claim: Claim) -> None:
        """Forget a claim that does not exist, or that the write queue will delete."""
        self._held.pop(claim.token, None)

    def abandon(self, claim: Claim, timeout_ms: float) -> None:
        """Note that the deletion of a claim was left to the background.

        If the process may end before that, try the deletion now, for at most ``timeout_ms``.
        """
        if (entry := self._held.pop(claim.token, None)) is None:
            return
        self._abandoned.append(entry)
        if exits.may_end_unnoticed():
            _delete([claim], entry[1], min(timeout_ms, DELETE_MS))

    def _delete_all(self) -> None:
        entries = list(self._held.copy().values())
        self._held.clear()
        while self._abandoned:
            entries.append(self._abandoned.popleft())
        for routing in {id(routing): routing for _, routing in entries}.values():
            _delete([claim for claim, own in entries if own is routing], routing)


def _delete(claims: list[Claim], known: Routing, timeout_ms: float = DELETE_MS) -> None:
    """Try once to delete claims. This needs neither a thread nor the event loop of their client."""
    due = [claim.deletion for claim in claims if claim.session.state(now_ms()) is not State.LOST]
    if not due:
        return
    routing = Routing(known.endpoints, leader=known.leader, key=known.key)
    with closing(BlockingTransport(routing, lambda: True)) as transport, suppress(RequestError):
        for start in range(0, len(due), _BATCH_CLAIMS):
            batch = REQUESTS.batch(due[start : start + _BATCH_CLAIMS])
            deadline_ms = now_ms() + routing.nodes.round_trip.extend(timeout_ms)
            call = RoutedCall(routing, Kind.READ, deadline_ms)  # retried like a read
            transport.send(call, batch.op, batch.fields)


_by_generation: Final[dict[int, OpenClaims]] = {}


def open_claims() -> OpenClaims:
    """Return the claims of this process, excluding claims inherited through a fork."""
    own = generation()
    return _by_generation.get(own) or _by_generation.setdefault(own, OpenClaims())
