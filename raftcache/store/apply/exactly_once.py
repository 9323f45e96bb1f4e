"""Applies a write exactly once, and executes the commands for the sessions that ensure this.

- ``sessions`` has the table of sequence numbers and cached replies.
- Whether a mutation is a retry is decided when it is applied. A leader that decided this
  before it proposed would not know the entries that are not applied yet.
- A session and all its keys end in the same log entry: no key outlives its session.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from raftcache.common.process.progress import with_progress
from raftcache.store.model.commands import (
    ON_COLLECTIONS,
    Batch,
    CloseSession,
    IdempotentBatch,
    IdempotentCommand,
    KeepAlive,
    OpenDistinctSession,
    OpenNamedSession,
    OpenSession,
    TransactionChunk,
    command_digest,
    contains,
)
from raftcache.store.model.records import DELETE, DIGEST_BYTES, EXPIRE
from raftcache.store.model.results import (
    BatchResult,
    Failure,
    ReplyNotKept,
    Result,
    SessionResult,
    SingleResult,
)
from raftcache.store.state.keyspace import Keyspace
from raftcache.store.state.reply_cache import decode_run, has_elements, other_operation

from .context import ExecutionContext, Handler
from .result_limits import RESULTS_FULL, RETRY_REPLY_BYTES_MAX, refuse_rest
from .transactions import execute_batch
from .unacknowledged_pops import requeue_all

_WITH_ELEMENTS: Final = ON_COLLECTIONS | {TransactionChunk}
_encode: Final = msgspec.msgpack.Encoder().encode


def open_session(
    context: ExecutionContext, command: OpenSession | OpenDistinctSession
) -> SingleResult:
    """Begin a session."""
    sessions = context.keyspace.sessions
    step = command.step if isinstance(command, OpenDistinctSession) else 1
    session_id = sessions.begin(command.ttl_ms, context.keyspace.time_ms, step)
    if session_id is None:
        return sessions.full()
    if isinstance(command, OpenNamedSession):
        sessions.name(session_id, command.client, context.keyspace.time_ms)
    return SessionResult(session_id, command.ttl_ms)


def keep_alive(context: ExecutionContext, command: KeepAlive) -> SingleResult:
    """Extend a session by its time to live."""
    sessions = context.keyspace.sessions
    ttl_ms = sessions.keep_alive(command.session, context.keyspace.time_ms)
    if ttl_ms is None:
        return sessions.expired(command.session)
    return SessionResult(command.session, ttl_ms)


def close_session(context: ExecutionContext, command: CloseSession) -> SingleResult:
    """End a session and remove its keys."""
    sessions = context.keyspace.sessions
    keys = sessions.end(command.session)
    if keys is None:
        return sessions.expired(command.session)
    _remove_ephemeral(context.keyspace, keys, DELETE)
    return SessionResult(command.session, 0)


def execute_once(context: ExecutionContext, command: IdempotentCommand) -> Result:
    """Execute a mutation, or return the cached reply if it was executed before."""
    session, seq = command.session, command.seq
    sessions = context.keyspace.sessions
    cached = sessions.look_up(session, seq, command.ack, command.digest)
    if cached is not None:
        charged = _charged(context, cached)
        if type(cached) is Failure and cached == other_operation(seq):
            # The digests that 0.2.0 has stored include the fields that its leader added.
            return sessions.look_up(session, seq, command.ack, command_digest(command.op)) or cached
        return refuse_rest(context) if cached == RESULTS_FULL else charged
    if sessions.is_full_of_elements(session) and contains([command.op], _WITH_ELEMENTS):
        result: Result = refuse_rest(context)
    else:
        result = context.handlers[type(command.op)](context, command.op)
    sessions.record(session, seq, command.digest, result)
    return result


def execute_batch_once(context: ExecutionContext, command: IdempotentBatch) -> BatchResult:
    """Execute mutations with consecutive sequence numbers, which are usually all new."""
    sessions = context.keyspace.sessions
    ops = command.ops
    session, first_seq = command.session, command.first_seq
    assert len(command.digests) == DIGEST_BYTES * len(ops), "each operation has its digest"
    if not sessions.admits_run(session, first_seq, len(ops), command.ack):
        run = sessions.find_run(session, first_seq, command.digests, command.ack)
        if run is None or len(run.reply) > context.reply_budget:
            return execute_batch(context, command.unrolled())
        return BatchResult(decode_run(run.reply))
    if sessions.is_full_of_elements(session):
        return execute_batch(context, command.unrolled())
    done = execute_batch(context, Batch(ops))
    sessions.record_run(session, first_seq, command.digests, done.results)
    return done


def _charged(context: ExecutionContext, cached: Result) -> Result:
    """Charge a cached reply to the reply budget, or return ``ReplyNotKept`` if it does not fit."""
    cost = len(_encode(cached))
    if has_elements([cached]) and context.element_bytes < RETRY_REPLY_BYTES_MAX:
        context.element_bytes += cost
        return cached
    if cost > context.reply_budget:
        return ReplyNotKept()
    context.reply_budget -= cost
    return cached


def expire_sessions(keyspace: Keyspace, removals_max: int) -> int:
    """End the sessions whose time is up, and remove their keys.

    Stops when ``removals_max`` sessions and keys are removed, but always removes a session as a
    whole. The others stay until the next entry.

    Returns: how many removals are left for keys that expire.
    """
    sessions = keyspace.sessions
    while removals_max > 0:
        session_id = sessions.next_due(keyspace.time_ms)
        if session_id is None:
            return removals_max
        keys = sessions.end(session_id)
        assert keys is not None, "a session that is due exists"
        _remove_ephemeral(keyspace, keys, EXPIRE)
        removals_max -= 1 + len(keys)
    return 0


def _remove_ephemeral(keyspace: Keyspace, keys: list[bytes], kind: int) -> None:
    requeue_all(keyspace, keys)
    for key in with_progress(keys):
        before = keyspace.get(key)
        assert before is not None, "a key that is bound to a session exists"
        keyspace.remove(key, before, kind)


HANDLERS: Final[Mapping[type, Handler]] = {
    OpenSession: open_session,
    OpenDistinctSession: open_session,
    OpenNamedSession: open_session,
    KeepAlive: keep_alive,
    CloseSession: close_session,
    IdempotentCommand: execute_once,
    IdempotentBatch: execute_batch_once,
}
