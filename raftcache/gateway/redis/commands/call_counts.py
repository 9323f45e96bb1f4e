"""The names under which calls are counted, and the counts that a run of scripts reports."""

import re
from typing import Final

import msgspec

from raftcache.gateway.redis.limits import UNKNOWN_NAMES_MAX
from raftcache.gateway.redis.resp.replies import ReplyError

from .plans import Arguments
from .pops import POPS, has_job
from .table import COMMANDS, command_of
from .unsupported import UNSUPPORTED

UNKNOWN: Final = "unknown"
"""Stands for the commands whose names are not kept."""

_SUBCOMMANDS: Final = {
    **{name: list(row.subcommands) for name, row in COMMANDS.items() if row.subcommands},
    b"MEMORY": [b"USAGE"],
    b"SCRIPT": [b"EXISTS", b"FLUSH", b"HELP", b"KILL", b"LOAD"],
}
SIMPLE_NAMES: Final = {
    spelling: name.lower().decode()
    for name in (*COMMANDS, *UNSUPPORTED)
    if name not in _SUBCOMMANDS
    for spelling in (name, name.lower())
}
"""The names of the commands without subcommands, by their usual spellings."""
KNOWN_NAMES: Final = frozenset(
    {UNKNOWN, *SIMPLE_NAMES.values()}
    | {name.lower().decode() for name in _SUBCOMMANDS}
    | {(name + b"|" + sub).lower().decode() for name, subs in _SUBCOMMANDS.items() for sub in subs}
)
_COMMAND_NAME: Final = re.compile(rb"[A-Za-z][A-Za-z._]{0,23}")
_SUBCOMMAND_NAME: Final = re.compile(rb"[A-Za-z][A-Za-z_-]{0,23}")
"""Names that do not match are not commands of Redis or its modules, and may be passwords."""


def counted_name(arguments: Arguments) -> str:
    """Return the name of a call as Redis counts it, such as ``get`` or ``client|list``."""
    name = arguments[0]
    if simple := SIMPLE_NAMES.get(name):
        return simple
    if not _COMMAND_NAME.fullmatch(name):
        return UNKNOWN
    has_subcommand = name.upper() in _SUBCOMMANDS and len(arguments) > 1
    if has_subcommand and _SUBCOMMAND_NAME.fullmatch(arguments[1]):
        name += b"|" + arguments[1]
    return name.lower().decode()


def is_rejected(arguments: Arguments, error: ReplyError) -> bool:
    """Return whether a call with this error was refused before its execution."""
    try:
        command_of(arguments, may_write=True)
    except ReplyError:
        return True
    return error.text.startswith((b"NOAUTH ", b"NOPERM ", b"OOM "))


class CallCounts(msgspec.Struct, array_like=True):
    """How often scripts have called each command, by outcome."""

    succeeded: dict[str, int] = {}
    failed: dict[str, int] = {}
    rejected: dict[str, int] = {}
    has_popped: bool = False
    """Whether a script has taken an element, which may be a job."""

    def add(self, arguments: Arguments, reply: object) -> None:
        """Count a call."""
        name = SIMPLE_NAMES.get(arguments[0]) or counted_name(arguments)
        counts = self.succeeded
        if type(reply) is ReplyError:
            counts = self.rejected if is_rejected(arguments, reply) else self.failed
            if name not in KNOWN_NAMES and name not in counts and len(counts) >= UNKNOWN_NAMES_MAX:
                name = UNKNOWN
        elif name in POPS and has_job(reply, name):
            self.has_popped = True
        counts[name] = counts.get(name, 0) + 1
