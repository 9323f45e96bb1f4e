"""The commands about the connection and the server. They do not touch keys."""

import time
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple, TypeAlias

from ...access.roles import Role
from ..commands.plans import SYNTAX_ERROR, Arguments, Plan, constant, integer, wrong_arity
from ..commands.table import COMMANDS
from ..replies import OK, Members, Reply, ReplyError, Status, Verbatim, shown
from .information import REDIS_VERSION, config, info, needs_for_config, needs_for_info
from .pipeline import QueuedCommand
from .sentinel import SENTINEL_ARITIES, sentinel
from .state import ClientState, Wait

NOT_AUTHENTICATED: Final = "NOAUTH Authentication required."
LABEL_BYTES_MAX: Final = 1_024

_NOT_ACCEPTED: Final = "WRONGPASS invalid username-password pair or user is disabled."
_NO_CLUSTER: Final = "ERR This instance has cluster support disabled"

Handler: TypeAlias = Callable[[ClientState, Arguments], Reply]


class ServerCommand(NamedTuple):
    """A command, with the number of its arguments as Redis counts it: -2 is at least two."""

    arity: int
    run: Handler | None
    """None: ``SENTINEL``, which has to wait."""
    flags: tuple[str, ...] = ()
    subcommands: dict[bytes, int] = {}  # noqa: RUF012 - never changed
    """Their arities."""
    needs: Callable[[ClientState, Arguments], Wait | None] = lambda _client, _arguments: None
    """Returns what must be awaited before ``run``."""

    @property
    def needs_token(self) -> bool:
        """Whether it is refused before ``AUTH``."""
        return "no_auth" not in self.flags


def begin(command: ServerCommand, client: ClientState, arguments: Arguments) -> QueuedCommand:
    """Return the step that executes a command, or queue it for ``EXEC``."""
    _check_arguments(command, arguments)
    run = command.run
    session = client.session
    wait = command.needs(client, arguments)
    if session.in_multi and run not in {_quit, _reset}:
        if run is None or "no_multi" in command.flags:
            raise ReplyError("ERR Command not allowed inside a transaction")
        queued = session.enqueue(lambda: run(client, arguments), arguments)
        return constant(queued) if wait is None else session.queued_after(wait)
    if run is None:
        return sentinel(client, arguments)
    if wait is not None:
        return _after(wait, lambda: run(client, arguments))
    return Plan([], lambda _: run(client, arguments))


async def _after(wait: Wait, run: Callable[[], Reply]) -> Reply:
    await wait()
    return run()


def _majority(client: ClientState, _arguments: Arguments) -> Wait | None:
    """Make a command fail without a majority, because health checks send it."""
    majority = client.server.majority
    return None if majority.has_just_answered else majority.require


def _check_arguments(command: ServerCommand, arguments: Arguments) -> None:
    if not _fits(command.arity, arguments):
        raise wrong_arity(arguments)
    if command.subcommands and len(arguments) > 1:
        arity = command.subcommands.get(arguments[1].upper())
        if arity is None:
            known = b", ".join(command.subcommands).decode()
            raise ReplyError(f"ERR unknown subcommand '{shown(arguments[1])}'. Try {known}.")
        if not _fits(arity, arguments):
            raise wrong_arity([b"|".join(arguments[:2])])


def _fits(arity: int, arguments: Arguments) -> bool:
    return len(arguments) == arity if arity > 0 else len(arguments) >= -arity


def _ping(_client: ClientState, arguments: Arguments) -> Reply:
    if len(arguments) > 2:
        raise wrong_arity(arguments)
    return arguments[1] if len(arguments) == 2 else Status(b"PONG")


def _time(_client: ClientState, _arguments: Arguments) -> Reply:
    return [b"%d" % part for part in divmod(time.time_ns() // 1_000, 1_000_000)]


def _quit(client: ClientState, _arguments: Arguments) -> Reply:
    client.has_quit = True
    return OK


def _reset(client: ClientState, _arguments: Arguments) -> Reply:
    client.session.reset()
    client.protocol = 2
    client.token = b""
    client.labels.pop(b"name", None)
    client.check_token()
    return Status(b"RESET")


def _auth(client: ClientState, arguments: Arguments) -> Reply:
    if len(arguments) > 3:
        raise ReplyError(SYNTAX_ERROR)
    if len(arguments) == 2 and client.server.role_of is None:
        raise ReplyError(
            "ERR AUTH <password> called without any password configured for the default user. Are"
            " you sure your configuration is correct?"
        )
    _authenticate(client, arguments[1], arguments[-1])
    return OK


def _authenticate(client: ClientState, user: bytes, token: bytes) -> None:
    """Use a token, whatever the name of the user."""
    role_of = client.server.role_of
    if user != b"default" if role_of is None else role_of(token) is Role.NONE:
        raise ReplyError(_NOT_ACCEPTED)
    client.token = b"" if role_of is None else token
    client.check_token()


def _hello(client: ClientState, arguments: Arguments) -> Reply:
    try:
        protocol = integer(arguments[1]) if len(arguments) > 1 else client.protocol
    except ReplyError:
        raise ReplyError("ERR Protocol version is not an integer or out of range") from None
    if protocol not in {2, 3}:
        raise ReplyError("NOPROTO unsupported protocol version")
    options: dict[bytes, Arguments] = {}
    position = 2
    while position < len(arguments):
        option = arguments[position]
        end = position + {b"AUTH": 3, b"SETNAME": 2}.get(option.upper(), len(arguments))
        if end > len(arguments):
            raise ReplyError(f"ERR Syntax error in HELLO option '{shown(option)}'")
        options[option.upper()] = arguments[position + 1 : end]
        position = end
    if b"AUTH" in options:
        _authenticate(client, *options[b"AUTH"])
    if client.role is Role.NONE:
        raise ReplyError("NOAUTH HELLO needs AUTH first, or its option AUTH <user> <token>")
    if b"SETNAME" in options:
        _label(client, b"name", *options[b"SETNAME"])
    client.protocol = protocol
    return {
        b"server": b"redis",
        b"version": REDIS_VERSION,
        b"proto": protocol,
        b"id": client.id,
        b"mode": b"standalone",
        b"role": b"master",
        b"modules": [],
    }


def _client(client: ClientState, arguments: Arguments) -> Reply:
    match arguments[1].upper(), *(word.lower() for word in arguments[2:4]):
        case [b"ID"]:
            return client.id
        case [b"GETNAME"]:
            return client.labels.get(b"name") or None
        case [b"SETNAME", _]:
            return _label(client, b"name", arguments[2])
        case [b"SETINFO", b"lib-name" | b"lib-ver" as label, _]:
            return _label(client, label, arguments[3])
        case [b"INFO"]:
            return _describe([client])
        case [b"LIST"] | [b"LIST", b"type", b"normal"]:
            return _describe(client.server.clients.values())
        case _:
            raise ReplyError(SYNTAX_ERROR)


def _label(client: ClientState, label: bytes, value: bytes) -> Reply:
    if len(value) > LABEL_BYTES_MAX:
        raise ReplyError(f"ERR Client names cannot be longer than {LABEL_BYTES_MAX} bytes.")
    if not all(b"!"[0] <= byte <= b"~"[0] for byte in value):
        raise ReplyError("ERR Client names cannot contain spaces, newlines or special characters.")
    client.labels[label] = value
    return OK


def _describe(clients: Iterable[ClientState]) -> Verbatim:
    lines = []
    for client in clients:
        fields = {
            "id": client.id,
            "addr": "{}:{}".format(*client.address),
            "laddr": "{}:{}".format(*client.local_address),
            "name": client.labels.get(b"name", b"").decode(),
            "age": int(time.monotonic() - client.started),
            "flags": "x" if client.session.in_multi else "N",
            "db": client.session.database.number,
            "user": "default",
            "resp": client.protocol,
            "lib-name": client.labels.get(b"lib-name", b"").decode(),
            "lib-ver": client.labels.get(b"lib-ver", b"").decode(),
        }
        lines.append(" ".join(f"{name}={value}" for name, value in fields.items()) + "\n")
    return Verbatim("".join(lines).encode())


def _command(_client: ClientState, arguments: Arguments) -> Reply:
    known = [*COMMANDS, *SERVER_COMMANDS]
    names = [name.upper() for name in arguments[2:]] or known
    match arguments[1].upper() if len(arguments) > 1 else b"INFO":
        case b"COUNT":
            return len(known)
        case b"LIST":
            return [name.lower() for name in known]
        case b"DOCS":
            docs = {b"summary": b"See docs/guides/redis.md of Raft Cache", b"group": b"generic"}
            return {name.lower(): docs | {b"since": b"1.0.0"} for name in names if name in known}
        case b"GETKEYS":
            return _keys_of(arguments[2:])
        case _:
            return [_details(name) if name in known else None for name in names]


def _keys_of(arguments: Arguments) -> Reply:
    command = COMMANDS.get(arguments[0].upper())
    if command is None and arguments[0].upper() not in SERVER_COMMANDS:
        raise ReplyError("ERR Invalid command specified")
    if command is not None and not _fits(command.arity, arguments):
        raise ReplyError("ERR Invalid number of arguments specified for command")
    if command is not None and command.name.startswith("eval"):
        return arguments[3 : 3 + max(integer(arguments[2]), 0)]
    if command is None or not command.first_key:
        raise ReplyError("ERR The command has no key arguments")
    return command.keys_in(arguments)


def _details(name: bytes) -> list[Reply]:
    data = COMMANDS.get(name)
    command = SERVER_COMMANDS[name] if data is None else data
    keys = (0, 0, 0) if data is None else (data.first_key, data.last_key, data.step)
    flags = Members(Status(flag.encode()) for flag in command.flags)
    return [name.lower(), command.arity, flags, *keys, *[Members()] * 4]


def _wait(client: ClientState, arguments: Arguments) -> Reply:
    """Return the followers in a majority: they had each write before it was answered."""
    integer(arguments[1])
    if integer(arguments[2]) < 0:
        raise ReplyError("ERR timeout is negative")
    return client.server.nodes.count // 2


def _no_cluster(_client: ClientState, _arguments: Arguments) -> Reply:
    raise ReplyError(_NO_CLUSTER)


SERVER_COMMANDS: Final = {
    b"AUTH": ServerCommand(-2, _auth, ("no_auth", "no_multi")),
    b"HELLO": ServerCommand(-1, _hello, ("no_auth", "no_multi")),
    b"QUIT": ServerCommand(-1, _quit, ("no_auth",)),
    b"RESET": ServerCommand(1, _reset, ("no_auth",)),
    b"PING": ServerCommand(-1, _ping, needs=_majority),
    b"ECHO": ServerCommand(2, lambda _, arguments: arguments[1]),
    b"TIME": ServerCommand(1, _time),
    b"INFO": ServerCommand(-1, info, needs=needs_for_info),
    b"ROLE": ServerCommand(1, lambda *_: [b"master", 0, []], needs=_majority),
    b"WAIT": ServerCommand(3, _wait),
    b"CLIENT": ServerCommand(
        -2,
        _client,
        (),
        {b"GETNAME": 2, b"ID": 2, b"INFO": 2, b"LIST": -2, b"SETINFO": 4, b"SETNAME": 3},
    ),
    b"CONFIG": ServerCommand(-2, config, (), {b"GET": -3}, needs_for_config),
    b"COMMAND": ServerCommand(
        -1, _command, (), {b"COUNT": 2, b"DOCS": -2, b"GETKEYS": -4, b"INFO": -2, b"LIST": 2}
    ),
    b"SENTINEL": ServerCommand(-2, None, ("no_multi",), SENTINEL_ARITIES),
    b"CLUSTER": ServerCommand(-2, _no_cluster),
    b"READONLY": ServerCommand(1, _no_cluster),
    b"READWRITE": ServerCommand(1, _no_cluster),
}
