"""Encodes pipelines of commands, and reads their replies, in version 2 of the Redis protocol.

An import sends eight or more commands for each key. With the encoder and the parser of redis-py,
which take several times as long, these commands are its largest cost. The clients of the chaos
runs and of the simulator use this parser too.
"""

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, BinaryIO, Final, TypeAlias

RedisCommand: TypeAlias = tuple[str | bytes | float, ...]

_BULK_STRING: Final = ord("$")
_INTEGER: Final = ord(":")
_STATUS: Final = ord("+")
_ARRAY: Final = ord("*")
_ERROR: Final = ord("-")
_LINE_BYTES_MAX: Final = 64 * 1024
_CLOSED: Final = "the server has closed the connection"


def encode_commands(commands: Iterable[RedisCommand]) -> bytes:
    """Return the bytes of a pipeline."""
    pieces = []
    for command in commands:
        if len(command) == 2 and type(key := command[1]) is bytes:  # Most commands have only a key.
            pieces.append(_template(command[0]) % (len(key), key))
        else:
            pieces.append(b"*%d\r\n" % len(command))
            pieces += map(_encode_argument, command)
    return b"".join(pieces)


@cache
def _template(name: str) -> bytes:
    """Return a command with placeholders for the length and the bytes of its only argument."""
    return b"*2\r\n" + _encode_argument(name) + b"$%d\r\n%b\r\n"


def _encode_argument(argument: str | bytes | float) -> bytes:
    data = argument if isinstance(argument, bytes) else str(argument).encode()
    return b"$%d\r\n%b\r\n" % (len(data), data)


def read_replies(stream: BinaryIO, count: int, on_error: Callable[[str], Any]) -> list[Any]:
    """Read ``count`` replies. ``on_error`` converts the message of an error reply to its result.

    Raises:
        ConnectionError: the stream has ended before the last reply was complete.
        ValueError: the server uses another protocol.
    """
    replies: list[Any] = []
    for _ in range(count):
        line = stream.readline(_LINE_BYTES_MAX)
        if line[-1:] != b"\n":
            raise ConnectionError(_CLOSED) if len(line) < _LINE_BYTES_MAX else _invalid(line)
        kind, content = line[0], line[1:-2]
        if kind == _BULK_STRING:
            replies.append(_read_string(stream, int(content)))
        elif kind == _INTEGER:
            replies.append(int(content))
        elif kind == _STATUS:
            replies.append(content)
        elif kind == _ARRAY:
            length = int(content)
            replies.append(None if length < 0 else read_replies(stream, length, on_error))
        elif kind == _ERROR:
            replies.append(on_error(content.decode(errors="replace")))
        else:
            raise _invalid(line)
    return replies


def _read_string(stream: BinaryIO, length: int) -> bytes | None:
    if length < 0:
        return None
    value = stream.read(length)
    if (end := stream.read(2)) != b"\r\n":
        raise ConnectionError(_CLOSED) if len(end) < 2 else _invalid(end)
    return value


def _invalid(data: bytes) -> ValueError:
    return ValueError(f"a reply is not in the Redis protocol: {data[:2]!r}")
