"""Splits the bytes of a connection into commands: arrays of bulk strings, or lines of words.

hiredis is not used: it parses replies, so it accepts any nesting, and has no limit for a length.
"""

import contextlib
import re
from collections import deque
from typing import Final, NamedTuple

from raftcache.gateway.redis.limits import (
    ARGUMENT_OVERHEAD_BYTES,
    COMMAND_ARGUMENTS_MAX,
    LINE_BYTES_MAX,
)

from .replies import ReplyError, shown

_ARGUMENTS_MAX: Final = 2**31 - 1
_BULK_BYTES_MAX: Final = 512 * 1024 * 1024
_NUMBER: Final = re.compile(rb"0|-?[1-9][0-9]{0,17}")
_BULK_HEADER: Final = re.compile(rb"\$(0|[1-9][0-9]{0,8})\r\n")
_SHORT_BYTES: Final = 2_048
_LINES: Final = {b"*%d" % count: 2 * count + 2 for count in range(1, 17)}
_HEADERS: Final = {length: b"$%d" % length for length in range(_SHORT_BYTES)}
_SPLIT_BYTES: Final = 32 * 1024
"""This much of the input is split into lines at once."""
_OTHER_PROTOCOL: Final = re.compile(
    rb"\x16\x03|\xff\0{7}\x01\x7f|(?P<http>(?i:post\s|host:)|\S++ (/|\*|\w+://)\S* HTTP/\d)"
)
"""The beginnings of TLS, of ZeroMQ and of HTTP."""
_WORD: Final = re.compile(
    rb"""\s*+([^\s"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?=\s|\Z)""", re.DOTALL
)
_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)", re.DOTALL)
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


class ProtocolError(Exception):
    """The input is malformed, so the start of the next command is unknown."""


class OtherProtocolError(ProtocolError):
    """The input is ZeroMQ; or HTTP or TLS, with which a web page could send commands here."""

    def __init__(self, *, is_http: bool) -> None:
        super().__init__()
        self.is_http = is_http


class Limits(NamedTuple):
    """The largest argument, and the largest command with the overhead of its arguments."""

    argument_bytes: int
    command_bytes: int
    argument_setting: str = ""
    """Added to the error for an argument that is too large."""


def short_command(data: bytes) -> list[bytes] | None:
    """Return the command if the input is exactly one short array, as it mostly is."""
    if len(data) >= _SHORT_BYTES:
        return None
    lines = data.split(b"\r\n")
    if len(lines) != _LINES.get(lines[0]) or lines[-1]:
        return None
    position = 1
    for argument in (arguments := lines[2::2]):
        if lines[position] != _HEADERS[len(argument)]:  # Also if an argument contains CRLF.
            return None
        position += 2
    return arguments


def _short_commands(data: bytes) -> tuple[list[list[bytes]], int]:
    """Return the short arrays with which the input begins, and their length in bytes."""
    lines = data.split(b"\r\n")
    if commands := _equally_long(lines):
        rest = lines[len(commands) * (2 * len(commands[0]) + 1) :]
        return commands, len(data) - len(b"\r\n".join(rest))
    headers = list(map(_HEADERS.get, map(len, lines)))
    last = len(lines) - 1  # It is incomplete.
    start = 0
    while (count := _LINES.get(lines[start])) and (end := start + count - 1) <= last:
        # An argument that contains CRLF is shorter than its header says.
        if lines[start + 1 : end : 2] != headers[start + 2 : end : 2]:
            break
        commands.append(lines[start + 2 : end : 2])
        start = end
    return commands, sum(map(len, lines[:start])) + 2 * start


def _equally_long(lines: list[bytes]) -> list[list[bytes]]:
    """Return the complete commands if all are short arrays with the same number of arguments.

    That is common, and then they can be checked in columns.
    """
    step = _LINES.get(lines[0], 2) - 1
    end = (len(lines) - 1) // step * step
    starts = lines[:end:step]
    if step == 1 or starts.count(lines[0]) != len(starts):
        return []
    columns = [lines[first:end:step] for first in range(2, step, 2)]
    for number, column in enumerate(columns):
        if lines[2 * number + 1 : end : step] != list(map(_HEADERS.get, map(len, column))):
            return []
    return list(map(list, zip(*columns, strict=True)))


class Parser:
    """The parser of one connection. Its ``limits`` can be changed between commands."""

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self._data = b""
        self._position = 0
        self._chunks: deque[bytes | bytearray] = deque()
        """What was received after ``_data``."""
        self._chunk_bytes = 0
        self.arguments: list[bytes] | None = []
        """The arguments of the current command; None if it was refused."""
        self._missing = 0
        """How many arguments the current command lacks."""
        self.size = 0
        """The size of the command that is being received, as far as it is announced."""
        self._length = -1
        """The length of the current argument, or its remaining bytes if it was refused."""
        self.refusal = ""
        """If set, the error for every command, including the commands that were already fed."""
        self.refused_name = b""
        """The name of the command that was refused last; empty if it was not read."""
        self._dropped = 0
        """How many commands were dropped, and not yet refused."""
        self.ready: deque[list[bytes]] = deque()
        """The next commands, if they are already parsed. Callers may take them from here."""
        self._ready_bytes = 0
        self._split_end = 0
        """Up to where ``_data`` was split into lines. No part of it is split twice."""
        self.parsed_bytes = 0
        """About the length of all commands that were parsed."""

    @property
    def buffered_bytes(self) -> int:
        """The memory of the input that was not yet returned."""
        ready = self._ready_bytes if self.ready else 0
        size = len(self._data) + self._chunk_bytes + self.size + ready
        if self._length > 0 and self.arguments is not None:
            # `size` includes the announced length of the argument that is still in the chunks.
            return size - self._length
        return size

    @property
    def missing_bytes(self) -> int:
        """How much is missing of the argument that is being received; 0 if there is none."""
        return max(0, self._length - self._chunk_bytes - len(self._data) + self._position)

    @property
    def has_input(self) -> bool:
        """Whether a complete or incomplete command is buffered."""
        return bool(self.ready or self._data or self._chunks or self._missing or self._dropped)

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        if not self._data and not self._chunks:
            self._data = data
            return
        self._chunk_bytes += len(data)
        if self._chunks and len(self._chunks[-1]) < LINE_BYTES_MAX:
            self._chunks[-1] += data  # Many small chunks would take more memory than is counted.
        else:
            self._chunks.append(bytearray(data))

    def drop_beyond(self, size: int) -> None:
        """Drop commands until at most ``size`` bytes are buffered. ``refusal`` must be set.

        Raises:
            ProtocolError: The input cannot be parsed any further.
        """
        while self.buffered_bytes > size:
            with contextlib.suppress(ReplyError):
                if self._next() is None:
                    return
            self._dropped += 1

    def next_command(self) -> list[bytes] | None:
        """Return the next command; None if it is incomplete.

        Raises:
            ReplyError: Its header shows that it is too large. The rest of it will be skipped.
            ProtocolError: The input cannot be parsed any further.
        """
        if not self.refusal:
            return self._next()
        if self._dropped:
            self._dropped -= 1
        elif self._next() is None:
            return None
        self.refused_name = b""
        raise ReplyError(self.refusal)

    def _next(self) -> list[bytes] | None:
        if self.ready:
            return self.ready.popleft()
        while True:
            command = (self._split() or self._parse()) if self._data else None
            if command is None and not self._extend():
                return None
            if command:
                if self._position == len(self._data):
                    self._replace_buffer(b"")
                return command

    def _replace_buffer(self, data: bytes) -> None:
        self._split_end = max(0, self._split_end - self._position)
        self._data = data
        self._position = 0

    def _split(self) -> list[bytes] | None:
        """Parse many short commands at once; return the first, and keep the others in ``ready``.

        This only saves time: :meth:`_parse` has the same result, and handles all other input.
        """
        start = self._position
        if self._missing or start < self._split_end or min(self.limits[:2]) < 2 * _SPLIT_BYTES:
            return None
        data = self._data[start : start + _SPLIT_BYTES]
        commands, length = _short_commands(data)
        self._split_end = start + len(data)
        if not commands:
            return None
        self._position += length
        self.parsed_bytes += length
        self._ready_bytes = length + ARGUMENT_OVERHEAD_BYTES * sum(map(len, commands))
        self.ready.extend(commands)
        return self.ready.popleft()

    def _extend(self) -> bool:
        """Drop the parsed input, and load the next chunks; return False if more must arrive."""
        parts: list[bytes | bytearray] = [self._data[self._position :]]
        is_awaited = self._length >= 0 and self.arguments is not None
        wanted = self._length + 2 - len(parts[0]) if is_awaited else 1
        if wanted <= self._chunk_bytes:
            while wanted > 0:
                parts.append(self._chunks.popleft())
                wanted -= len(parts[-1])
                self._chunk_bytes -= len(parts[-1])
        self._replace_buffer(b"".join(parts))
        return len(parts) > 1

    def _parse(self) -> list[bytes] | None:
        """Parse a command from ``_data``. It is empty if there is nothing to execute."""
        if not self._missing:
            if self._data[self._position : self._position + 1] != b"*":
                return self._parse_line()
            count = self._header("multibulk", -_ARGUMENTS_MAX, _ARGUMENTS_MAX)
            if count is None or count <= 0:
                return None if count is None else []
            self._missing = count
            self.arguments = []
            if count > COMMAND_ARGUMENTS_MAX:
                raise self._refusal("the command", COMMAND_ARGUMENTS_MAX, "arguments")
            self._add(count * ARGUMENT_OVERHEAD_BYTES)
        while self._missing and not self._take_arguments():
            if not (self._length >= 0 or self._begin_argument()) or not self._end_argument():
                return None
            self._missing = self._missing - 1
            self._length = -1
        command = self.arguments or []
        self.arguments = []
        self.parsed_bytes += self.size
        self.size = 0
        return command

    def _take_arguments(self) -> bool:
        """Take the next arguments that are complete and valid; return whether none is missing.

        This only saves time: the methods below have the same result, and handle all other input.
        """
        data = self._data
        position = self._position
        arguments = self.arguments
        if arguments is None or self._length >= 0:
            return False
        size = self.size
        argument_bytes, command_bytes, _ = self.limits
        missing = self._missing
        while missing and (header := _BULK_HEADER.match(data, position)):
            start = header.end()
            length = int(header[1])
            end = start + length
            if length > argument_bytes or size + length > command_bytes:
                break
            if data[end : end + 2] != b"\r\n":
                break
            arguments.append(data[start:end])
            position = end + 2
            size = size + length
            missing = missing - 1
        self._position = position
        self.size = size
        self._missing = missing
        return not missing

    def _begin_argument(self) -> bool:
        first = self._data[self._position : self._position + 1]
        if first not in b"$":
            raise ProtocolError(f"expected '$', got '{shown(first)}'")
        length = self._header("bulk", 0, _BULK_BYTES_MAX)
        if length is None:
            return False
        self._length = length
        if self.arguments is not None:
            if length > self.limits.argument_bytes:
                unit = "bytes" + self.limits.argument_setting
                raise self._refusal("an argument", self.limits.argument_bytes, unit)
            self._add(length)
        return True

    def _end_argument(self) -> bool:
        data = self._data
        end = self._position + self._length
        if end + 2 > len(data):
            if self.arguments is None:
                self._position = min(end, len(data))
                self._length = end - self._position
            return False
        if data[end : end + 2] != b"\r\n":
            raise ProtocolError("a bulk string is longer than its header says")
        if self.arguments is not None:
            self.arguments.append(data[self._position : end])
        self._position = end + 2
        return True

    def _add(self, size: int) -> None:
        self.size += size
        if self.size > self.limits.command_bytes:
            raise self._refusal("the command", self.limits.command_bytes)

    def _refusal(self, what: str, limit: int, unit: str = "bytes") -> ReplyError:
        self.refused_name = self.arguments[0][:_SHORT_BYTES] if self.arguments else b""
        self.arguments = None
        self.size = 0
        return ReplyError(f"ERR {what} is too large: the limit is {limit} {unit}", applied="no")

    def _header(self, name: str, low: int, high: int) -> int | None:
        """Read a line with a type and a length; return the length."""
        end = self._data.find(b"\r\n", self._position, self._position + 32)
        if end < 0 and len(self._data) < self._position + 32:
            return None
        digits = self._data[self._position + 1 : max(end, 0)]
        number = int(digits) if _NUMBER.fullmatch(digits) else low - 1
        if not low <= number <= high:
            raise ProtocolError(f"invalid {name} length")
        self._position = end + 2
        return number

    def _parse_line(self) -> list[bytes] | None:
        data, start = self._data, self._position
        if other := _OTHER_PROTOCOL.match(data, start, start + LINE_BYTES_MAX):
            raise OtherProtocolError(is_http=bool(other["http"]))
        end = data.find(b"\n", start, start + LINE_BYTES_MAX + 1)
        if end < 0:
            if len(data) - start > LINE_BYTES_MAX:
                raise ProtocolError("too big inline request")
            return None
        self._position = end + 1
        self.parsed_bytes += end - start
        return _words(data[start:end].strip())


def _words(line: bytes) -> list[bytes]:
    """Split an inline command, in which words can be quoted as in redis-cli."""
    if b'"' not in line and b"'" not in line:
        return line.split()
    words = []
    position = 0
    while position < len(line):
        found = _WORD.match(line, position)
        if found is None:
            raise ProtocolError("unbalanced quotes in request")
        plain, double, single = found.groups(b"")
        words.append(plain + _ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'"))
        position = found.end()
    return words


def _unescaped(found: re.Match[bytes]) -> bytes:
    code = found[1]
    return bytes([int(code[1:], 16)]) if len(code) == 3 else _ESCAPED.get(code, code)
