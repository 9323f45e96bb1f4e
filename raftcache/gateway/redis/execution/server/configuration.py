"""``CONFIG``. The flags of keyspace notifications are the only setting that it can change."""

import logging
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final

from raftcache.common.formats.inspect_replies import SLOW_MS
from raftcache.common.formats.redis_databases import NOTIFICATION_FLAGS_KEY
from raftcache.errors import Forbidden, RequestError
from raftcache.gateway.access.roles import Role
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, Plan, Results, constant
from raftcache.gateway.redis.commands.unsupported import config_refusal
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.limits import SLOW_LOG_ENTRIES_MAX
from raftcache.gateway.redis.pubsub.flags import (
    SETTING,
    UNPUBLISHED,
    VALID_FLAGS,
    NotificationFlags,
    read_flags,
)
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError

_MEMORY_SETTINGS: Final = {b"maxmemory": "maxmemory", b"maxmemory-policy": "maxmemory_policy"}
"""With their fields in ``INFO``."""
_NOTIFICATIONS: Final = SETTING.encode()

_log = logging.getLogger("raftcache.gateway")


def is_write(client: ClientState, arguments: Arguments) -> bool:
    """Return whether a command is ``CONFIG SET`` of a client that may change the flags."""
    is_set = arguments[0].upper() == b"CONFIG" and arguments[1].upper() == b"SET"
    return is_set and client.role >= Role.WRITE


def needs(client: ClientState, arguments: Arguments) -> Wait | None:
    """Require the settings of the cluster on which the reply depends."""
    is_get = arguments[1].upper() == b"GET"
    needs_memory = is_get and any(_has_setting(arguments, name) for name in _MEMORY_SETTINGS)
    needs_flags = _has_setting(arguments, _NOTIFICATIONS) and not is_write(client, arguments)

    async def wait() -> None:
        if needs_memory:
            await client.gateway.statistics.update()
        if needs_flags:
            await _fetch_flags(client)

    return wait if needs_memory or needs_flags else None


async def _fetch_flags(client: ClientState) -> None:
    try:
        client.notification_flags, _ = await read_flags(client.gateway.backend)
    except RequestError as error:
        raise reply_of(error, writes=False) from None


def config(client: ClientState, arguments: Arguments) -> Reply:
    """``CONFIG GET pattern [pattern ...]``, and ``CONFIG SET`` with the role ``read``."""
    if arguments[1].upper() == b"SET":
        return _require_enabled(_requested_flags(arguments[2:]), client.notification_flags)
    settings = client.gateway.settings
    memory = client.gateway.statistics.memory(client.session.database.number)
    values = {
        b"appendonly": b"yes",
        b"databases": b"16",
        b"maxclients": b"%d" % settings.connections,
        **{
            name: str(memory[field]).encode()
            for name, field in _MEMORY_SETTINGS.items()
            if field in memory
        },
        _NOTIFICATIONS: str(client.notification_flags).encode(),
        b"proto-max-bulk-len": b"%d" % settings.value_bytes,
        b"save": b"",
        b"slowlog-log-slower-than": b"%d" % (SLOW_MS * 1_000),
        b"slowlog-max-len": b"%d" % SLOW_LOG_ENTRIES_MAX,
        b"timeout": b"0",
    }
    return {name: value for name, value in values.items() if _has_setting(arguments, name)}


async def write(client: ClientState, arguments: Arguments) -> Reply:
    """Execute :func:`write_plan` outside a transaction."""
    plan, backend = write_plan(client, arguments), client.gateway.backend
    try:
        return plan.answer(await backend.execute_large(plan.operations, client.context))
    except Forbidden:  # The gateway's own credential has the role read.
        await _fetch_flags(client)
        return config(client, arguments)
    except RequestError as error:
        return reply_of(error, writes=True)


def write_plan(client: ClientState, arguments: Arguments) -> Plan:
    """``CONFIG SET notify-keyspace-events flags``."""
    try:
        flags = _requested_flags(arguments[2:])
    except ReplyError as error:
        return constant(error.detached())

    def reply(_results: Results) -> Reply:
        client.notification_flags = flags  # For a later CONFIG GET of the same transaction.
        return OK

    return Plan([{"op": "set", "key": NOTIFICATION_FLAGS_KEY, "value": str(flags).encode()}], reply)


def _requested_flags(pairs: Arguments) -> NotificationFlags:
    """Parse the arguments of ``CONFIG SET``, and warn about flags that enable nothing."""
    if len(pairs) % 2:
        raise ReplyError(SYNTAX_ERROR)
    if len(pairs) > 2 or pairs[0].lower() != _NOTIFICATIONS:
        raise config_refusal("set")
    if pairs[1].strip(VALID_FLAGS.encode()):
        raise ReplyError(
            f"ERR CONFIG SET failed (possibly related to argument '{SETTING}')"
            f" - Invalid event class character. Use '{VALID_FLAGS}'."
        )
    flags = NotificationFlags.parse(pairs[1])
    for flag, event in UNPUBLISHED.items():
        if flag in flags.letters:
            _warn_once(f"the flag {flag} has no effect, because `{event}` is never published")
    return flags


def _require_enabled(wanted: NotificationFlags, present: NotificationFlags) -> Reply:
    """Accept the flags of a client that can't change them, if its events are enabled already."""
    if not wanted.enabled <= present.enabled:
        raise ReplyError(
            f"NOPERM {SETTING} is '{present}': enable the other events from a client that has the"
            " role write",
            applied="no",
        )
    if wanted.enabled != present.enabled:
        _warn_once(
            f"a client with the role read has asked for '{wanted}', but the flags stay '{present}',"
            " so it may get further events. Changing the flags needs the role write"
        )
    return OK


@lru_cache(maxsize=256)  # Some programs set the flags on each of their connections.
def _warn_once(text: str) -> None:
    _log.warning("%s: %s (docs/reference/redis.md#keyspace-notifications)", SETTING, text)


def _has_setting(arguments: Arguments, name: bytes) -> bool:
    return any(fnmatchcase(name, pattern[:128].lower()) for pattern in arguments[2:130])
