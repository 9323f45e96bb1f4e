"""``MULTI``, ``EXEC``, ``DISCARD``, ``WATCH``, ``UNWATCH`` and ``SELECT``."""

from typing import Final

from raftcache.client.raw import Result
from raftcache.errors import RequestError
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.gateway.redis.commands.plans import Arguments, Plan, constant, numbered
from raftcache.gateway.redis.limits import ARGUMENT_OVERHEAD_BYTES, WATCHED_KEYS_MAX
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError

from .multi_exec import begin_exec
from .server.handlers import ServerPlan
from .session import Session
from .state import ClientState, Waiting

_OK: Final = constant(OK)


def change_session(client: ClientState, name: str, arguments: Arguments) -> Plan | Waiting:
    """Begin a command with ``Execution.SESSION``."""
    session = client.session
    if name in ("exec", "discard") and not session.in_multi:
        raise ReplyError(f"ERR {name.upper()} without MULTI")
    match name:
        case "exec":
            return begin_exec(client)
        case "watch" if session.in_multi:  # These two errors do not abort the transaction.
            return constant(ReplyError("ERR WATCH inside MULTI is not allowed"))
        case "multi" if session.in_multi:
            return constant(ReplyError("ERR MULTI calls can not be nested"))
        case "watch":
            had_failed, session.has_failed_watch = session.has_failed_watch, True
            return _watch(client, arguments[1:], had_failed=had_failed)
        case "multi":
            session.begin_transaction()
        case "discard":
            session.end_transaction()
        case "unwatch":
            session.unwatch()
        case _:
            return _select(session, numbered(session.database, arguments[1]))
    return _OK


def _select(session: Session, database: Database) -> Plan:
    """Select a database.

    A switch between job and cache databases ends the current batch, because commands that wait
    through an outage must not share a deadline with other commands.
    """
    was_for_jobs, session.database = session.is_for_jobs, database
    return _OK if was_for_jobs == session.is_for_jobs else ServerPlan([], _OK.reply)


async def _watch(client: ClientState, names: list[bytes], *, had_failed: bool) -> Reply:
    """Get the WATCH tokens of keys. If that fails, a pipelined ``EXEC`` must fail too."""
    session = client.session
    keys = [
        key for key in set(map(session.database.lookup, names)) if key not in session.watch_tokens
    ]
    if len(session.watch_tokens) + len(keys) > WATCHED_KEYS_MAX:
        raise ReplyError(f"ERR a connection can watch at most {WATCHED_KEYS_MAX} keys")

    def keep(results: list[Result]) -> Reply:
        session.watch_tokens.update(zip(keys, [result["mark"] for result in results], strict=True))
        session.watch_tokens_bytes += sum(map(len, keys)) + 2 * ARGUMENT_OVERHEAD_BYTES * len(keys)
        session.has_failed_watch = had_failed
        return OK

    plan = Plan([{"op": "mark", "key": key} for key in keys], keep)
    try:
        results = await client.gateway.backend.execute_large(plan.operations, client.context)
    except RequestError as error:
        return reply_of(error, writes=False)
    return plan.answer(results)
