"""A simple implementation of the state machine, to compare with that of the nodes.

Equal states on all nodes prove little if all make the same mistake. The model applies each
committed entry to dicts, and a node that has applied the same entries must have the same state. It
shares the format of commands with the product, and none of its algorithms.
"""

import math
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import compress
from operator import eq, gt, lt, ne
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from raftcache.client.requests.maps import Result
from raftcache.operations import HELD_PREFIX
from raftcache.raft.types import Entry, EntryKind
from raftcache.store import machine
from raftcache.store.apply import flushes
from raftcache.store.apply.group_limits import ALL_OR_NOTHING_VERSION, can_all_be_staged
from raftcache.store.apply.overdue_keys import redis_keys_in
from raftcache.store.apply.unacknowledged_pops import PUSH_BACK_VERSION
from raftcache.store.collections import actions
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.model.records import Span
from raftcache.store.state.held_pops import INDEXED_ELEMENTS_MAX
from raftcache.store.state.keyspace import NOTIFICATIONS_VERSION
from raftcache.store.state.sessions import Sessions

from .model_collections import ModelCollection, execute
from .stored_collections import as_model

_AnySet: TypeAlias = c.Set | c.SetExpiring | c.SetWithOptions | c.SetKeepingTtl

WINDOW: Final = 1024
"""How far a sequence number may be above ``ack``, according to the protocol."""
DELETED_MAX: Final = 10_000
WATCH_TOKENS_MAX: Final = 10_000
UNIX_TIME: Final = 2**63
NUMBERS: Final = range(-(2**63), 2**63)
_NUMBER: Final = re.compile(rb"0|-?[1-9][0-9]*")
JOBS_EXAMINED: Final = 20
_JOB_DATA: Final = re.compile(rb"(.*queue/.*/)data/([0-9]{19})~pinned")
_JOB_REST: Final = (b"errors/%b~pinned", b"state/claims/%b")
_OF_QUEUE: Final = re.compile(rb"(last|queue/.*/(data|errors|state/jobs)/[0-9]{19})~pinned\Z")
_SPACES: Final = b" \t\n\r"
"""The digits of the end of a job's delay, which follows its attempts."""
_SIGNS: Final[dict[str, Callable[[Any, Any], bool]]] = {"=": eq, "!=": ne, "<": lt, ">": gt}

Value = bytes | ModelCollection
Event = tuple[str, int, bytes, Value | None, Value | None]
"""A change: kind, revision, key, value, and the value before."""


class ModelValue(NamedTuple):
    """The record of a key."""

    value: Value
    mod_rev: int
    create_rev: int
    key_version: int
    deadline_ms: int = 0
    ttl_ms: int = 0
    """The TTL that each read renews; 0: reads don't renew it. Or ``UNIX_TIME`` plus the
    deadline as a Unix time."""
    session: int = 0


class ModelSession(msgspec.Struct):
    """A session."""

    ttl_ms: int
    renewed_ms: int
    ack: int = 0
    done: set[int] = msgspec.field(default_factory=set)
    """The sequence numbers above ``ack`` that were applied."""


class _Origin(NamedTuple):
    """The first element of a key that holds popped elements."""

    key: bytes
    type: str
    last: bool
    scores: list[float]
    deadline_ms: int
    ttl_ms: int
    drop: bool | list[bool]


def _held_list(origin: _Origin, popped: list[bytes]) -> ModelCollection:
    elements = [msgspec.msgpack.encode(origin), *popped]
    return ModelCollection("list", tuple((element, None) for element in elements))


class RefusedError(Exception):
    """An operation has no effect."""


class TooLargeError(RefusedError):
    """An operation has no effect, because it exceeds a limit."""


def _refuse(_command: c.Command | c.Operation) -> None:
    raise RefusedError


class ModelStore:
    """The state after the entries up to ``index``."""

    def __init__(self) -> None:
        self.index = 0
        self.rev = 0
        self.time_ms = 0
        self.keys: dict[bytes, ModelValue] = {}
        self.sessions: dict[int, ModelSession] = {}
        self.events: list[Event] = []
        """All changes since the start, in order."""
        self.marks: dict[bytes, int] = {}
        self.flushed: dict[bytes, ModelValue] = {}
        """The keys that large flushes have removed, in the order in which they are freed."""
        self.flush_revs: list[int] = []
        """The revisions of these flushes."""
        self._flush_of: dict[bytes, int] = {}
        self.outcomes: dict[tuple[int, int], list[Result]] = {}
        """The outcomes of the operations on collections in each write, by its session and
        number."""
        self._outcomes: list[Result] = []
        self._last_mark = 0
        self.version = 1
        self._limits = Sessions().limits
        self._last_id = 0
        self._floor_ms = 0
        """When the present leader was elected: no session's TTL started before."""
        self._fences = 0
        """The number of fences around the present operation."""
        self._deletable = 0
        self._evicted: set[bytes] = set()
        """The keys that the present entry evicts."""
        self._changed: dict[bytes, int] | None = None
        """The positions of the events at a revision that several keys share, by key; None: no such
        revision is open."""
        self._handlers = self._all_handlers()

    def _all_handlers(self) -> dict[type, Callable[[Any], None]]:
        return {
            **dict.fromkeys(
                (c.Get, c.Range, c.Stat, c.CheckDigest, c.Compact, c.ResizeHistory, c.RecordBackup),
                lambda _: None,
            ),
            **dict.fromkeys((c.RangeWithCollections, c.SkipTime), lambda _: None),
            **dict.fromkeys((c.CollectionRead, c.CollectionWrite), self._on_collection),
            c.CollectionMove: self._move,
            c.CollectionPop: self._pop,
            c.CollectionReturn: self._give_back,
            c.RaiseVersion: self._raise_version,
            c.ClaimJob: self._claim_job,
            **dict.fromkeys((c.Set, c.SetExpiring, c.SetWithOptions, c.SetKeepingTtl), self._set),
            **dict.fromkeys((c.Incr, c.IncrExpiring, c.IncrStrictly), self._incr),
            c.IncrFloat: self._incr_float,
            c.Append: self._append,
            c.Copy: self._copy,
            c.SetDeadline: self._set_deadline,
            c.Mark: self._mark,
            c.Group: self._group,
            c.Delete: self._delete,
            c.Expire: self._expire,
            c.Touch: self._touch,
            c.Evict: self._evict,
            c.EvictByPolicy: self._evict_by_policy,
            **dict.fromkeys((c.DeleteRange, c.DeleteUnbound), self._delete_range),
            c.Flush: self._flush,
            c.Fenced: self._fenced,
            c.Batch: self._batch,
            c.Txn: self._txn,
            c.IdempotentCommand: lambda wrapped: self._once(
                wrapped.session, wrapped.seq, wrapped.ack, wrapped.op
            ),
            c.IdempotentBatch: self._run,
            **dict.fromkeys((c.OpenSession, c.OpenDistinctSession, c.OpenNamedSession), self._open),
            c.KeepAlive: self._keep_alive,
            c.CloseSession: self._close,
            c.RejectedOperation: _refuse,
        }

    def compare(self, name: str, store: StateMachine) -> None:
        """Compare a node's state with the model, if both have applied the same entries.

        Raises:
            AssertionError: they differ.
        """
        if store.last_applied != self.index:
            return
        keyspace = store.keyspace
        where = f"after entry {self.index} the log has made, and {name} holds"
        mine_now, its_now = (self.rev, self.time_ms), (store.store_rev, store.time_ms)
        assert mine_now == its_now, f"{where}: revision and time {mine_now}, not {its_now}"
        held = {
            key: ModelValue(*(as_model(getattr(record, field)) for field in ModelValue._fields))
            for key, record in keyspace.scan(Span(b"", None), {})
        }
        for key in sorted({*self.keys, *held}):
            mine, its = self.keys.get(key), held.get(key)
            assert mine == its, f"{where}: under {key!r} {mine}, not {its}"
        unfreed = [key for flush in keyspace.flushed.unfinished for key in flush.keys]
        assert list(self.flushed) == unfreed, (
            f"{where}: flushed {list(self.flushed)}, not {unfreed}"
        )
        marks = keyspace.watch_tokens.numbers
        assert list(self.marks.items()) == list(marks.items()), (
            f"{where}: {self.marks}, not {marks}"
        )
        mine_too, its_too = dict(self._session_states()), dict(_sessions_of(keyspace.sessions))
        assert mine_too == its_too, f"{where}: the sessions {mine_too}, not {its_too}"

    def apply(self, entry: Entry) -> None:
        """Apply the next committed entry."""
        self.index += 1
        assert entry.index == self.index, "entries come in order"
        if entry.kind is not EntryKind.COMMANDS:
            if entry.kind is EntryKind.NOOP:
                self._restart_timeouts()
            return
        stamp_ms, commands = c.decode_entry(entry.data)
        first_event = len(self.events)
        if stamp_ms is not None:
            self.time_ms = stamp_ms
            if c.SkipTime() in commands:
                self._restart_timeouts()
            self._expire_due()
            if self.version >= NOTIFICATIONS_VERSION:
                self._expire_used(commands)
        if not commands:
            self._free_flushed()
        self._evicted = {inner.key for inner in commands if isinstance(inner, c.AnyEvict)}
        for command in commands:
            _check_not_evicted(command, self._evicted)
            self._apply_command(command)
        if self.version >= c.ClaimJob.since:
            self._remove_rest_of_jobs({event[2] for event in self.events[first_event:]})

    def _restart_timeouts(self) -> None:
        if self._last_id:
            self._floor_ms = self.time_ms

    def _expire_used(self, commands: Sequence[Any]) -> None:
        for key in sorted(self.keys.keys() & redis_keys_in(commands)):
            if 0 < self.keys[key].deadline_ms <= self.time_ms:
                self._remove(key, "expire")

    def _apply_command(self, command: c.Command | c.Operation) -> None:
        self._deletable = DELETED_MAX
        self._try(command)

    def _raise_version(self, command: c.RaiseVersion) -> None:
        self.version = max(self.version, command.version)

    def _remove_rest_of_jobs(self, changed: set[bytes]) -> None:
        """Remove the errors and claims of the jobs whose data is gone."""
        gone = filter(None, map(_JOB_DATA.fullmatch, changed - self.keys.keys()))
        rest = {job[1] + form % job[2] for job in gone for form in _JOB_REST}
        for key in sorted(rest & self.keys.keys()):
            self._remove(key)

    def _claim_job(self, command: c.ClaimJob) -> None:
        if not self._may_bind(command.session, b""):
            raise RefusedError
        free = sorted(self._free_jobs(command.prefix))
        ready = [job for due_ms, job in free if due_ms == 0][:JOBS_EXAMINED]
        ended = [job for due_ms, job in free if 0 < due_ms <= self.time_ms][:JOBS_EXAMINED]
        is_claimed = False
        with self._one_revision():
            for position, job in enumerate(sorted(ready + ended)):
                key = command.prefix + b"state/jobs/%b~pinned" % job
                state = self._string(key)
                has_data = command.prefix + b"data/%b~pinned" % job in self.keys
                if is_claimed or position >= JOBS_EXAMINED:
                    if job in ended:
                        self._put(key, state[:6] + b"\t".rjust(22), 0)
                elif int(state) >= command.max_attempts or not has_data:
                    self._remove(key)
                else:
                    is_claimed = True
                    claim = command.prefix + b"state/claims/" + job
                    self._put(key, (b"%06d" % (int(state) + 1)).ljust(len(state)), 0)
                    self._put(claim, command.token, 0, 0, command.session)

    def _free_jobs(self, queue: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the end of the delay, or 0, and the ID of each job without a claim."""
        for key in self.keys:
            if job := re.fullmatch(re.escape(queue) + rb"state/jobs/([0-9]{19})~pinned", key):
                digits = "".join(str(_SPACES.index(space)) for space in self._string(key)[6:])
                due_ms = int(digits or "0", 4)
                if queue + b"state/claims/" + job[1] not in self.keys:
                    yield due_ms if due_ms > 1 else 0, job[1]

    def _session_states(self) -> Iterator[tuple[int, tuple[Any, ...]]]:
        for number, state in self.sessions.items():
            bound = sorted(key for key, record in self.keys.items() if record.session == number)
            end_ms = max(state.renewed_ms, self._floor_ms) + state.ttl_ms
            yield number, (state.ttl_ms, end_ms, state.ack, sorted(state.done), bound)

    def _expire_due(self) -> None:
        """Remove expired sessions first, then expired keys, the earliest first."""
        room = machine.EXPIRED_MAX
        ends = sorted((state[1], number) for number, state in self._session_states())
        for end_ms, number in ends:
            if end_ms <= self.time_ms and room > 0:
                room -= 1 + self._end(number, "expire")
        due = sorted(
            (record.deadline_ms, key)
            for key, record in (self.keys | self.flushed).items()
            if record.deadline_ms and record.deadline_ms <= self.time_ms
        )
        for _, key in due[: max(0, room)]:
            if self.flushed.pop(key, None) is None:
                self._remove(key, "expire")

    def _end(self, session: int, kind: str) -> int:
        """End a session; return how many keys were bound to it."""
        del self.sessions[session]
        bound = sorted(key for key, record in self.keys.items() if record.session == session)
        for key in sorted(bound, key=lambda key: -self.keys[key].create_rev):
            if (origin := self._origin(key)) and origin.drop is not True:
                self._put_back(*self._returning(key, origin))
        for key in bound:
            self._remove(key, kind)
        return len(bound)

    def _try(self, command: c.Command | c.Operation) -> bool:
        try:
            self._do(command)
        except RefusedError:
            return False
        return True

    def _do(self, command: c.Command | c.Operation) -> None:
        """Do a command, or raise RefusedError."""
        self._handlers[type(command)](command)

    def _delete(self, command: c.Delete) -> None:
        self._check_condition(command)
        if command.key in self.keys:
            self._remove(command.key)

    def _evict(self, command: c.Evict) -> None:
        record = self.keys.get(command.key)
        if record is not None and record.mod_rev == command.mod_rev and not record.session:
            self._remove(command.key, "evict")

    def _evict_by_policy(self, command: c.EvictByPolicy) -> None:
        """Remove a key. The leader knows all earlier entries, so it must still be evictable."""
        record = self.keys.get(command.key)
        if record is None:
            return
        needs_deadline = command.volatile or command.key.endswith(b"~pinned")
        is_evictable = not record.session and (record.deadline_ms or not needs_deadline)
        assert is_evictable, f"the leader counts on the memory of a key that must stay: {command}"
        self._remove(command.key, "evict")

    def _fenced(self, command: c.Fenced) -> None:
        record = self.keys.get(command.key)
        if record is None or record.create_rev != command.create_rev:
            raise RefusedError
        self._fences += 1
        try:
            self._do(command.op)
        finally:
            self._fences -= 1

    def _group(self, command: c.Group) -> None:
        if all(map(self._holds, command.compares)):
            can_undo = self.version >= ALL_OR_NOTHING_VERSION
            for op in command.ops:
                if can_undo and type(op) is c.Group and can_all_be_staged(op.ops):
                    with suppress(TooLargeError), self._undone_if_refused():
                        self._nested_group(op)
                else:
                    self._try(op)

    def _nested_group(self, command: c.Group) -> None:
        """Continue after an operation that fails, unless it exceeds a limit."""
        if not all(map(self._holds, command.compares)):
            return
        for op in command.ops:
            try:
                if type(op) is c.Group:
                    self._nested_group(op)
                else:
                    self._do(op)
            except TooLargeError:
                raise
            except RefusedError:
                continue

    @contextmanager
    def _undone_if_refused(self) -> Iterator[None]:
        saved = (self.rev, dict(self.keys), dict(self.marks), dict(self.flushed), len(self.events))
        try:
            yield
        except RefusedError:
            self.rev, self.keys, self.marks, self.flushed, count = saved
            del self.events[count:]
            raise

    def _batch(self, command: c.Batch) -> None:
        for op in command.ops:
            self._try(op)

    def _run(self, command: c.IdempotentBatch) -> None:
        for seq, op in enumerate(command.ops, command.first_seq):
            self._once(command.session, seq, command.ack, op)

    def _open(self, command: c.OpenSession | c.OpenDistinctSession) -> None:
        if len(self.sessions) >= self._limits.sessions:
            raise RefusedError
        if not self._last_id:
            self._floor_ms = self.time_ms
        self._last_id += command.step if isinstance(command, c.OpenDistinctSession) else 1
        self.sessions[self._last_id] = ModelSession(command.ttl_ms, self.time_ms)

    def _keep_alive(self, command: c.KeepAlive) -> None:
        if command.session in self.sessions:
            self.sessions[command.session].renewed_ms = self.time_ms

    def _close(self, command: c.CloseSession) -> None:
        if command.session in self.sessions:
            self._end(command.session, "delete")

    def _once(self, session: int, seq: int, ack: int, op: Any) -> None:
        state = self.sessions.get(session)
        if state is None:
            return
        state.ack = max(state.ack, ack)
        state.done = {number for number in state.done if number > state.ack}
        if state.ack < seq <= state.ack + WINDOW and seq not in state.done:
            self._outcomes = []
            is_done = self._try(op)
            self.outcomes[session, seq] = list(self._outcomes) if is_done else []
            state.done.add(seq)

    def _check_condition(self, command: _AnySet | c.Delete) -> None:
        if getattr(command, "prev", False):
            self._string(command.key)
        record = self.keys.get(command.key)
        value, mod_rev = (None, 0) if record is None else record[:2]
        has_other_value = command.if_value is not None and command.if_value != value
        if command.if_mod_rev not in {None, mod_rev} or has_other_value:
            raise RefusedError

    def _set(self, command: _AnySet) -> None:
        session = getattr(command, "session", None)
        if session is not None and not self._may_bind(session, command.key):
            raise RefusedError
        has_fence = self._fences or not command.key.startswith(b"fenced-")
        assert has_fence, f"the log lacks the fence of this request: {command}"
        self._check_condition(command)
        if isinstance(command, c.SetKeepingTtl):
            self._replace(command.key, command.value)
            return
        ttl_ms = getattr(command, "ttl_ms", None)
        slides = ttl_ms if ttl_ms is not None and getattr(command, "sliding", False) else 0
        deadline_ms = 0 if ttl_ms is None else self.time_ms + ttl_ms
        self._put(command.key, command.value, deadline_ms, slides, session or 0)

    def _may_bind(self, session: int, key: bytes) -> bool:
        bound = {key} | {key for key, record in self.keys.items() if record.session == session}
        return session in self.sessions and len(bound) <= self._limits.bound_keys

    def _incr(self, command: c.Incr | c.IncrExpiring | c.IncrStrictly) -> None:
        value = self._string(command.key, b"0")
        if not _NUMBER.fullmatch(value) or int(value) + command.by not in NUMBERS:
            raise RefusedError
        if isinstance(command, c.IncrStrictly) and int(value) not in NUMBERS:
            raise RefusedError
        deadline_ms = self.time_ms + command.ttl_ms if isinstance(command, c.IncrExpiring) else 0
        self._replace(command.key, b"%d" % (int(value) + command.by), deadline_ms)

    def _incr_float(self, command: c.IncrFloat) -> None:
        """Add numbers that every binary type represents exactly; the workload has no others."""
        try:
            total = float(self._string(command.key, b"0")) + float(command.by)
        except ValueError:
            raise RefusedError from None
        self._replace(command.key, repr(total).removesuffix(".0").encode())

    def _append(self, command: c.Append) -> None:
        value = bytearray(self._string(command.key))
        if command.offset is not None and not command.value:
            return
        start = len(value) if command.offset is None else command.offset
        end = start + len(command.value)
        if end > command.size_max:
            raise TooLargeError
        value += bytes(max(0, end - len(value)))
        value[start:end] = command.value
        self._replace(command.key, bytes(value))

    def _string(self, key: bytes, default: bytes = b"") -> bytes:
        """Return the value of a key, and refuse a collection."""
        value = self.keys[key].value if key in self.keys else default
        if not isinstance(value, bytes):
            raise RefusedError
        return value

    def _collection(self, key: bytes, type_name: str) -> ModelCollection | None:
        """Return the value of a key, and refuse another type."""
        value = self.keys[key].value if key in self.keys else None
        if value is not None and (isinstance(value, bytes) or value.type != type_name):
            raise RefusedError
        return value

    def _on_collection(self, command: c.CollectionRead | c.CollectionWrite) -> None:
        after = self._execute(command, command.key)
        is_changed = after is not self._collection(command.key, command.collection_type or "")
        self._store(command.key, after)
        if is_changed:
            self._push_back(command.key, command.action)

    def _execute(
        self, command: c.CollectionRead | c.CollectionWrite, key: bytes
    ) -> ModelCollection | None:
        """Record the outcome of a command's action, and return the new value of the key."""
        if command.collection_type is None:  # Only tools read a collection of any type.
            raise RefusedError
        before = self._collection(key, command.collection_type)
        now_ms = self.time_ms if self.version >= actions.CONSUMER_GROUPS_VERSION else None
        after, outcome = execute(command.collection_type, before, command.action, now_ms)
        hidden: Result = {"members": None, "values": None, "scores": None}
        self._outcomes.append(outcome | hidden if _is_quiet(command, outcome) else outcome)
        return after

    def _store(self, key: bytes, value: ModelCollection | None) -> None:
        if value is None:
            if key in self.keys:
                self._remove(key)
        elif key not in self.keys or value is not self.keys[key].value:
            self._replace(key, value)

    def _move(self, command: c.CollectionMove) -> None:
        source = self._collection(command.key, command.collection_type)
        present = source and self._collection(command.target, command.collection_type)
        rest = self._execute(command, command.key)
        is_same_key = command.key == command.target
        addition: actions.Action
        if rest is source or (is_same_key and command.collection_type == "set"):
            return
        if isinstance(command.action, actions.Remove):
            addition = actions.Put(command.action.members)
        else:
            addition = actions.Push(self._outcomes[-1]["members"], left=command.left)
        grown, _ = execute(command.collection_type, rest if is_same_key else present, addition)
        self._store(command.target, grown)
        if not is_same_key:
            self._store(command.key, rest)
            self._push_back(command.target, addition)

    def _pop(self, command: c.CollectionPop) -> None:
        key = next((key for key in (command.key, *command.others) if key in self.keys), command.key)
        is_held = command.hold is not None and self._collection(key, command.collection_type)
        if is_held and not self._may_bind(command.session, command.hold or b""):
            raise RefusedError
        after = self._execute(command, key)
        if is_held and command.hold is not None and isinstance(command.action, actions.Pop):
            popped, record = self._outcomes[-1], self.keys[key]
            place = (key, command.collection_type, command.action.last, popped.get("scores", []))
            origin = _Origin(*place, record.deadline_ms, record.ttl_ms, command.drop)
            self._put(command.hold, _held_list(origin, popped["members"]), 0, 0, command.session)
        self._store(key, after)

    def _give_back(self, command: c.CollectionReturn) -> None:
        count = 0
        if origin := self._origin(command.key):
            returning = self._returning(command.key, origin)
            self._remove(command.key)
            count = self._put_back(*returning)
        self._outcomes.append({"count": count})

    def _origin(self, key: bytes) -> _Origin | None:
        """Return from where a key holds elements; None: it holds none."""
        held = self._collection(key, "list") if key.startswith(HELD_PREFIX) else None
        return held and msgspec.msgpack.decode(held.elements[0][0], type=_Origin)

    def _held(self, key: bytes) -> list[bytes]:
        held = self._collection(key, "list")
        return [element for element, _ in held.elements[1:]] if held else []

    def _returning(self, key: bytes, origin: _Origin) -> tuple[_Origin, list[bytes]]:
        """Return a pop without the elements that were delivered and pushed back."""
        if not (self.keys[key].deadline_ms and isinstance(origin.drop, list)):
            return origin, self._held(key)
        returns = [not is_pushed for is_pushed in origin.drop]
        origin = origin._replace(scores=list(compress(origin.scores, returns)))
        return origin, list(compress(self._held(key), returns))

    def _push_back(self, source: bytes, action: actions.Action) -> None:
        """Flag the held elements that an action has added to their key."""
        match action:
            case actions.Push(elements=added) | actions.PutScores(members=added, only=None | "new"):
                pass
            case actions.Insert(element=element):
                added = [element]
            case _:
                return
        for element in added if self.version >= PUSH_BACK_VERSION else ():
            self._flag_oldest(source, element)

    def _flag_oldest(self, source: bytes, element: bytes) -> None:
        held_keys = [key for key in self.keys if key.startswith(HELD_PREFIX)]
        for key in sorted(held_keys, key=lambda key: self.keys[key].create_rev):
            origin, held = self._origin(key), self._held(key)
            if not origin or origin.key != source or len(held) > INDEXED_ELEMENTS_MAX:
                continue
            flags = origin.drop if isinstance(origin.drop, list) else [origin.drop] * len(held)
            for position, each in enumerate(held):
                if each == element and not flags[position]:
                    flags[position] = True
                    self._replace(key, _held_list(origin._replace(drop=flags), held))
                    return

    def _put_back(self, origin: _Origin, elements: list[bytes]) -> int:
        """Return held elements, unless their key has expired or has another type; count them."""
        try:
            present = self._collection(origin.key, origin.type)
        except RefusedError:
            return 0
        if not elements or (present is None and 0 < origin.deadline_ms <= self.time_ms):
            return 0
        action: actions.Action = actions.Push(elements[::-1], left=not origin.last)
        if origin.type == "zset":
            action = actions.PutScores(elements, origin.scores, only="new")
        after, _ = execute(origin.type, present, action)
        if present is None and after is not None:
            self._put(origin.key, after, origin.deadline_ms, origin.ttl_ms)
        else:
            self._store(origin.key, after)
        return len(elements)

    def _drop_held(self, start: bytes, end: bytes | None) -> None:
        """Remove the keys that hold elements of a range."""
        with self._one_revision():
            for key in sorted(self.keys):
                origin = self._origin(key)
                if origin and start <= origin.key and (end is None or origin.key < end):
                    self._remove(key)

    def _replace(self, key: bytes, value: Value, deadline_ms: int = 0) -> None:
        """Store a value. The key ends as before, or at the deadline if it is new."""
        if record := self.keys.get(key):
            self._put(key, value, record.deadline_ms, record.ttl_ms, record.session)
        else:
            self._put(key, value, deadline_ms)

    def _copy(self, command: c.Copy) -> None:
        record = self.keys.get(command.key)
        target = command.target
        if record and target != command.key and (command.replace or target not in self.keys):
            self._put(target, record.value, record.deadline_ms, record.ttl_ms)
            if command.move:
                self._remove(command.key)

    def _set_deadline(self, command: c.SetDeadline) -> None:
        key = command.key
        ttl_ms = command.ttl_ms
        unix_ms = command.unix_ms
        record = self.keys.get(key)
        if record is None or command.if_ttl is (not record.deadline_ms):
            return
        new = math.inf if ttl_ms is None else self.time_ms + ttl_ms
        old = record.deadline_ms or math.inf
        if unix_ms and record.ttl_ms >= UNIX_TIME:
            new, old = unix_ms, record.ttl_ms - UNIX_TIME
        if not {None: True, "later": new > old, "earlier": new < old}[command.only]:
            return
        if ttl_ms is not None and ttl_ms <= 0:
            has_run_out = ttl_ms == 0 and unix_ms and self.version >= NOTIFICATIONS_VERSION
            self._remove(key, "expire" if has_run_out else "delete")
            return
        self._expire(c.Expire(key, ttl_ms))
        if unix_ms:
            self.keys[key] = self.keys[key]._replace(ttl_ms=UNIX_TIME + unix_ms)

    def _mark(self, command: c.Mark) -> None:
        if command.key not in self.marks:
            self._last_mark += 1
        self.marks[command.key] = self.marks.pop(command.key, self._last_mark)
        if len(self.marks) > WATCH_TOKENS_MAX:
            del self.marks[next(iter(self.marks))]

    def _expire(self, command: c.Expire) -> None:
        key = command.key
        ttl_ms = command.ttl_ms
        record = self.keys.get(key)
        if record is not None:
            deadline_ms = 0 if ttl_ms is None else self.time_ms + ttl_ms
            slides = ttl_ms if ttl_ms is not None and 0 < record.ttl_ms < UNIX_TIME else 0
            self.marks.pop(key, None)
            self.keys[key] = record._replace(deadline_ms=deadline_ms, ttl_ms=slides)

    def _touch(self, command: c.Touch) -> None:
        record = self.keys.get(command.key)
        if (
            record is not None
            and record.mod_rev == command.mod_rev
            and 0 < record.ttl_ms < UNIX_TIME
        ):
            deadline_ms = max(record.deadline_ms, self.time_ms + record.ttl_ms)
            self.keys[command.key] = record._replace(deadline_ms=deadline_ms)

    def _delete_range(self, command: c.DeleteRange) -> None:
        start, end = command.start, command.end
        found = sorted(key for key in self.keys if start <= key and (end is None or key < end))
        if len(found) > self._deletable:
            raise RefusedError
        self._deletable -= len(found)
        if isinstance(command, c.DeleteUnbound):
            found = [key for key in found if not self.keys[key].session]
        with self._one_revision():
            for key in found:
                self._remove(key)
        self._drop_held(start, end)

    def _flush(self, command: c.Flush) -> None:
        start, end = command.start, command.end
        found = sorted(key for key in self.keys if start <= key and (end is None or key < end))
        removed = {key: self.keys[key] for key in found if not self._is_kept(key, command.keep)}
        with self._one_revision():
            for key in removed:
                self._remove(key)
        ordinary = {
            key: record
            for key, record in removed.items()
            if not _is_freed_at_once(key, record, command.keep)
        }
        if ordinary and len(removed) > flushes.LISTED_MAX:
            self.flushed |= ordinary
            self.flush_revs.append(self.rev)
            self._flush_of |= dict.fromkeys(ordinary, self.rev)
        self._drop_held(start, end)

    def _is_kept(self, key: bytes, keep: c.FlushKeeps) -> bool:
        record = self.keys[key]
        namespace, folder, _ = key.partition(b"lock-held/")
        is_delay = bool(folder) and self._string(key).startswith(namespace + b"lock/")
        is_pinned = key.endswith(b"~pinned") and not record.deadline_ms
        is_bound = record.session > 0
        kept = {"nothing": False, "bound": is_bound, "recipes": is_bound or is_pinned or is_delay}
        return kept[keep]

    def _free_flushed(self) -> None:
        """Free the first keys of the oldest flush."""
        first = list(self.flushed)[: machine.FREED_MAX]
        for key in first:
            if self._flush_of[key] == self._flush_of[first[0]]:
                del self.flushed[key]

    def _txn(self, command: c.Txn) -> None:
        branch = command.then if all(map(self._holds, command.compares)) else command.otherwise
        flushed = dict(self.flushed)
        try:
            with self._undone_if_refused(), self._one_revision():
                for op in branch:
                    self._do(op)
        finally:  # A key that it has written and deleted again was never stored.
            self.flushed = {key: flushed[key] for key in flushed if key not in self.keys}

    def _holds(self, compare: c.Compare | c.CompareRange) -> bool:
        if isinstance(compare, c.CompareRange):
            keys = [key for key in self.keys if compare.start <= key < compare.end]
            newest = math.inf if compare.max_create_rev is None else compare.max_create_rev
            are_old = all(self.keys[key].create_rev <= newest for key in keys)
            return are_old and _SIGNS[compare.sign](len(keys), compare.to)
        record = self.keys.get(compare.key)
        if compare.field == "mark":
            return _SIGNS[compare.sign](self.marks.get(compare.key, 0), compare.to)
        if compare.field == "exists":
            return _SIGNS[compare.sign](record is not None, compare.to)
        if record is None:
            return compare.field != "value" and _SIGNS[compare.sign](0, compare.to)
        if compare.field == "size":
            assert isinstance(record.value, bytes), "the model knows only the size of strings"
            return _SIGNS[compare.sign](len(record.value), compare.to)
        found = getattr(record, compare.field)
        return not isinstance(found, ModelCollection) and _SIGNS[compare.sign](found, compare.to)

    def _put(
        self, key: bytes, value: Value, deadline_ms: int, ttl_ms: int = 0, session: int = 0
    ) -> None:
        before = self.keys.get(key)
        rev = self._next_rev()
        create_rev, version = (rev, 1) if before is None else (before[2], before[3] + 1)
        self.keys[key] = ModelValue(value, rev, create_rev, version, deadline_ms, ttl_ms, session)
        self.flushed.pop(key, None)
        self._add_event("set", key, value, before)

    def _remove(self, key: bytes, kind: str = "delete") -> None:
        self._next_rev()
        self._add_event(kind, key, None, self.keys.pop(key))

    def _next_rev(self) -> int:
        if not self._changed:  # All changes at a shared revision count once.
            self.rev += 1
        return self.rev

    def _add_event(
        self, kind: str, key: bytes, value: Value | None, before: ModelValue | None
    ) -> None:
        self.marks.pop(key, None)
        event = (kind, self.rev, key, value, None if before is None else before.value)
        if self._changed is not None and key in self._changed:
            # The last change of a key at one revision counts.
            at = self._changed[key]
            self.events[at] = (*event[:4], self.events[at][4])
            return
        if self._changed is not None:
            self._changed[key] = len(self.events)
        self.events.append(event)

    @contextmanager
    def _one_revision(self) -> Iterator[None]:
        """Let all changes in this context have one revision; nested contexts share it."""
        outer = self._changed
        self._changed = {} if outer is None else outer
        try:
            yield
        finally:
            self._changed = outer


def _is_quiet(command: c.Command | c.Operation, outcome: Result) -> bool:
    """Return whether the result of a command leaves out the elements of its outcome."""
    return getattr(command, "quiet", False) and not outcome.keys().isdisjoint(("members", "values"))


def _is_freed_at_once(key: bytes, record: ModelValue, keep: c.FlushKeeps) -> bool:
    """Return whether a large flush frees a key that it removes in the same entry."""
    if keep == "recipes":
        return key.endswith(b"~pinned") or b"lock-held/" in key
    return bool(record.session or (_OF_QUEUE.search(key) and not record.deadline_ms))


def _check_not_evicted(command: c.Command | c.Operation, going: set[bytes]) -> None:
    """Check that an entry evicts no key that it writes, or has a condition on."""
    match command:
        case c.IdempotentCommand() | c.Fenced():
            guard = getattr(command, "key", None)
            assert guard not in going, f"{guard!r} goes to make room for what it guards: {command}"
            _check_not_evicted(command.op, going)
        case c.Batch() | c.IdempotentBatch() | c.Group():
            for op in command.ops:
                _check_not_evicted(op, going)
        case (
            c.Set(key=key)
            | c.SetExpiring(key=key)
            | c.SetWithOptions(key=key)
            | c.SetKeepingTtl(key=key)
            | c.Append(key=key)
            | c.CollectionWrite(key=key)
            | c.Copy(target=key)
        ):
            assert key not in going, f"{key!r} goes to make room for its own write: {command}"
        case _:
            return


def _sessions_of(sessions: Sessions) -> Iterator[tuple[int, tuple[Any, ...]]]:
    """Yield a node's sessions in the format of ``ModelStore``."""
    for number in sessions.ids():
        session = sessions.get(number)
        assert session is not None, "it is in the table"
        done = set(session.replies)
        for run in session.runs:
            done.update(range(run.first_seq, run.last_seq + 1))
        end_ms = max(session.renewed_ms, sessions.floor_ms) + session.ttl_ms
        above = sorted(seq for seq in done if seq > session.ack)
        yield number, (session.ttl_ms, end_ms, session.ack, above, sorted(session.keys))
