"""The session table in a snapshot: written while it changes, and restored (§7).

- The snapshot has the table of the moment at which it was started. A session that changes or ends
  before it is written is copied first. Sessions are ordered by id, and the replies of a session by
  ``seq``.
- A session whose replies do not fit continues in the next slice, under the same id. The records of
  keys contain the session that they are bound to.
- Everything that is read is checked, and at the end sessions and keys must match the digest of the
  state.
"""

from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import NoReturn

import msgspec

from raftcache.limits import SESSION_TTL_MS_MAX
from raftcache.store.model.records import DIGEST_BYTES
from raftcache.store.model.results import Result
from raftcache.store.state.reply_cache import (
    CachedReply,
    CachedReplyRange,
    Session,
    decode_reply,
    decode_run,
    has_elements,
)
from raftcache.store.state.sessions import WINDOW, Sessions

from .format import SessionRow, SessionRows

ROW_BYTES = 56
"""The maximum size of a row without its replies."""
CACHED_REPLY_BYTES = 23
"""The maximum size of a reply without its own bytes and, for a range, its digests."""


class SessionSnapshot:
    """Reads the sessions of the moment at which it is created.

    ``last_id`` and ``floor_ms`` are those of the table at that moment; ``is_over`` is set when
    everything was returned. It is told about every change until :meth:`end`.
    """

    def __init__(self, sessions: Sessions) -> None:
        self.last_id = sessions.last_id
        self.floor_ms = sessions.floor_ms
        self._sessions = sessions
        self._ids = sessions.ids()
        self._position = 0
        """How many of the ids are done."""
        self._kept: dict[int, Session] = {}
        self._present: Session | None = None
        """The session of the replies in ``_replies``, which are in reverse order."""
        self._replies: list[tuple[int, CachedReply | CachedReplyRange]] = []
        self._cut = 0
        """How many bytes of the next reply were returned as parts."""
        self._has_begun = False
        sessions.on_change = self._keep

    @property
    def is_over(self) -> bool:
        """Whether nothing is left. There is always at least one slice."""
        return self._has_begun and self._present is None and self._position == len(self._ids)

    def end(self) -> None:
        """Stop observing changes."""
        self._sessions.on_change = None
        self._ids = []
        self._kept = {}
        self._replies = []
        self._present = None
        self._position = 0

    def next_part(self, room: int) -> bytes | None:
        """Return the beginning of the next reply if it is too large for a slice; else None."""
        self._look_ahead()
        if not self._replies:
            return None
        reply = self._replies[-1][1].reply
        left = len(reply) - self._cut
        if left == 0 or ROW_BYTES + self._next_bytes() <= room:
            return None
        part = reply[self._cut : self._cut + room]
        self._cut += len(part)
        return part

    def next_rows(self, room: int) -> list[SessionRow]:
        """Return what fits in one slice. :meth:`next_part` must have returned None before."""
        self._has_begun = True
        rows: list[SessionRow] = []
        self._look_ahead()
        while self._present is not None and (not rows or room >= self._next_row_bytes()):
            session = self._present
            replies = self._replies
            row = SessionRow(session.session_id, session.ttl_ms, session.renewed_ms, session.ack)
            room -= ROW_BYTES
            while replies and (room >= self._next_bytes() or not (rows or row.seqs)):
                room -= self._next_bytes()
                seq, recorded = replies.pop()
                row.seqs.append(seq)
                row.digests.append(
                    recorded.digests if isinstance(recorded, CachedReplyRange) else recorded.digest
                )
                row.answers.append(recorded.reply[self._cut :])
                self._cut = 0
            rows.append(row)
            if replies:
                break
            self._present = None
            self._look_ahead()
        return rows

    def _next_row_bytes(self) -> int:
        """Return the minimum size of the next row."""
        return ROW_BYTES + (self._next_bytes() if self._replies else 0)

    def _next_bytes(self) -> int:
        """Return the size of the rest of the next reply."""
        recorded = self._replies[-1][1]
        digest_bytes = len(recorded.digests) if isinstance(recorded, CachedReplyRange) else 0
        return CACHED_REPLY_BYTES + digest_bytes + len(recorded.reply) - self._cut

    def _look_ahead(self) -> None:
        """Copy the next session and its replies, so that later commands can't change its rows."""
        if self._present is not None or self._position == len(self._ids):
            return
        session_id = self._ids[self._position]
        self._position += 1
        session = self._kept.pop(session_id, None) or self._sessions.get(session_id)
        assert session is not None, "a session that ends is kept first"
        runs = [(run.first_seq, run) for run in session.runs]
        self._replies = sorted([*session.replies.items(), *runs], key=itemgetter(0), reverse=True)
        self._present = Session(session.session_id, session.ttl_ms, session.renewed_ms, session.ack)

    def _keep(self, session: Session) -> None:
        position = self._position
        session_id = session.session_id
        if (
            position < len(self._ids)
            and self._ids[position] <= session_id <= self._ids[-1]
            and session_id not in self._kept
        ):
            self._kept[session_id] = session.copy()


class SessionLoader:
    """Restores a table from slices. ``refuse`` is called with what is wrong with a slice."""

    def __init__(self, sessions: Sessions, refuse: Callable[[str], NoReturn]) -> None:
        self._sessions = sessions
        self._refuse = refuse
        self._has_begun = False
        self._present: Session | None = None
        self._last_seq = 0

    def feed(self, made: SessionRows, parts: bytes, time_ms: int) -> None:
        """Process the next slice; ``parts`` is the beginning of its first reply."""
        sessions = self._sessions
        if not self._has_begun:
            self._has_begun = True
            sessions.last_id = made.last_id
            sessions.floor_ms = made.floor_ms
        if (made.last_id, made.floor_ms) != (sessions.last_id, sessions.floor_ms):
            self._refuse("its tables of sessions differ")
        if not made.last_id or made.floor_ms > time_ms:
            self._refuse("it holds an impossible table of sessions")
        if parts:
            if not made.rows or not made.rows[0].answers:
                self._refuse("parts of an answer are not followed by the rest")
            made.rows[0].answers[0] = parts + made.rows[0].answers[0]
        for row in made.rows:
            self._row(row, time_ms)

    def _row(self, row: SessionRow, time_ms: int) -> None:
        if not len(row.seqs) == len(row.digests) == len(row.answers):
            self._refuse("its lists differ in length")
        present = self._present
        if present is None or row.session_id != present.session_id:
            if row.session_id <= (present.session_id if present is not None else 0):
                self._refuse("its sessions are not in order")
            if row.session_id > self._sessions.last_id or row.renewed_ms > time_ms:
                self._refuse("it holds an impossible session")
            if not 1 <= row.ttl_ms <= SESSION_TTL_MS_MAX:
                self._refuse("it holds a session with an impossible time to live")
            present = self._present = Session(row.session_id, row.ttl_ms, row.renewed_ms, row.ack)
            self._last_seq = 0
            self._sessions.add(present)
        elif (row.ttl_ms, row.renewed_ms, row.ack) != (
            present.ttl_ms,
            present.renewed_ms,
            present.ack,
        ):
            self._refuse("a session changes between its slices")
        self._replies_of(row, present)

    def _replies_of(self, row: SessionRow, session: Session) -> None:
        for seq, digest, reply in zip(row.seqs, row.digests, row.answers, strict=True):
            count = len(digest) // DIGEST_BYTES if isinstance(digest, bytes) else 1
            last_seq = seq + count - 1
            # The beginning of a range may be acknowledged.
            if seq <= self._last_seq or not session.ack < last_seq <= session.ack + WINDOW:
                self._refuse("its answers are not in order, or outside of the window")
            results = _results_in(reply, digest)
            if results is None:
                self._refuse("it holds an answer that is unreadable")
            self._last_seq = last_seq
            if isinstance(digest, bytes):
                size = len(digest) + len(reply) if has_elements(results) else 0
                self._sessions.add_run(session, seq, digest, reply, size)
            else:
                size = len(reply) if has_elements(results) else 0
                self._sessions.add_reply(session, seq, digest, reply, size)


def _results_in(reply: bytes, digest: int | bytes) -> Sequence[Result] | None:
    """Return the results in the cached reply of a mutation or a range, or None if it is invalid."""
    try:
        if isinstance(digest, bytes):
            count, rest = divmod(len(digest), DIGEST_BYTES)
            results = decode_run(reply)
            return results if not rest and count == len(results) else None
        return [decode_reply(reply)] if reply else []
    except (msgspec.DecodeError, RecursionError, UnicodeDecodeError):
        return None
