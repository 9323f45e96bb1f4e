"""Finds out when keys and sessions may have expired at the earliest, and when they must have.

The rules are those of docs/reference/protocol.md: nothing expires before its TTL ends, and a
session's keys go with it. Expiry may be late by any time, because cluster time stands still without
a leader. All times are those of clients, so each bound is counted from the time when a request was
sent.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from .history import DERIVING, Arguments, Compare, Operation, Part, Result, Text

MS = 1_000_000
_EXPIRED = "session_expired"


@dataclass(slots=True)
class _Session:
    """What the history says about one session."""

    ttl_ns: int = 0
    opened: list[Operation] = field(default_factory=list)
    kept_ns: int | None = None
    """When the last request was sent that is known to have renewed the session."""
    kept: list[Operation] = field(default_factory=list)
    closes: list[Operation] = field(default_factory=list)
    """Requests to close the session that took effect, or may have."""
    gone: list[Operation] = field(default_factory=list)
    """Replies that say that the session has expired."""

    def end_ns(self, early_ns: int) -> int | None:
        """Return when the session may have expired at the earliest; None: it was never opened."""
        if self.kept_ns is None or not self.opened:
            return None
        return self.kept_ns + self.ttl_ns - early_ns

    def earliest_ns(self, early_ns: int) -> int | None:
        """Return when the session may have ended at the earliest, by expiry or by a request."""
        end_ns = self.end_ns(early_ns)
        return None if end_ns is None else min([end_ns, *(close.call_ns for close in self.closes)])


class Lifetimes:
    """Collects the TTLs and sessions of a history.

    Args:
        early_ms: keys and sessions may expire this much before their TTL ends.
    """

    def __init__(self, early_ms: int = 0) -> None:
        self.sessions: dict[int, _Session] = {}
        self._early_ns = early_ms * MS
        self._changes: dict[tuple[Text, str], list[tuple[Operation, Arguments]]] = defaultdict(list)
        """The operations on each key that may affect its TTL, by their name."""
        self._limited: dict[Text, None] = {}
        """Keys that may expire."""
        self._copies: dict[tuple[Text, Text], None] = {}
        """Sources and targets."""

    def note(self, key: Text, op: str, args: Arguments, operation: Operation) -> None:
        """Record an operation on a key, or a part of a transaction."""
        if operation.outcome == "failed" or op in {"get", "delete"}:
            return
        self._changes[key, "derive" if op in {"incr", *DERIVING} else op].append((operation, args))
        if op == "copy":
            self._copies[args.target, key] = None
        if args.ttl_ms is not None or args.session is not None:
            self._limited[key] = None

    def note_session(self, operation: Operation) -> None:
        """Record an operation on a session."""
        op = operation.op
        ok = operation.outcome == "ok"
        if op == "session_open" and ok and operation.result.session is not None:
            session = self.sessions.setdefault(operation.result.session, _Session())
            session.opened.append(operation)
            session.ttl_ns = (operation.args.ttl_ms or 0) * MS
            session.kept_ns = max(operation.call_ns, session.kept_ns or 0)
        number = operation.args.session
        if not op.startswith("session_") or number is None:
            return
        session = self.sessions.setdefault(number, _Session())
        if operation.error == _EXPIRED:
            session.gone.append(operation)
        elif op == "session_keepalive" and ok:
            session.kept.append(operation)
            session.kept_ns = max(operation.call_ns, session.kept_ns or 0)
        elif op == "session_close" and operation.outcome != "failed":
            session.closes.append(operation)

    def endings(self, keys: Mapping[Text, object]) -> Iterator[Operation]:
        """Yield a delete for each expiry that is possible, or certain because a session ended."""
        while more := [
            target
            for source, target in self._copies
            if source in self._limited and target not in self._limited
        ]:
            self._limited |= dict.fromkeys(more)
        for key in self._limited:
            if key not in keys:
                continue
            sets = self._changes[key, "set"]
            derived = self._changes[key, "derive"]
            for operation, args in (*sets, *derived):
                moment_ns = self._earliest_ns(key, operation, args)
                if moment_ns is not None:
                    # A derived value keeps the TTL, so the delete applies to any value.
                    value = None if derived else args.value
                    yield _ending(key, Arguments(if_value=value), moment_ns)
            if not derived:
                yield from self._ended(key, sets)

    def _earliest_ns(self, key: Text, operation: Operation, args: Arguments) -> int | None:
        """Return when the value of an operation may have expired at the earliest; None: never."""
        moments: list[int] = []
        if args.ttl_ms is not None:
            moments.append(operation.call_ns + _time_ns(args.ttl_ms, sliding=args.sliding))
        if args.target in self._limited:  # A copy has the deadline of its source.
            moments.append(operation.call_ns)
        slides = any(change.sliding for _, change in self._changes[key, "set"])
        for other, asked in self._changes[key, "expire"]:
            after = other.return_ns is None or other.outcome == "unknown"
            if asked.ttl_ms is not None and (after or (other.return_ns or 0) >= operation.call_ns):
                moments.append(other.call_ns + _time_ns(asked.ttl_ms, sliding=slides))
        moments = [moment - self._early_ns for moment in moments]
        if args.session is not None:
            session = self.sessions.get(args.session)
            end_ns = None if session is None else session.earliest_ns(self._early_ns)
            moments.append(operation.call_ns if end_ns is None else end_ns)
        return max(operation.call_ns, min(moments)) if moments else None

    def _ended(self, key: Text, sets: Sequence[tuple[Operation, Arguments]]) -> Iterator[Operation]:
        """Yield certain deletes: keys that are bound to a session are gone when the session is."""
        values = [args.value for _, args in sets]
        for _, args in sets:
            session = None if args.session is None else self.sessions.get(args.session)
            if session is None or args.value is None or values.count(args.value) > 1:
                continue
            began = [opening.call_ns for opening in session.opened]
            for close in session.closes:
                if close.outcome == "ok":
                    yield _ended(key, args.value, close, close.call_ns)
            for close in session.gone[:1]:
                if began:
                    yield _ended(key, args.value, close, min(began))


def _time_ns(ttl_ms: int, *, sliding: bool) -> int:
    """Return a TTL in nanoseconds. A sliding TTL may end a tenth early."""
    return ttl_ms * MS * 9 // 10 if sliding else ttl_ms * MS


def _ending(key: Text, args: Arguments, from_ns: int) -> Operation:
    return Operation(
        client="time",
        op="delete",
        key=key,
        args=args,
        outcome="unknown",
        call_ns=from_ns,
        error="expiry",
    )


def _ended(key: Text, value: Text, told: Operation, from_ns: int) -> Operation:
    """Return a delete of a value, if it still existed, before the return of ``told``."""
    return Operation(
        client=told.client,
        op="txn",
        key=key,
        args=Arguments(
            compare=(Compare(key=key, field="value", to=value),),
            then=(Part(op="delete", key=key),),
        ),
        outcome="ok",
        call_ns=from_ns,
        return_ns=told.return_ns,
        result=Result(),
        node=told.node,
    )
