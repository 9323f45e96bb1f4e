"""The commands that set up a connection, and list the connections."""

import time
from collections.abc import Iterable
from typing import Final

from ....access.roles import Role
from ...commands.plans import SYNTAX_ERROR, Arguments, integer
from ...resp.replies import OK, Reply, ReplyError, Status, Verbatim, shown
from ..state import ClientState
from .information import REDIS_VERSION

LABEL_BYTES_MAX: Final = 1_024

_NOT_ACCEPTED: Final = "WRONGPASS invalid username-password pair or user is disabled."
_NOT_MEASURED: Final = ("idle", "qbuf", "qbuf-free", "argv-mem", "obl", "oll", "omem", "tot-mem")
"""Fields of ``CLIENT INFO`` that redis-py requires before 6.3."""


def quit_(client: ClientState, _arguments: Arguments) -> Reply:
    """``QUIT``."""
    client.has_quit = True
    return OK


def reset(client: ClientState, _arguments: Arguments) -> Reply:
    """``RESET``."""
    client.session.reset()
    client.gateway.channels.remove(client.subscriber)
    client.protocol = 2
    client.token = b""
    client.labels.pop(b"name", None)
    client.check_token()
    return Status(b"RESET")


def auth(client: ClientState, arguments: Arguments) -> Reply:
    """``AUTH [user] token``."""
    if len(arguments) > 3:
        raise ReplyError(SYNTAX_ERROR)
    if len(arguments) == 2 and client.gateway.role_of is None:
        raise ReplyError(
            "ERR AUTH <password> called without any password configured for the default user. Are"
            " you sure your configuration is correct?"
        )
    _authenticate(client, arguments[1], arguments[-1])
    return OK


def _authenticate(client: ClientState, user: bytes, token: bytes) -> None:
    """Use a token, whatever the name of the user."""
    role_of = client.gateway.role_of
    if user != b"default" if role_of is None else role_of(token) is Role.NONE:
        raise ReplyError(_NOT_ACCEPTED)
    client.token = b"" if role_of is None else token
    client.check_token()


def hello(client: ClientState, arguments: Arguments) -> Reply:
    """``HELLO [protocol [AUTH user token] [SETNAME name]]``."""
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


def client_(client: ClientState, arguments: Arguments) -> Reply:
    """``CLIENT subcommand``."""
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
        case [b"LIST", *_]:
            return _describe(_listed([*client.gateway.clients.values()], arguments[2:]))
        case _:
            raise ReplyError(SYNTAX_ERROR)


def _listed(clients: list[ClientState], options: Arguments) -> list[ClientState]:
    """Return the clients that the options of ``CLIENT LIST`` select."""
    match [word.lower() for word in options]:
        case []:
            return clients
        case [b"type", b"normal" | b"pubsub" as kind]:
            return [one for one in clients if bool(one.subscriber.count) == (kind == b"pubsub")]
        case [b"type", b"master" | b"replica" | b"slave"]:
            return []
        case [b"type", _]:
            raise ReplyError(f"ERR Unknown client type '{shown(options[1])}'")
        case [b"id", _, *_]:
            try:
                wanted = {*map(integer, options[1:])}
            except ReplyError:
                raise ReplyError("ERR Invalid client ID") from None
            return [one for one in clients if one.id in wanted]
        case _:
            raise ReplyError(SYNTAX_ERROR)


def _label(client: ClientState, label: bytes, value: bytes) -> Reply:
    if len(value) > LABEL_BYTES_MAX:
        raise ReplyError(f"ERR Client names cannot be longer than {LABEL_BYTES_MAX} bytes.")
    if not all(b"!"[0] <= byte <= b"~"[0] for byte in value):
        raise ReplyError("ERR Client names cannot contain spaces, newlines or special characters.")
    client.labels[label] = value
    return OK


def _flags(client: ClientState) -> str:
    flags = {
        "P": client.subscriber.count,
        "x": client.session.in_multi,
        "b": client.link in client.gateway.waiters.roles,
    }
    return "".join(flag for flag, is_set in flags.items() if is_set) or "N"


def _describe(clients: Iterable[ClientState]) -> Verbatim:
    lines = []
    for client in clients:
        fields = {
            "id": client.id,
            "addr": "{}:{}".format(*client.address),
            "laddr": "{}:{}".format(*client.local_address),
            "name": client.labels.get(b"name", b"").decode(),
            "age": int(time.monotonic() - client.started),
            "flags": _flags(client),
            "db": client.session.database.number,
            "sub": len(client.subscriber.channels),
            "psub": len(client.subscriber.patterns),
            "multi": 0 if client.session.in_multi else -1,
            **dict.fromkeys(_NOT_MEASURED, 0),
            "user": "default",
            "resp": client.protocol,
            "lib-name": client.labels.get(b"lib-name", b"").decode(),
            "lib-ver": client.labels.get(b"lib-ver", b"").decode(),
        }
        lines.append(" ".join(f"{name}={value}" for name, value in fields.items()) + "\n")
    return Verbatim("".join(lines).encode())
