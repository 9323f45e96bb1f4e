"""The commands that set up a connection, and that list or close connections."""

import logging
import time
from collections.abc import Iterable
from typing import Final

from raftcache.gateway.access.roles import Role
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, integer
from raftcache.gateway.redis.commands.redaction import redact_unknown
from raftcache.gateway.redis.execution.state import ClientState, address_text
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError, Status, Verbatim, shown

from .information import REDIS_VERSION

LABEL_BYTES_MAX: Final = 1_024

_NOT_ACCEPTED: Final = "WRONGPASS invalid username-password pair or user is disabled."
_INPUT_BUFFERS: Final = ("qbuf", "qbuf-free", "argv-mem")
_OUTPUT_BUFFERS: Final = ("obl", "oll", "omem", "tot-mem")
"""Fields of ``CLIENT INFO`` that are not measured, but that redis-py requires before 6.3."""

_log = logging.getLogger("raftcache.gateway")


def quit_(client: ClientState, _arguments: Arguments) -> Reply:
    """``QUIT``."""
    client.has_quit = True
    client.gateway.waiters.kept_pops.release(client.link)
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
    """Authenticate a client by its token. A gateway with tokens ignores the user name."""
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
            name = option if option.upper() in (b"AUTH", b"SETNAME") else redact_unknown(option)
            raise ReplyError(f"ERR Syntax error in HELLO option '{shown(name)}'")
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
        case [b"KILL", _]:
            if not _kill(client, [b"addr", arguments[2], b"skipme", b"no"]):
                raise ReplyError("ERR No such client")
            return OK
        case [b"KILL", *_]:
            return _kill(client, arguments[2:])
        case [b"LIST", *_]:
            return _describe(_listed(list(client.gateway.clients.values()), arguments[2:]))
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
                wanted = set(map(integer, options[1:]))
            except ReplyError:
                raise ReplyError("ERR Invalid client ID") from None
            return [one for one in clients if one.id in wanted]
        case _:
            raise ReplyError(SYNTAX_ERROR)


def _kill(client: ClientState, filters: Arguments) -> int:
    """Close the connections that match all filters of ``CLIENT KILL``, and return their number."""
    client.require_admin("client|kill")
    if len(filters) % 2:
        raise ReplyError(SYNTAX_ERROR)
    given = dict(zip(map(bytes.lower, filters[::2]), filters[1::2], strict=True))
    skips_caller = given.pop(b"skipme", b"yes").lower()
    if skips_caller not in (b"yes", b"no"):
        raise ReplyError(SYNTAX_ERROR)
    clients = client.gateway.clients.values()
    targets = [other for other in clients if other is not client or skips_caller == b"no"]
    for name, value in given.items():
        targets = _filtered(targets, name, value)
    for target in targets:
        _log.warning(
            "closed the connection of %s:%d: CLIENT KILL from %s:%d",
            *target.address,
            *client.address,
        )
        target.link.kill()
    return len(targets)


def _filtered(clients: list[ClientState], name: bytes, value: bytes) -> list[ClientState]:
    """Return the clients that match one filter of ``CLIENT KILL``."""
    match name:
        case b"id" if not (value.isdigit() and value.strip(b"0")):
            raise ReplyError("ERR client-id should be greater than 0")
        case b"id" | b"type":
            return _listed(clients, [name, value])
        case b"addr":
            return [one for one in clients if address_text(one.address).encode() == value]
        case b"laddr":
            return [one for one in clients if address_text(one.local_address).encode() == value]
        case b"user" if value == b"default":
            return clients
        case b"user":
            raise ReplyError(f"ERR No such user '{shown(value)}'")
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
        "x": client.session.running or client.session.in_multi,
        "b": client.link in client.gateway.waiters.roles,
    }
    return "".join(flag for flag, is_set in flags.items() if is_set) or "N"


def _describe(clients: Iterable[ClientState]) -> Verbatim:
    lines = []
    for client in clients:
        active_at = max(client.meter.answered_at, client.context.started_at)
        session = client.session
        transaction = session.running or session.queue_end
        fields = {
            "id": client.id,
            "addr": address_text(client.address),
            "laddr": address_text(client.local_address),
            "name": client.labels.get(b"name", b"").decode(),
            "age": int(time.monotonic() - client.started),
            "idle": int(time.monotonic() - active_at),
            "flags": _flags(client),
            "db": (session.running or session).database.number,
            "sub": len(client.subscriber.channels),
            "psub": len(client.subscriber.patterns),
            "ssub": 0,
            "multi": transaction.totals.commands if transaction else -1,
            **dict.fromkeys(_INPUT_BUFFERS, 0),
            "multi-mem": transaction.totals.memory_bytes if transaction else 0,
            **dict.fromkeys(_OUTPUT_BUFFERS, 0),
            "cmd": client.meter.last_command,
            "user": "default",
            "resp": client.protocol,
            "lib-name": client.labels.get(b"lib-name", b"").decode(),
            "lib-ver": client.labels.get(b"lib-ver", b"").decode(),
        }
        lines.append(" ".join(f"{name}={value}" for name, value in fields.items()) + "\n")
    return Verbatim("".join(lines).encode())
