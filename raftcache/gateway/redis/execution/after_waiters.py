"""Decides which commands run after the blocking commands that wait for their keys.

In Redis, a write serves its blocked clients before the next command runs. So a later command must
not see or remove the elements that these clients are about to get. Commands that only add elements
never wait, so that a pipeline of jobs shares one commit.
"""

from typing import Final

from raftcache.gateway.redis.commands.collections import lists, sorted_sets
from raftcache.gateway.redis.commands.collections.stream_arguments import (
    WriteOptions,
    asks_to_block,
    entry_id,
)
from raftcache.gateway.redis.commands.command import Command
from raftcache.gateway.redis.commands.plans import Arguments, integer
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.resp.replies import ReplyError

from .state import ClientState

_FLUSHES: Final = frozenset({"flushdb", "flushall"})
_ON_ONE_KEY: Final = frozenset(
    {"set", "setex", "psetex", "expire", "pexpire", "expireat", "pexpireat"}
)
"""The frequent writes of a cache, which have a fast path."""
AFTER_WAITERS: Final = frozenset(
    {row.name for row in (*lists.ROWS, *sorted_sets.ROWS) if row.plan is not None}
    - {"lpush", "rpush", "zadd"}
    | {"xadd", "xreadgroup", "xdel", "xtrim", "xgroup", "xclaim", "xautoclaim", "xpending", "xinfo"}
    | {"del", "unlink", "exists", "type", "rename", "renamenx", "copy", "move", "mset"}
    | _ON_ONE_KEY
    | _FLUSHES
)


def needs_waiters(client: ClientState, command: Command, arguments: Arguments) -> Wait | None:
    """Return what a command in ``AFTER_WAITERS`` must wait for, or None if it can run at once."""
    waiters, prefix = client.gateway.waiters, client.session.database.prefix
    if command.name in _ON_ONE_KEY and prefix + arguments[1] not in waiters.keys:
        return None
    if command.name in _FLUSHES:
        flushed = prefix if command.name == "flushdb" else b""
        return waiters.needs_serving(key for key in waiters.keys if key.startswith(flushed))
    try:
        wait = waiters.needs_serving(map(prefix.__add__, command.keys_in(arguments)))
        return wait if wait and _has_conflict(client, command, arguments) else None
    except ReplyError:  # Its plan has the right error.
        return None


def _has_conflict(client: ClientState, command: Command, arguments: Arguments) -> bool:
    """Return False for the arguments that producers and workers use with every job."""
    match command.name:
        case "xadd":
            return WriteOptions(arguments[2:], adds=True).may_trim_new_entries
        case "xdel":
            key = client.session.database.lookup(arguments[1])
            return client.gateway.waiters.may_receive(key, max(map(entry_id, arguments[2:])))
        case "xreadgroup":  # With BLOCK, it joins the queue of its group.
            return not asks_to_block(arguments)
        case "xclaim" | "xautoclaim":
            return integer(arguments[4]) <= 0
        case "expire" | "pexpire":
            return integer(arguments[2]) <= 0
        case _:
            return True
