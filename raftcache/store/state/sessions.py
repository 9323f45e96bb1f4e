"""The table of sessions, with their reply caches, deadlines and ephemeral keys.

A mutation with a session and a sequence number (``seq``) is executed once, however often it is sent
(thesis §6.3). The table keeps its reply until the client acknowledges it by ``ack``.

- The table is replicated state: a session ends with the same log entry on every server. A session
  is never dropped early to free memory.
- ``seq`` identifies a mutation, and implies no order. Numbers in (ack, ack + WINDOW] are executed
  once, in any order. Lower numbers are never executed.
- Failures are cached like successes: a retry must return the same result.
- Results of operations on collections are always cached, because a popped element exists nowhere
  else. ``result_limits`` limits them.
- A session expires ``ttl_ms`` after its last keepalive, or after the beginning of the present term
  or the end of a skipped gap if that was later, because a client could not reach a leader.
- All limits are part of the command version, because all servers must agree.
- The digest of the table is a sum, like that of the keys.
"""

from collections.abc import Callable
from heapq import heappop, heappush, heapreplace
from typing import Final

import msgspec

from raftcache.checksum import crc32
from raftcache.store.model.records import MASK, NEVER, unpack_digests
from raftcache.store.model.results import Failure, Result, SingleResult

from .reply_cache import (
    MAY_HAVE_ELEMENTS,
    CachedReply,
    CachedReplyRange,
    RunReader,
    Session,
    has_elements,
    mixed,
    reply_to,
    run_with,
    without_value,
)

WINDOW: Final = 1024
"""How far ``seq`` may lie above ``ack``."""

SESSION_BYTES: Final = 512
"""The size of a session besides its cached replies."""
CACHED_REPLY_OVERHEAD_BYTES: Final = 256
"""The size of a cached reply besides its own bytes."""

RETRY_AFTER_MS: Final = 1_000
"""When to try again if the table is full: sessions end after seconds, not milliseconds."""

_encode: Final = msgspec.msgpack.Encoder().encode


class SessionLimits(msgspec.Struct, frozen=True):
    """The limits of the table. Only tests change them, because all servers must agree."""

    sessions: int = 20_000
    """The most sessions at a time."""
    table_bytes: int = 128 * 1024 * 1024
    """The size, by the formula above, from which the table accepts nothing new."""
    reply_cache_bytes: int = 64 * 1024
    """The maximum size of the cached replies of a session; larger ones are not kept."""
    element_bytes: int = 4 * 1024 * 1024
    """The size of a session's cached replies with elements from which it gets no more of them."""
    bound_keys: int = 10_000
    """The most keys that are bound to one session: all are removed in one log entry."""


class Sessions:
    """The table of sessions.

    ``last_id`` is the newest session id, or 0 before the first session. ``floor_ms`` is the cluster
    time at which the current term began. No session expires before ``due_ms``, which is
    :data:`NEVER` if there are no sessions. ``size_bytes`` is the size of the table. ``keys_bytes``
    is the size of the index of ephemeral keys, which counts as memory of the keys.
    """

    def __init__(self, limits: SessionLimits | None = None) -> None:
        self.limits = limits or SessionLimits()
        self.last_id = 0
        self.floor_ms = 0
        self.due_ms = NEVER
        self.size_bytes = self.keys_bytes = 0
        self.on_change: Callable[[Session], None] | None = None
        """Called with each session before it changes or ends, for a snapshot in progress."""
        self._table: dict[int, Session] = {}  # ids only rise, so it is in their order
        self._ends: list[tuple[int, int]] = []
        """A heap of (end, id), one for each session. Keepalives don't update it, so an end may be
        too early; it is corrected when it reaches the top."""
        self._digest_sum = 0
        self._runs = RunReader()
        self.get = self._table.get

    def __len__(self) -> int:
        """Return the number of sessions."""
        return len(self._table)

    def __contains__(self, session_id: int) -> bool:
        """Tell whether this session exists."""
        return session_id in self._table

    def ids(self) -> list[int]:
        """Return the ids of all sessions, in order."""
        return list(self._table)

    def digest(self) -> int:
        """Return a 64-bit digest of the table; 0 if there never was a session."""
        if not self.last_id:
            return 0
        return (self._digest_sum + mixed(self.last_id, self.floor_ms, 0, 0)) & MASK

    def begin_term(self, time_ms: int) -> None:
        """Restart the time to live of every session, because a term begins or a gap ends."""
        if self.last_id:
            self.floor_ms = time_ms

    def begin(self, ttl_ms: int, time_ms: int, step: int = 1) -> int | None:
        """Begin a session; return its id (the last id plus ``step``), or None if none fits."""
        limits = self.limits
        if len(self._table) >= limits.sessions or self.size_bytes >= limits.table_bytes:
            return None
        if not self.last_id:
            self.floor_ms = time_ms
        self.last_id += step
        self.add(Session(self.last_id, ttl_ms, time_ms))
        return self.last_id

    def add(self, session: Session) -> None:
        """Add a new or restored session with an empty reply cache. Assumes that ids rise."""
        self._table[session.session_id] = session
        self.size_bytes += SESSION_BYTES
        self._update_digest(session)
        end_ms = max(session.renewed_ms, self.floor_ms) + session.ttl_ms
        heappush(self._ends, (end_ms, session.session_id))
        self.due_ms = self._ends[0][0]

    def name(self, session_id: int, client: str, opened_ms: int) -> None:
        """Record who has opened a session, and when."""
        session = self._table[session_id]
        session.client = client
        session.opened_ms = opened_ms

    def names(self) -> list[tuple[int, str, int]]:
        """Return the arguments of :meth:`name` for each session that has a name."""
        sessions = self._table.values()
        return [
            (session.session_id, session.client, session.opened_ms)
            for session in sessions
            if session.client
        ]

    def keep_alive(self, session_id: int, time_ms: int) -> int | None:
        """Restart a session's time to live and return that; None: the session has ended."""
        session = self._table.get(session_id)
        if session is None:
            return None
        self._will_change(session)
        session.renewed_ms = time_ms
        self._update_digest(session)
        return session.ttl_ms

    def end(self, session_id: int) -> list[bytes] | None:
        """End a session and return its keys, in order; None: the session has ended already.

        The caller removes the keys, in the same entry.
        """
        session = self._table.get(session_id)
        if session is None:
            return None
        self._will_change(session)
        del self._table[session_id]
        self._digest_sum -= session.share + sum([a.share for a in session.replies.values()])
        self._digest_sum -= sum([run.share for run in session.runs])
        self._digest_sum &= MASK
        self.size_bytes -= SESSION_BYTES + _replies_bytes(session)
        self.keys_bytes -= session.keys_bytes
        return sorted(session.keys)

    def next_due(self, time_ms: int) -> int | None:
        """Return the session that ends first, if its end is not after ``time_ms``.

        The caller must end it.
        """
        return self._ends[0][1] if self.find_due_ms() <= time_ms else None

    def find_due_ms(self) -> int:
        """Return when the first session ends, and update ``due_ms``."""
        ends = self._ends
        table = self._table
        floor_ms = self.floor_ms
        while ends:
            listed_ms, session_id = ends[0]
            session = table.get(session_id)
            if session is None:
                heappop(ends)
                continue
            end_ms = max(session.renewed_ms, floor_ms) + session.ttl_ms
            if end_ms == listed_ms:
                break
            heapreplace(ends, (end_ms, session_id))
        self.due_ms = ends[0][0] if ends else NEVER
        return self.due_ms

    def look_up(self, session_id: int, seq: int, ack: int, digest: int) -> Result | None:
        """Return the cached reply or the failure of a mutation; None: it must be executed.

        Applies ``ack`` in any case. The caller must record the result before the next look-up.
        """
        session = self._table.get(session_id)
        if session is None:
            return self.expired(session_id)
        if ack > session.ack:
            self._acknowledge(session, ack)
        if seq <= session.ack:
            return Failure(
                "stale_seq",
                f"`seq` {seq} is not above {session.ack}, up to which all are acknowledged: the "
                "result is no longer kept, and this request changed nothing",
            )
        recorded = session.replies.get(seq)
        if recorded is not None:
            return reply_to(recorded, seq, digest)
        run = run_with(session.runs, seq)
        if run is not None:
            return self._runs.reply_to(run, seq, digest)
        if seq > session.ack + WINDOW:
            return Failure(
                "window_full",
                f"`seq` {seq} is more than {WINDOW} above `ack` {session.ack}: nothing was "
                "changed; finish older requests and raise `ack` first",
            )
        if self.size_bytes >= self.limits.table_bytes:
            return self.full()
        return None

    def is_used(self, session_id: int, seq: int) -> bool:
        """Tell whether a mutation with this number can never be executed, or never again."""
        session = self._table.get(session_id)
        if session is None or seq <= session.ack:
            return True
        return seq in session.replies or run_with(session.runs, seq) is not None

    def is_new(self, session_id: int, seq: int, ack: int) -> bool:
        """Tell whether a mutation with this number would be executed, without changing anything."""
        session = self._table.get(session_id)
        if session is None or not 0 < seq - max(session.ack, ack) <= WINDOW:
            return False
        return seq not in session.replies and run_with(session.runs, seq) is None

    def is_full_of_elements(self, session_id: int) -> bool:
        """Tell whether a session, which exists, may save no more results with elements."""
        return self._table[session_id].element_bytes >= self.limits.element_bytes

    def record(self, session_id: int, seq: int, digest: int, result: Result) -> None:
        """Save the result of an executed mutation.

        Assumes that :meth:`look_up` has just let it through.
        """
        session = self._table[session_id]
        assert session.ack < seq <= session.ack + WINDOW, "only what is in the window is executed"
        assert seq not in session.replies, "nothing is executed twice"
        self._will_change(session)
        reply = _encode(result)
        if type(result) in MAY_HAVE_ELEMENTS and has_elements([result]):
            self.add_reply(session, seq, digest, reply, len(reply))
            return
        room = self.limits.reply_cache_bytes - session.reply_cache_bytes + session.element_bytes
        if len(reply) > room:
            # A failure must always be kept; without the value it is short.
            reply = _encode(without_value(result)) if type(result) is Failure else b""
        self.add_reply(session, seq, digest, reply)

    def admits_run(self, session_id: int, first_seq: int, count: int, ack: int) -> bool:
        """Tell whether all mutations with these consecutive numbers are new.

        Then ``ack`` is applied, and the caller executes them and calls :meth:`record_run`. If not,
        the caller must look up each of them.
        """
        session = self._table.get(session_id)
        if session is None or self.size_bytes >= self.limits.table_bytes:
            return False
        if first_seq <= session.top or first_seq <= max(session.ack, ack):
            return False
        if first_seq + count - 1 > max(session.ack, ack) + WINDOW:
            return False
        if ack > session.ack:
            self._acknowledge(session, ack)
        return True

    def find_run(
        self, session_id: int, first_seq: int, digests: bytes, ack: int
    ) -> CachedReplyRange | None:
        """Return the cached replies of exactly these mutations; None: look up each of them.

        Applies ``ack`` if they are found.
        """
        session = self._table.get(session_id)
        if session is None or first_seq <= max(session.ack, ack):
            return None
        run = run_with(session.runs, first_seq)
        if run is None or run.first_seq != first_seq or run.digests != digests:
            return None
        if ack > session.ack:
            self._acknowledge(session, ack)
        return run

    def record_run(
        self, session_id: int, first_seq: int, digests: bytes, results: list[SingleResult]
    ) -> None:
        """Save the results of mutations with consecutive numbers; ``digests``: 8 bytes for each.

        Assumes that :meth:`admits_run` has just let it through.
        """
        session = self._table[session_id]
        reply = _encode(results)
        size = len(reply) + len(digests)
        element_bytes = size if has_elements(results) else 0
        room = self.limits.reply_cache_bytes - session.reply_cache_bytes + session.element_bytes
        if size > room and not element_bytes:
            for seq, digest in enumerate(unpack_digests(digests), first_seq):
                self.record(session_id, seq, digest, results[seq - first_seq])
            return
        self._will_change(session)
        self.add_run(session, first_seq, digests, reply, element_bytes)

    def bind(self, session_id: int, key: bytes) -> None:
        """Bind ``key`` to a session. Assumes that :meth:`refusal_to_bind` returned None."""
        session = self._table[session_id]
        self.keys_bytes -= session.keys_bytes
        session.keys[key] = None
        self.keys_bytes += session.keys_bytes

    def unbind(self, session_id: int, key: bytes) -> None:
        """Unbind ``key`` from a session, if that still exists."""
        session = self._table.get(session_id)
        if session is not None:
            self.keys_bytes -= session.keys_bytes
            session.keys.pop(key, None)
            self.keys_bytes += session.keys_bytes

    def refusal_to_bind(self, session_id: int, key: bytes) -> Failure | None:
        """Return why ``key`` can't be bound to a session; None: it can."""
        session = self._table.get(session_id)
        if session is None:
            return self.expired(session_id)
        if len(session.keys) >= self.limits.bound_keys and key not in session.keys:
            return Failure(
                "too_large",
                f"{self.limits.bound_keys} keys are bound to session {session_id} already: bind "
                "the others to another session",
            )
        return None

    def expired(self, session_id: int) -> Failure:
        """Return the failure for a session that does not exist."""
        return Failure(
            "session_expired",
            f"session {session_id} has expired, was closed, or never existed: requests without a "
            "reply may or may not have taken effect; open another session",
        )

    def full(self) -> Failure:
        """Return the failure for a request that needs space in a full table."""
        return Failure(
            "overloaded",
            f"the table of sessions is full ({len(self)} sessions, {self.size_bytes} bytes): "
            f"close sessions, raise `ack`, or try again in {RETRY_AFTER_MS} ms",
            retry_after_ms=RETRY_AFTER_MS,
        )

    def free(self, sessions_max: int) -> bool:
        """Free this many sessions of a table that is no longer used; True: all are freed."""
        for _ in range(min(sessions_max, len(self._table))):
            self._table.popitem()
        return not self._table

    def _will_change(self, session: Session) -> None:
        if self.on_change is not None:
            self.on_change(session)

    def _update_digest(self, session: Session) -> None:
        """Update the session's share of the digest."""
        share = mixed(session.session_id, session.ttl_ms, session.renewed_ms, session.ack)
        self._digest_sum = (self._digest_sum + share - session.share) & MASK
        session.share = share

    def add_reply(
        self, session: Session, seq: int, digest: int, reply: bytes, element_bytes: int = 0
    ) -> None:
        """Add a cached reply to a session."""
        share = mixed(session.session_id, seq, digest, crc32(reply))
        session.replies[seq] = CachedReply(digest, reply, share, element_bytes)
        session.element_bytes += element_bytes
        session.top = max(session.top, seq)
        session.reply_cache_bytes += len(reply)
        self.size_bytes += CACHED_REPLY_OVERHEAD_BYTES + len(reply)
        self._digest_sum = (self._digest_sum + share) & MASK

    def add_run(
        self,
        session: Session,
        first_seq: int,
        digests: bytes,
        reply: bytes,
        element_bytes: int = 0,
    ) -> None:
        """Add a range of cached replies to a session."""
        share = mixed(session.session_id, first_seq, crc32(digests), crc32(reply))
        run = CachedReplyRange(first_seq, digests, reply, share, element_bytes)
        session.element_bytes += element_bytes
        session.runs.append(run)
        session.top = max(session.top, run.last_seq)
        session.reply_cache_bytes += run.size_bytes
        self.size_bytes += CACHED_REPLY_OVERHEAD_BYTES + run.size_bytes
        self._digest_sum = (self._digest_sum + share) & MASK

    def _acknowledge(self, session: Session, ack: int) -> None:
        """Drop the cached replies up to ``ack``."""
        self._will_change(session)
        replies = session.replies
        if ack - session.ack <= len(replies):
            acknowledged = [seq for seq in range(session.ack + 1, ack + 1) if seq in replies]
        else:
            acknowledged = [seq for seq in replies if seq <= ack]
        for seq in acknowledged:
            gone = replies.pop(seq)
            size = len(gone.reply)
            session.reply_cache_bytes -= size
            session.element_bytes -= gone.element_bytes
            self.size_bytes -= CACHED_REPLY_OVERHEAD_BYTES + size
            self._digest_sum -= gone.share
        runs = session.runs
        while runs and runs[0].last_seq <= ack:
            run = runs.popleft()
            session.reply_cache_bytes -= run.size_bytes
            session.element_bytes -= run.element_bytes
            self.size_bytes -= CACHED_REPLY_OVERHEAD_BYTES + run.size_bytes
            self._digest_sum -= run.share
        session.ack = ack
        self._update_digest(session)


def _replies_bytes(session: Session) -> int:
    count = len(session.replies) + len(session.runs)
    return CACHED_REPLY_OVERHEAD_BYTES * count + session.reply_cache_bytes
