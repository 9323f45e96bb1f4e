"""A connection to a Redis server that returns raw replies with every version of redis-py."""

import os
import re
from collections.abc import Sequence
from functools import cached_property
from typing import Any, ClassVar, Final, NamedTuple

from raftcache.common.text.program import PROGRAM

from ....errors import EXIT_UNAVAILABLE, CheckFailed, OrchestratorError, UsageError
from ....extra import MissingPackage
from .address import PASSWORD_VARIABLES, RedisAddress
from .connection_hints import hint_for
from .optional_commands import Check
from .resp import RedisCommand, encode_commands, read_replies

try:
    import redis
except ModuleNotFoundError:
    raise MissingPackage("redis") from None

_LOGIN_HINT: Final = (
    f"put the password into the variable {PASSWORD_VARIABLES[0]}, and a user name into the URL"
)
_LOADING_HINT: Final = "wait until Redis has loaded its data"
_KEYS_OF_TWO_SLOTS: Final = ("a", "b")
_RECEIVE_BYTES: Final = 64 * 1024
_SEND_BYTES: Final = 64 * 1024
"""The timeout applies to each piece of this size, so a slow link can carry a long pipeline."""


class RedisUnavailable(OrchestratorError):  # noqa: N818 - named for the fact
    """The Redis server can't be reached, or has refused the login."""

    code: ClassVar[str] = "redis_unavailable"
    exit_code: ClassVar[int] = EXIT_UNAVAILABLE


class Refusal(NamedTuple):
    """An error reply."""

    message: str


class RedisServer:
    """Sends commands to one server until :meth:`close`."""

    def __init__(self, address: RedisAddress, seconds: float) -> None:
        self.address = address
        self.probes: set[str] = set()
        """The commands that :meth:`probe` has sent, with and without their subcommands."""
        connection_class: Any = redis.Connection if address.tls is None else redis.SSLConnection
        self._connection = connection_class(
            host=address.host.strip("[]"),
            port=address.port,
            username=address.user or None,
            password=address.password or ("" if address.user else None),
            socket_timeout=seconds,
            socket_connect_timeout=seconds,
            protocol=2,
            **address.tls or {},
        )

    def close(self) -> None:
        """Close the connection."""
        self._connection.disconnect()

    def check_kind(self) -> None:
        """Refuse a server whose keys can't be copied."""
        facts = self.info("server") | self.info("cluster") | self.info("persistence")
        mode = facts.get("redis_mode") or facts.get("server_mode") or self._mode_without_info()
        if "raftcache_version" in facts:
            raise UsageError(
                f"{self.address} is a gateway of Raft Cache, not Redis",
                nothing_was="copied",
                hint=f"{PROGRAM} export FILE   writes a file that another cluster can import",
            )
        if mode == "cluster" or facts.get("cluster_enabled") == "1":
            raise UsageError(
                f"{self.address} is a node of a Redis Cluster, and has only some of its keys",
                nothing_was="copied",
                hint="only a standalone server or its replica is supported",
            )
        if mode == "sentinel":
            raise UsageError(
                f"{self.address} is a Sentinel, which has no keys",
                nothing_was="copied",
                hint="use the address of the master, which SENTINEL MASTERS shows",
            )
        if facts.get("loading") == "1":  # INFO keyspace would list only the databases so far.
            raise RedisUnavailable(
                f"{self.address} is loading its data", hint=_LOADING_HINT, nothing_was="copied"
            )

    def _mode_without_info(self) -> str:
        """Return "standalone", "cluster" or "sentinel", or raise if the server does not tell."""
        if mode := self._hello().get("mode"):
            return mode
        # A node of a cluster refuses any command whose keys are in different hash slots.
        reply = self.read("EXISTS", *_KEYS_OF_TWO_SLOTS)
        if not isinstance(reply, Refusal):
            return "standalone"
        if "slot" in reply.message:
            return "cluster"
        reply = self.read("CLUSTER", "INFO")
        if not isinstance(reply, Refusal):
            return "cluster"
        if "cluster support disabled" in reply.message:
            return "standalone"
        raise CheckFailed(
            f"{self.address}: could not check {Check.CLUSTER}",
            nothing_was="copied",
            hint="use the address of a standalone server, and allow the user one of these commands",
        )

    def is_replica(self) -> bool | None:
        """Return whether the server is a replica, or None if it does not say."""
        role = self.info("replication").get("role") or self._hello().get("role")
        return None if role is None else role != "master"

    def is_older_than(self, *, redis: str, valkey: str) -> bool:
        """Return whether the server is known to be older than this release of its program.

        The reply "unknown command" does not prove that, because commands can be renamed.
        """
        is_valkey, version = self._release
        return bool(version) and version < _version_numbers(valkey if is_valkey else redis)

    @cached_property
    def _release(self) -> tuple[bool, list[int]]:
        """Whether the server is Valkey, and its version, which is empty if it is hidden."""
        facts = self.info("server") or self._hello()
        is_valkey = "valkey_version" in facts or facts.get("server") == "valkey"
        version = facts.get("valkey_version") or facts.get("redis_version") or facts.get("version")
        return is_valkey, _version_numbers(version or "")

    def _hello(self) -> dict[str, str]:
        """Return the text fields of ``HELLO``, which no ACL can refuse."""
        reply = self.read("HELLO", 2)
        fields = as_mapping(reply) if isinstance(reply, list) else {}
        return {
            name.decode(errors="replace"): value.decode(errors="replace")
            for name, value in fields.items()
            if isinstance(value, bytes)
        }

    def info(self, section: str) -> dict[str, str]:
        """Return the fields of a section of ``INFO``; no fields if the server hides it."""
        reply = self.read("INFO", section)
        lines = reply.decode(errors="replace").splitlines() if isinstance(reply, bytes) else []
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def select(self, database: int) -> Refusal | None:
        """Use this database from now on, unless the server refuses."""
        if database != self._connection.db:
            if isinstance(reply := self.read("SELECT", database), Refusal):
                return reply
            self._connection.db = database  # redis-py selects it again when it reconnects.
        return None

    def read(self, *command: str | bytes | float) -> Any:
        """Return the reply to a command that changes nothing, or a :class:`Refusal`."""
        return self.read_all([command])[0]

    def probe(self, name: str, *arguments: str | bytes | float) -> Any:
        """Send a command that detects unsupported data, and record its name in ``probes``.

        The gateway itself does not support these commands.
        """
        return self.probe_all(name, [arguments])[0]

    def probe_all(self, name: str, calls: Sequence[RedisCommand]) -> list[Any]:
        """Like :meth:`probe`, but send a pipeline. ``calls`` has the arguments of each command."""
        words = name.split()
        self.probes |= {name, words[0]}
        return self.read_all([(*words, *arguments) for arguments in calls])

    def read_all(self, commands: Sequence[RedisCommand]) -> list[Any]:
        """Send reads as a pipeline. Reconnect once, because servers close idle connections."""
        try:
            return self.send_all(commands)
        except RedisUnavailable as error:
            if type(error.__context__) is not redis.ConnectionError:
                raise
        return self.send_all(commands)

    def send_all(self, commands: Sequence[RedisCommand]) -> list[Any]:
        """Send commands as a pipeline, without a retry; return their replies and refusals."""
        if not commands:
            return []
        try:
            self._send(encode_commands(commands))
            return self._receive(len(commands))
        except BaseException as error:
            self.close()  # Otherwise the next commands would get the unread replies.
            if isinstance(error, redis.RedisError | OSError | ValueError):
                raise self._unavailable(error) from None
            raise

    def refused(self, command: object, refusal: Refusal) -> CheckFailed:
        """Return the error to raise when Redis refuses a command that the copy requires."""
        hint = ""
        if "maxmemory" in refusal.message:
            hint = "raise maxmemory in Redis"
        elif "permission" in refusal.message:
            hint = "change the user's ACL, or select other keys with the URL or --prefix"
        return CheckFailed(f"{self.address} has refused {command}: {refusal.message}", hint=hint)

    def _send(self, data: bytes) -> None:
        """Send a pipeline. redis-py first connects and logs in, if that is necessary."""
        pieces = [data[start : start + _SEND_BYTES] for start in range(0, len(data), _SEND_BYTES)]
        self._connection.send_packed_command(pieces)

    def _receive(self, count: int) -> list[Any]:
        """Read the replies to a pipeline, and raise the same errors as redis-py."""
        socket = self._connection._sock  # noqa: SLF001 - redis-py has no public accessor
        try:
            with socket.makefile("rb", _RECEIVE_BYTES) as stream:
                return read_replies(stream, count, _refusal)
        except TimeoutError:
            raise redis.TimeoutError("Timeout while waiting for a reply") from None
        except OSError as error:
            raise redis.ConnectionError(str(error)) from None

    def _unavailable(self, error: Exception) -> RedisUnavailable:
        if isinstance(error, redis.AuthenticationError | redis.ResponseError):
            # The server's own message may quote the password.
            if not self.address.password:
                return RedisUnavailable(f"{self.address} needs a password", hint=_LOGIN_HINT)
            return RedisUnavailable(
                f"authentication at {self.address} has failed: the user name or the password is "
                "wrong, or the server needs no password",
                hint=_LOGIN_HINT,
            )
        reason = str(error)
        is_loading = isinstance(error, redis.BusyLoadingError)
        hint = _LOADING_HINT if is_loading else hint_for(self.address, reason)
        if self.address.password:
            reason = reason.replace(os.fsdecode(self.address.password), "***")
        return RedisUnavailable(f"the connection to {self.address} has failed: {reason}", hint=hint)


def _refusal(message: str) -> Refusal:
    """Return an error reply, or raise it if it concerns the whole connection, as LOADING does."""
    parser: Any = redis.connection.DefaultParser
    if not isinstance(error := parser.parse_error(message), redis.ResponseError):
        raise error
    return Refusal(str(error))


def _version_numbers(version: str) -> list[int]:
    return list(map(int, re.findall(r"[0-9]+", version)))


def as_mapping(reply: list[Any]) -> dict[bytes, Any]:
    """Convert a flat array of alternating names and values to a dict."""
    return dict(zip(reply[::2], reply[1::2], strict=True))


def counters_of(text: str) -> dict[str, int]:
    """Return the whole numbers in a field of ``INFO``, such as ``keys=3,expires=1``."""
    pairs = (pair.partition("=") for pair in text.split(","))
    return {name: int(value) for name, _, value in pairs if value.isdecimal()}
