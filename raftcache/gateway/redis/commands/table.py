"""The table of all commands. docs/guides/redis.md lists the same ones."""

from collections.abc import Mapping
from functools import partial
from typing import Final

from ..replies import ReplyError, shown
from . import expiry, flush, introspection, keys, large, listing, scans, strings
from .command import Command, fits
from .plans import Arguments, wrong_arity
from .server import clients, health, information, sentinel
from .unsupported import refusal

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

_NO_AUTH: Final = ("no_auth",)
_SETUP: Final = ("no_auth", "no_multi")
_CLIENT: Final = {b"GETNAME": 2, b"ID": 2, b"INFO": 2, b"LIST": -2, b"SETINFO": 4, b"SETNAME": 3}
_COMMAND: Final = {b"COUNT": 2, b"DOCS": -2, b"GETKEYS": -4, b"INFO": -2, b"LIST": 2}
_server: Final = partial(Command, uses_data=False)

COMMANDS: Final[dict[bytes, Command]] = {}
"""By their names in upper case."""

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
    Command("scan", -2, _READ, *_NONE, listing.scan, scans.run, needs=scans.needs_cursor),
    Command("select", 2, (), *_NONE),
    Command("discard", 1, _SESSION, *_NONE, is_queued=False),
    Command("exec", 1, _SESSION, *_NONE, is_queued=False),
    Command("multi", 1, _SESSION, *_NONE, is_queued=False),
    Command("unwatch", 1, _SESSION, *_NONE),
    Command("watch", -2, _SESSION, *_ALL, is_queued=False),
    Command("eval", -3, _SCRIPTS, *_NONE),
    Command("eval_ro", -3, _SCRIPTS, *_NONE),
    Command("evalsha", -3, _SCRIPTS, *_NONE),
    Command("evalsha_ro", -3, _SCRIPTS, *_NONE),
    Command("script", -2, _SCRIPTS, *_NONE),
    _server("auth", -2, _SETUP, reply=clients.auth),
    _server("hello", -1, _SETUP, reply=clients.hello),
    _server("quit", -1, _NO_AUTH, reply=clients.quit_, is_queued=False),
    _server("reset", 1, _NO_AUTH, reply=clients.reset, is_queued=False),
    _server("ping", -1, plan=health.ping, needs=health.needs_majority),
    _server("echo", 2, plan=health.echo),
    _server("time", 1, plan=health.time_),
    _server(
        "info",
        -1,
        reply=information.info,
        needs=information.needs_for_info,
        replies_to_scripts=True,
    ),
    _server("role", 1, reply=health.role, needs=health.needs_majority),
    _server("wait", 3, reply=health.wait),
    _server("client", -2, reply=clients.client_, subcommands=_CLIENT),
    _server(
        "config",
        -2,
        reply=information.config,
        needs=information.needs_for_config,
        subcommands={b"GET": -3},
    ),
    _server("command", -1, reply=partial(introspection.describe, COMMANDS), subcommands=_COMMAND),
    _server(
        "sentinel",
        -2,
        ("no_multi",),
        reply=sentinel.sentinel,
        needs=sentinel.needs,
        subcommands=sentinel.SENTINEL_ARITIES,
    ),
    _server("cluster", -2, reply=health.no_cluster),
    _server("readonly", 1, reply=health.no_cluster),
    _server("readwrite", 1, reply=health.no_cluster),
)
COMMANDS.update({command.name.upper().encode(): command for command in _TABLE})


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
    if command.subcommands and len(arguments) > 1:
        _check_subcommand(command.subcommands, arguments)
    if not may_write and command.writes:
        raise ReplyError(f"NOPERM this user has no permissions to run the '{command.name}' command")
    return command


def _check_subcommand(arities: Mapping[bytes, int], arguments: Arguments) -> None:
    arity = arities.get(arguments[1].upper())
    if arity is None:
        known = b", ".join(arities).decode()
        raise ReplyError(f"ERR unknown subcommand '{shown(arguments[1])}'. Try {known}.")
    if not fits(arity, arguments):
        raise wrong_arity([b"|".join(arguments[:2])])
