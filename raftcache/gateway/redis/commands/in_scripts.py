"""Decides which commands a script may call."""

from typing import Final

from raftcache.gateway.redis.resp.replies import ErrorCode, ReplyError

from .collections.stream_arguments import asks_to_block
from .command import Command
from .plans import Arguments
from .table import COMMANDS, command_of

NOT_IN_SCRIPTS: Final = "ERR This Redis command is not allowed from script"


def command_in_script(arguments: Arguments, *, may_write: bool, is_read_only: bool) -> Command:
    """Look up a command that a script calls in the command table.

    Raises:
        ReplyError: The command is refused, in the words that Redis has for scripts.
    """
    try:
        command = command_of(arguments, may_write=True)
    except ReplyError as error:
        row = COMMANDS.get(arguments[0].upper())
        if row is not None and not _has_unknown_subcommand(row, arguments):
            raise ReplyError("ERR Wrong number of args calling Redis command from script") from None
        if row is not None or error.code is ErrorCode.UNKNOWN_COMMAND:
            raise ReplyError("ERR Unknown Redis command called from script") from None
        raise
    if "noscript" in command.flags or not (
        command.plan or command.compute or command.replies_to_scripts or command.name == "select"
    ):
        raise ReplyError(NOT_IN_SCRIPTS)
    if command.name in ("xread", "xreadgroup") and asks_to_block(arguments):
        name = arguments[0].decode()
        raise ReplyError(f"ERR {name} command is not allowed with BLOCK option from scripts")
    if command.writes and not may_write:
        raise ReplyError("ERR The user executing the script can't run this command or subcommand")
    if command.writes and is_read_only:
        raise ReplyError("ERR Write commands are not allowed from read-only scripts.")
    return command


def _has_unknown_subcommand(command: Command, arguments: Arguments) -> bool:
    known = command.subcommands
    return known is not None and len(arguments) > 1 and arguments[1].upper() not in known
