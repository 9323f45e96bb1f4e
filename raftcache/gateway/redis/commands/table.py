"""The table of all commands. The modules for collections have their own rows."""

from collections.abc import Mapping
from functools import partial
from typing import Final

from raftcache.gateway.redis.resp.replies import ReplyError

from . import bitfields, expiry, health, keys, listing, pubsub, strings
from .collections import algebra, blocking_pops, hashes, lists, sets, sorted_sets, streams
from .command import (
    ALL_KEYS,
    NO_KEYS,
    ONE_KEY,
    READ,
    TWO_KEYS,
    WRITE,
    Command,
    Execution,
    Needs,
    computed,
    fits,
)
from .consumer_groups import claims, deliveries, inspection, management
from .hyperloglogs import commands as hyperloglogs
from .plans import Arguments, wrong_arity
from .unsupported import refusal, subcommand_refusal

_SESSION: Final = ("noscript",)
_SCRIPTS: Final = ("noscript", "movablekeys")
_PAIRS: Final = (1, -1, 2)
_DELETE: Final = partial(keys.count, "delete", "deleted")

_NO_AUTH: Final = ("no_auth",)
_SETUP: Final = ("no_auth", "no_multi")
_CLIENT: Final = {
    b"GETNAME": 2,
    b"ID": 2,
    b"INFO": 2,
    b"KILL": -3,
    b"LIST": -2,
    b"SETINFO": 4,
    b"SETNAME": 3,
}
_COMMAND: Final = {b"COUNT": 2, b"DOCS": -2, b"GETKEYS": -4, b"INFO": -2, b"LIST": 2}
_SENTINEL: Final = {
    b"GET-MASTER-ADDR-BY-NAME": 3,
    b"MASTER": 3,
    b"MASTERS": 2,
    b"REPLICAS": 3,
    b"SENTINELS": 3,
    b"SLAVES": 3,
}
_session: Final = partial(Command, execution=Execution.SESSION)
_script: Final = partial(Command, execution=Execution.SCRIPT, key_count_at=2)
_server: Final = partial(Command, execution=Execution.SERVER, uses_data=False)

COMMANDS: Final[dict[bytes, Command]] = {}
"""By their names in upper case."""

_TABLE: Final = (
    Command("append", 3, WRITE, *ONE_KEY, strings.append),
    computed("bitfield", -2, WRITE, *ONE_KEY, compute=bitfields.bitfield),
    Command("bitfield_ro", -2, READ, *ONE_KEY, bitfields.bitfield_ro),
    Command("decr", 2, WRITE, *ONE_KEY, partial(strings.incr, -1)),
    Command("decrby", 3, WRITE, *ONE_KEY, partial(strings.incr, -1)),
    Command("get", 2, READ, *ONE_KEY, strings.get),
    Command("getdel", 2, WRITE, *ONE_KEY, strings.getdel),
    Command("getex", -2, WRITE, *ONE_KEY, strings.getex),
    Command("getrange", 4, READ, *ONE_KEY, strings.getrange),
    Command("getset", 3, WRITE, *ONE_KEY, strings.getset),
    Command("incr", 2, WRITE, *ONE_KEY, partial(strings.incr, 1)),
    Command("incrby", 3, WRITE, *ONE_KEY, partial(strings.incr, 1)),
    Command("incrbyfloat", 3, WRITE, *ONE_KEY, strings.incrbyfloat),
    Command("mget", -2, READ, *ALL_KEYS, strings.mget, Execution.VALUE_READ),
    Command("mset", -3, WRITE, *_PAIRS, strings.mset, Execution.KEY_WRITE),
    Command("msetnx", -3, WRITE, *_PAIRS, strings.msetnx, Execution.ALL_KEYS_WRITE),
    Command("psetex", 4, WRITE, *ONE_KEY, partial(strings.setex, b"PX")),
    Command("set", -3, WRITE, *ONE_KEY, strings.set_),
    Command("setex", 4, WRITE, *ONE_KEY, partial(strings.setex, b"EX")),
    Command("setnx", 3, WRITE, *ONE_KEY, strings.msetnx),
    Command("setrange", 4, WRITE, *ONE_KEY, strings.setrange),
    Command("strlen", 2, READ, *ONE_KEY, strings.strlen),
    Command("substr", 4, READ, *ONE_KEY, strings.getrange),
    *hyperloglogs.ROWS,
    *lists.ROWS,
    *hashes.ROWS,
    *sets.ROWS,
    *sorted_sets.ROWS,
    *algebra.ROWS,
    *streams.ROWS,
    *management.ROWS,
    *deliveries.ROWS,
    *claims.ROWS,
    *inspection.ROWS,
    *blocking_pops.ROWS,
    Command("copy", -3, WRITE, *TWO_KEYS, keys.copy),
    Command("del", -2, WRITE, *ALL_KEYS, _DELETE, Execution.KEY_WRITE),
    Command(
        "exists", -2, READ, *ALL_KEYS, partial(keys.count, "stat", "found"), Execution.KEY_READ
    ),
    Command("memory", -2, READ, *NO_KEYS, keys.memory),
    Command("move", 3, WRITE, *ONE_KEY, keys.move),
    Command("rename", 3, WRITE, *TWO_KEYS, partial(keys.rename, replace=True)),
    Command("renamenx", 3, WRITE, *TWO_KEYS, partial(keys.rename, replace=False)),
    Command(
        "touch", -2, READ, *ALL_KEYS, partial(keys.count, "get", "found"), Execution.VALUE_READ
    ),
    Command("type", 2, READ, *ONE_KEY, keys.type_),
    Command("unlink", -2, WRITE, *ALL_KEYS, _DELETE, Execution.KEY_WRITE),
    Command("expire", -3, WRITE, *ONE_KEY, partial(expiry.expire, b"EX")),
    Command("expireat", -3, WRITE, *ONE_KEY, partial(expiry.expire, b"EXAT")),
    Command("expiretime", 2, READ, *ONE_KEY, partial(expiry.ttl, b"EXAT")),
    Command("persist", 2, WRITE, *ONE_KEY, expiry.persist),
    Command("pexpire", -3, WRITE, *ONE_KEY, partial(expiry.expire, b"PX")),
    Command("pexpireat", -3, WRITE, *ONE_KEY, partial(expiry.expire, b"PXAT")),
    Command("pexpiretime", 2, READ, *ONE_KEY, partial(expiry.ttl, b"PXAT")),
    Command("pttl", 2, READ, *ONE_KEY, partial(expiry.ttl, b"PX")),
    Command("ttl", 2, READ, *ONE_KEY, partial(expiry.ttl, b"EX")),
    Command("dbsize", 1, READ, *NO_KEYS, listing.dbsize),
    Command("flushall", -1, WRITE, *NO_KEYS, listing.flush, Execution.FLUSH),
    Command("flushdb", -1, WRITE, *NO_KEYS, listing.flush, Execution.FLUSH),
    Command("keys", 2, READ, *NO_KEYS, listing.keys, Execution.KEY_LISTING),
    Command("randomkey", 1, READ, *NO_KEYS, listing.randomkey),
    Command("scan", -2, READ, *NO_KEYS, listing.scan, Execution.KEY_SCAN, needs=Needs.KEY_CURSOR),
    *pubsub.ROWS,
    _session("select", 2),
    _session("discard", 1, _SESSION, is_queued=False),
    _session("exec", 1, _SESSION, is_queued=False),
    _session("multi", 1, _SESSION, is_queued=False),
    _session("unwatch", 1, _SESSION),
    _session("watch", -2, _SESSION, *ALL_KEYS, is_queued=False),
    _script("eval", -3, _SCRIPTS),
    _script("eval_ro", -3, _SCRIPTS),
    _script("evalsha", -3, _SCRIPTS),
    _script("evalsha_ro", -3, _SCRIPTS),
    Command("script", -2, _SCRIPTS, execution=Execution.SCRIPT_CACHE),
    _server("auth", -2, _SETUP),
    _server("hello", -1, _SETUP),
    _server("quit", -1, _NO_AUTH, is_queued=False),
    _server("reset", 1, _NO_AUTH, is_queued=False),
    Command("ping", -1, plan=health.ping, needs=Needs.QUORUM, uses_data=False),
    Command("echo", 2, plan=health.echo, uses_data=False),
    Command("time", 1, plan=health.time_, uses_data=False),
    _server("info", -1, needs=Needs.STATISTICS, replies_to_scripts=True),
    _server("role", 1, needs=Needs.QUORUM),
    _server("wait", 3),
    _server("client", -2, subcommands=_CLIENT),
    _server("config", -2, needs=Needs.CLUSTER_SETTINGS, subcommands={b"GET": -3, b"SET": -4}),
    _server("slowlog", -2, subcommands={b"GET": -2, b"HELP": 2, b"LEN": 2, b"RESET": 2}),
    _server("command", -1, subcommands=_COMMAND),
    _server("sentinel", -2, ("no_multi",), needs=Needs.SENTINEL_MONITOR, subcommands=_SENTINEL),
    _server("cluster", -2),
    _server("readonly", 1),
    _server("readwrite", 1),
)
COMMANDS.update({command.name.upper().encode(): command for command in _TABLE})


def command_of(arguments: Arguments, *, may_write: bool) -> Command:
    """Return the row of a command.

    Raises:
        ReplyError: The command is unknown or not allowed, or has the wrong number of arguments.
    """
    command = COMMANDS.get(arguments[0]) or COMMANDS.get(arguments[0].upper())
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
        raise subcommand_refusal(arguments, arities)
    if not fits(arity, arguments):
        raise wrong_arity([b"|".join(arguments[:2])])
