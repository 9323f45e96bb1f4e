"""``COMMAND``, which describes the rows of the table."""

from raftcache.gateway.redis.commands.command import Command, fits
from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.resp.replies import Members, Reply, ReplyError, Status


def describe(_client: ClientState, arguments: Arguments) -> Reply:
    """``COMMAND [COUNT | LIST | DOCS | GETKEYS | INFO]``."""
    names = [name.upper() for name in arguments[2:]] or list(COMMANDS)
    match arguments[1].upper() if len(arguments) > 1 else b"INFO":
        case b"COUNT":
            return len(COMMANDS)
        case b"LIST":
            return [name.lower() for name in COMMANDS]
        case b"DOCS":
            docs = {b"summary": b"See docs/guides/redis.md of Raft Cache", b"group": b"generic"}
            return {name.lower(): docs | {b"since": b"1.0.0"} for name in names if name in COMMANDS}
        case b"GETKEYS":
            return _keys_of(COMMANDS.get(names[0]), arguments[2:])
        case _:
            return [_details(COMMANDS[name]) if name in COMMANDS else None for name in names]


def _keys_of(command: Command | None, arguments: Arguments) -> Reply:
    if command is None:
        raise ReplyError("ERR Invalid command specified")
    if command.uses_data and not fits(command.arity, arguments):
        raise ReplyError("ERR Invalid number of arguments specified for command")
    if not (command.first_key or command.key_count_at or command.find_keys):
        raise ReplyError("ERR The command has no key arguments")
    return command.keys_in(arguments)


def _details(command: Command) -> list[Reply]:
    flags = Members(Status(flag.encode()) for flag in command.flags)
    keys = (command.first_key, command.last_key, command.step)
    return [command.name.encode(), command.arity, flags, *keys, *[Members()] * 4]
