"""The table of the commands for data. docs/guides/redis.md lists the same ones."""

from functools import partial
from typing import Final

import msgspec

from ..replies import ReplyError
from . import expiry, flush, keys, large, listing, strings
from .plans import Arguments, Planner, wrong_arity
from .unsupported import refusal


class Command(msgspec.Struct, frozen=True):
    """A row of the table. The fields before ``plan`` are those of Redis' ``COMMAND``."""

    name: str
    arity: int
    """The number of arguments with the name. Negative: at least that many."""
    flags: tuple[str, ...]
    first_key: int
    last_key: int
    step: int
    plan: Planner | None = None
    """None: the session executes the command."""
    run: large.Runner | None = None
    """Executes the command outside a transaction, if its plan may be too large for a request."""

    @property
    def writes(self) -> bool:
        """Whether it needs the role write."""
        return "write" in self.flags

    def keys_in(self, arguments: Arguments) -> Arguments:
        """Return the names of the keys, if it has a ``first_key``."""
        return arguments[self.first_key : self.last_key + 1 or None : self.step]

    @property
    def is_for_scripts(self) -> bool:
        """Whether it runs or manages scripts."""
        return self.flags is _SCRIPTS


_READ: Final = ("readonly",)
_WRITE: Final = ("write",)
_SESSION: Final = ("noscript",)
_SCRIPTS: Final = ("noscript", "movablekeys")
_NONE: Final = (0, 0, 0)
_ONE: Final = (1, 1, 1)
_TWO: Final = (1, 2, 1)
_ALL: Final = (1, -1, 1)
_PAIRS: Final = (1, -1, 2)
_DELETE: Final = partial(keys.count, "delete", "deleted")

_TABLE: Final = (
    Command("append", 3, _WRITE, *_ONE, strings.append),
    Command("decr", 2, _WRITE, *_ONE, partial(strings.incr, -1)),
    Command("decrby", 3, _WRITE, *_ONE, partial(strings.incr, -1)),
    Command("get", 2, _READ, *_ONE, strings.get),
    Command("getdel", 2, _WRITE, *_ONE, strings.getdel),
    Command("getex", -2, _WRITE, *_ONE, strings.getex),
    Command("getrange", 4, _READ, *_ONE, strings.getrange),
    Command("getset", 3, _WRITE, *_ONE, strings.getset),
    Command("incr", 2, _WRITE, *_ONE, partial(strings.incr, 1)),
    Command("incrby", 3, _WRITE, *_ONE, partial(strings.incr, 1)),
    Command("incrbyfloat", 3, _WRITE, *_ONE, strings.incrbyfloat),
    Command("mget", -2, _READ, *_ALL, strings.mget, large.values),
    Command("mset", -3, _WRITE, *_PAIRS, strings.mset, large.in_parts),
    Command("msetnx", -3, _WRITE, *_PAIRS, strings.msetnx, large.at_once),
    Command("psetex", 4, _WRITE, *_ONE, partial(strings.setex, b"PX")),
    Command("set", -3, _WRITE, *_ONE, strings.set_),
    Command("setex", 4, _WRITE, *_ONE, partial(strings.setex, b"EX")),
    Command("setnx", 3, _WRITE, *_ONE, strings.msetnx),
    Command("setrange", 4, _WRITE, *_ONE, strings.setrange),
    Command("strlen", 2, _READ, *_ONE, strings.strlen),
    Command("substr", 4, _READ, *_ONE, strings.getrange),
    Command("copy", -3, _WRITE, *_TWO, keys.copy),
    Command("del", -2, _WRITE, *_ALL, _DELETE, large.in_parts),
    Command("exists", -2, _READ, *_ALL, partial(keys.count, "stat", "found"), large.in_parts),
    Command("memory", -2, _READ, *_NONE, keys.memory),
    Command("move", 3, _WRITE, *_ONE, keys.move),
    Command("rename", 3, _WRITE, *_TWO, partial(keys.rename, replace=True)),
    Command("renamenx", 3, _WRITE, *_TWO, partial(keys.rename, replace=False)),
    Command("touch", -2, _READ, *_ALL, partial(keys.count, "get", "found"), large.values),
    Command("type", 2, _READ, *_ONE, keys.type_),
    Command("unlink", -2, _WRITE, *_ALL, _DELETE, large.in_parts),
    Command("expire", -3, _WRITE, *_ONE, partial(expiry.expire, b"EX")),
    Command("expireat", -3, _WRITE, *_ONE, partial(expiry.expire, b"EXAT")),
    Command("expiretime", 2, _READ, *_ONE, partial(expiry.ttl, b"EXAT")),
    Command("persist", 2, _WRITE, *_ONE, expiry.persist),
    Command("pexpire", -3, _WRITE, *_ONE, partial(expiry.expire, b"PX")),
    Command("pexpireat", -3, _WRITE, *_ONE, partial(expiry.expire, b"PXAT")),
    Command("pexpiretime", 2, _READ, *_ONE, partial(expiry.ttl, b"PXAT")),
    Command("pttl", 2, _READ, *_ONE, partial(expiry.ttl, b"PX")),
    Command("ttl", 2, _READ, *_ONE, partial(expiry.ttl, b"EX")),
    Command("dbsize", 1, _READ, *_NONE, listing.dbsize),
    Command("flushall", -1, _WRITE, *_NONE, listing.flush, flush.run),
    Command("flushdb", -1, _WRITE, *_NONE, listing.flush, flush.run),
    Command("keys", 2, _READ, *_NONE, listing.keys, large.keys),
    Command("randomkey", 1, _READ, *_NONE, listing.randomkey),
    Command("scan", -2, _READ, *_NONE, listing.scan),
    Command("select", 2, (), *_NONE),
    Command("discard", 1, _SESSION, *_NONE),
    Command("exec", 1, _SESSION, *_NONE),
    Command("multi", 1, _SESSION, *_NONE),
    Command("unwatch", 1, _SESSION, *_NONE),
    Command("watch", -2, _SESSION, *_ALL),
    Command("eval", -3, _SCRIPTS, *_NONE),
    Command("eval_ro", -3, _SCRIPTS, *_NONE),
    Command("evalsha", -3, _SCRIPTS, *_NONE),
    Command("evalsha_ro", -3, _SCRIPTS, *_NONE),
    Command("script", -2, _SCRIPTS, *_NONE),
)

COMMANDS: Final = {command.name.upper().encode(): command for command in _TABLE}
"""By their names in upper case."""


def command_of(arguments: Arguments, *, may_write: bool) -> Command:
    """Return the row of a command.

    Raises:
        ReplyError: The command is unknown or not allowed, or has the wrong number of arguments.
    """
    command = COMMANDS.get(arguments[0].upper())
    if command is None:
        raise refusal(arguments)
    if len(arguments) != command.arity and not 0 < -command.arity <= len(arguments):
        raise wrong_arity(arguments)
    if not may_write and command.writes:
        raise ReplyError(f"NOPERM this user has no permissions to run the '{command.name}' command")
    return command
