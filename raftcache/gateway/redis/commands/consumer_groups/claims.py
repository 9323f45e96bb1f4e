"""``XCLAIM`` and ``XAUTOCLAIM``."""

import contextlib
from typing import Final

from msgspec.structs import replace

from raftcache.client.raw import Result
from raftcache.gateway.redis.commands.collections.arguments import at_least
from raftcache.gateway.redis.commands.collections.stream_arguments import (
    FIRST_ID,
    closed_range,
    entry_id,
)
from raftcache.gateway.redis.commands.collections.streams import entries_in, shown_id
from raftcache.gateway.redis.commands.command import ONE_KEY, WRITE, Command, Execution
from raftcache.gateway.redis.commands.databases import Database, unix_ms
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, Plan, Results
from raftcache.gateway.redis.resp.replies import Reply, ReplyError
from raftcache.limits import INT64_MAX, INT64_MIN
from raftcache.store.collections.actions import AutoClaim, Claim

from .plans import checked_name, error_if_group_exists, no_key_or_group, on_stream, quoted

_DEFAULT_COUNT: Final = 100
_COUNT_MAX: Final = INT64_MAX // 16
_EXAMINED_PER_CLAIM: Final = 10
"""These three numbers are Redis' rules for ``XAUTOCLAIM``."""
_INVALID_COUNT: Final = "ERR COUNT must be > 0"


def xclaim(database: Database, arguments: Arguments) -> Plan:
    """``XCLAIM key group consumer min-idle-time id [id ...] [options]``."""
    key = database.lookup(arguments[1])
    group, consumer = map(checked_name, arguments[2:4])
    missing = no_key_or_group(arguments[1], group)
    ids: list[bytes] = []
    with contextlib.suppress(ReplyError):  # The options begin at the first word that is no ID.
        ids.extend(map(entry_id, arguments[5:]))
    try:
        min_idle_ms = _min_idle_ms(arguments)
        action = _with_options(Claim(group, consumer, ids, min_idle_ms), arguments[5 + len(ids) :])
    except ReplyError as error:
        return error_if_group_exists(key, group, error, lambda _: missing)
    return on_stream(key, [action], lambda results: _claimed(action, results[0]), lambda _: missing)


def _min_idle_ms(arguments: Arguments) -> int:
    problem = f"ERR Invalid min-idle-time argument for {arguments[0].decode().upper()}"
    return max(at_least(INT64_MIN, arguments[4], problem), 0)


def _with_options(claim: Claim, words: Arguments) -> Claim:
    """Parse the options of ``XCLAIM`` into fields of its action."""
    rest = iter(words)
    for word in rest:
        option = word.upper()
        if option in (b"FORCE", b"JUSTID"):
            is_forced = option == b"FORCE"
            claim = replace(claim, force=True) if is_forced else replace(claim, just_ids=True)
            continue
        value = next(rest, None)
        if value is None or option not in (b"IDLE", b"TIME", b"RETRYCOUNT", b"LASTID"):
            raise ReplyError(f"ERR Unrecognized XCLAIM option {quoted(word)}")
        if option == b"LASTID":
            claim = replace(claim, last_id=entry_id(value))
            continue
        problem = f"ERR Invalid {option.decode()} option argument for XCLAIM"
        number = at_least(INT64_MIN, value, problem)
        if option == b"RETRYCOUNT":
            claim = replace(claim, deliveries=None if number < 0 else number)
        else:  # A time in the future or before 1970 means now.
            now_ms = unix_ms()
            idle_ms = number if option == b"IDLE" else now_ms - number
            claim = replace(claim, idle_ms=idle_ms if 0 <= idle_ms <= now_ms else 0)
    return claim


def _claimed(action: Claim | AutoClaim, result: Result) -> list[Reply]:
    return (
        list(map(shown_id, result.get("members") or ())) if action.just_ids else entries_in(result)
    )


def xautoclaim(database: Database, arguments: Arguments) -> Plan:
    """``XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]``."""
    group, consumer = map(checked_name, arguments[2:4])
    min_idle_ms = _min_idle_ms(arguments)
    start, _ = closed_range(arguments[5], b"+")
    limit, just_ids = _DEFAULT_COUNT, False
    rest = iter(arguments[6:])
    for option in map(bytes.upper, rest):
        if option == b"JUSTID":
            just_ids = True
        elif option != b"COUNT" or (value := next(rest, None)) is None:
            raise ReplyError(SYNTAX_ERROR)
        elif (limit := at_least(1, value, _INVALID_COUNT)) > _COUNT_MAX:
            raise ReplyError(_INVALID_COUNT)
    examined_max = _EXAMINED_PER_CLAIM * limit
    action = AutoClaim(group, consumer, start, min_idle_ms, just_ids, limit, examined_max)

    def reply(results: Results) -> Reply:
        result = results[0]
        deleted = list(map(shown_id, result.get("deleted") or ()))
        return [shown_id(result["cursor"] or FIRST_ID), _claimed(action, result), deleted]

    key = database.lookup(arguments[1])
    return on_stream(key, [action], reply, lambda _: no_key_or_group(arguments[1], group))


ROWS: Final = (
    Command("xautoclaim", -6, WRITE, *ONE_KEY, xautoclaim, Execution.ELEMENT_WRITE),
    Command("xclaim", -6, WRITE, *ONE_KEY, xclaim, Execution.ELEMENT_WRITE),
)
