"""Parses the IDs of entries, and the options of the commands for streams."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, integer
from raftcache.gateway.redis.resp.replies import ReplyError
from raftcache.limits import INT64_MIN
from raftcache.store.collections.actions import Members, Ranks, RemoveRange, Selection
from raftcache.store.collections.streams import ID_PART_MAX, pack_id

from .arguments import at_least

FIRST_ID: Final = pack_id(0, 0)
LAST_ID: Final = pack_id(ID_PART_MAX, ID_PART_MAX)
RANGE_ENDS: Final = {b"-": FIRST_ID, b"+": LAST_ID}
_ID: Final = re.compile(rb"\s*\+?(\d+)(?:-(?:\s*\+?(\d+)|(\*)))?")
_ID_BYTES_MAX: Final = 127
_INVALID_ID: Final = "ERR Invalid stream ID specified as stream command argument"

BLOCK_ENTRIES: Final = 100
_BLOCK_BYTES: Final = 4096
"""With ``~``, Redis removes only whole blocks of this many entries, or this many bytes."""
_DEFAULT_LIMIT: Final = 100 * BLOCK_ENTRIES
_VALUE_COUNTS: Final = {b"COUNT": 1, b"BLOCK": 1, b"GROUP": 2, b"NOACK": 0, b"STREAMS": 1}
"""How many values each option of a read needs."""


def new_id(argument: bytes, missing_sequence: int = 0) -> tuple[int, int | None]:
    """Parse ``time``, ``time-sequence``, or ``time-*``, whose sequence number is None."""
    match = _ID.fullmatch(argument) if len(argument) <= _ID_BYTES_MAX else None
    if match is None:
        raise ReplyError(_INVALID_ID)
    time_ms, sequence = int(match[1]), int(match[2] or missing_sequence)
    if max(time_ms, sequence) > ID_PART_MAX:
        raise ReplyError(_INVALID_ID)
    return time_ms, None if match[3] else sequence


def entry_id(argument: bytes, missing_sequence: int = 0) -> bytes:
    """Parse ``time`` or ``time-sequence``, and return the ID as it is stored."""
    time_ms, sequence = new_id(argument, missing_sequence)
    if sequence is None:
        raise ReplyError(_INVALID_ID)
    return pack_id(time_ms, sequence)


def by_id(start: bytes, end: bytes) -> Members:
    """Parse the bounds of a stream range: an ID, ``(ID`` for an exclusive bound, ``-`` or ``+``."""
    low, low_open = _end(start, 0)
    if low_open and low == LAST_ID:
        raise ReplyError("ERR invalid start ID for the interval")
    high, high_open = _end(end, ID_PART_MAX)
    if high_open and high == FIRST_ID:
        raise ReplyError("ERR invalid end ID for the interval")
    return Members(low, None if end == b"+" else high, low_open, high_open)


def closed_range(start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Parse the bounds of a range like :func:`by_id`, and return its lowest and highest ID."""
    bounds = by_id(start, end)
    low = int.from_bytes(bounds.low or FIRST_ID) + bounds.low_open
    high = int.from_bytes(bounds.high or LAST_ID) - bounds.high_open
    return low.to_bytes(len(FIRST_ID)), high.to_bytes(len(LAST_ID))


def _end(argument: bytes, missing_sequence: int) -> tuple[bytes, bool]:
    if argument in RANGE_ENDS:
        return RANGE_ENDS[argument], False
    return entry_id(argument.removeprefix(b"("), missing_sequence), argument.startswith(b"(")


class WriteOptions:
    """The options of ``XADD`` and ``XTRIM``, with the arguments after them in ``rest``."""

    def __init__(self, arguments: Arguments, *, adds: bool) -> None:
        self.if_exists = False
        self._removed: Selection | None = None
        self._is_approximate = False
        self._limit: int | None = None
        position = 0
        while used := self._parse(arguments[position : position + 3], adds=adds):
            position += used
        self.rest = arguments[position:]

    def _parse(self, words: Arguments, *, adds: bool) -> int:
        """Parse the option at the start of ``words``, and return the number of words consumed."""
        option = words[0].upper() if words else b""
        if option == b"NOMKSTREAM" and adds:
            self.if_exists = True
            return 1
        if len(words) < 2 or option not in (b"LIMIT", b"MAXLEN", b"MINID"):
            return 0
        if option == b"LIMIT":
            self._limit = _not_negative(option, words[1])
            return 2
        if self._removed is not None:
            raise ReplyError(
                f"{SYNTAX_ERROR}, MAXLEN and MINID options at the same time are not compatible"
            )
        used = 3 if len(words) == 3 and words[1] in (b"~", b"=") else 2
        self._is_approximate = words[1] == b"~"
        if option == b"MAXLEN":
            self._removed = Ranks(0, -1 - _not_negative(option, words[used - 1]))
        else:
            self._removed = Members(high=entry_id(words[used - 1]), high_open=True)
        return used

    @property
    def may_trim_new_entries(self) -> bool:
        """Whether the trimming keeps less than a block of entries, or has an exact ``MINID``."""
        if isinstance(self._removed, Ranks):
            return -self._removed.last <= BLOCK_ENTRIES
        return self._removed is not None and not self._is_approximate

    def trimming(self, entry_bytes: int = 0, *, is_required: bool = False) -> RemoveRange | None:
        """Return the action that trims a stream whose entries have about this size."""
        if self._removed is None and self._limit:
            raise ReplyError(
                f"{SYNTAX_ERROR}, LIMIT cannot be used without specifying a trimming strategy"
            )
        if self._removed is None and is_required:
            raise ReplyError(f"{SYNTAX_ERROR}, XTRIM must be called with a trimming strategy")
        if self._limit is not None and not self._is_approximate:
            raise ReplyError(f"{SYNTAX_ERROR}, LIMIT cannot be used without the special ~ option")
        if self._removed is None:
            return None
        if not self._is_approximate:
            return RemoveRange(self._removed)
        limit = _DEFAULT_LIMIT if self._limit is None else self._limit or None
        block = min(BLOCK_ENTRIES, _BLOCK_BYTES // max(entry_bytes, 1))
        return RemoveRange(self._removed, limit, max(block, 1))


def _not_negative(option: bytes, argument: bytes) -> int:
    if (number := integer(argument)) < 0:
        raise ReplyError(f"ERR The {option.decode()} argument must be >= 0.")
    return number


class ReadOptions(NamedTuple):
    """The arguments of ``XREAD`` and ``XREADGROUP``.

    ``timeout_ms`` is 0 to block indefinitely, and None if the command does not block.
    """

    names: Arguments
    ids: Arguments
    limit: int | None
    timeout_ms: int | None
    group_and_consumer: Arguments
    no_ack: bool


def read_options(arguments: Arguments, *, for_group: bool = False) -> ReadOptions:
    """Parse ``[options] STREAMS key [key ...] id [id ...]``."""
    limit = timeout_ms = None
    reader: Arguments = []
    no_ack = False
    for option, values in _split_options(arguments):
        if option == b"COUNT":
            limit = max(integer(values[0]), 0) or None
        elif option == b"BLOCK":
            timeout_ms = _timeout_ms(values[0])
        elif option == b"STREAMS":
            names, ids = _halves(values)
            if for_group and not reader:
                raise ReplyError("ERR Missing GROUP option for XREADGROUP")
            return ReadOptions(names, ids, limit, timeout_ms, reader, no_ack)
        elif not for_group:
            raise ReplyError(
                f"ERR The {option.decode()} option is only supported by XREADGROUP. You called"
                " XREAD instead."
            )
        elif option == b"GROUP":
            reader = values
        else:
            no_ack = True
    raise ReplyError(SYNTAX_ERROR)


def _split_options(arguments: Arguments) -> Iterator[tuple[bytes, Arguments]]:
    """Yield the options of a read with their values, until an option is unknown or incomplete."""
    end = 0
    while end < len(arguments):
        option, start = arguments[end].upper(), end + 1
        count = _VALUE_COUNTS.get(option)
        if count is None or start + count > len(arguments):
            return
        end = len(arguments) if option == b"STREAMS" else start + count
        yield option, arguments[start:end]


def _halves(values: Arguments) -> tuple[Arguments, Arguments]:
    middle, is_odd = divmod(len(values), 2)
    if is_odd:
        raise ReplyError(
            "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be"
            " specified."
        )
    return values[:middle], values[middle:]


def asks_to_block(command: Arguments) -> bool:
    """Return whether ``XREAD`` or ``XREADGROUP`` has the option ``BLOCK``, with any value."""
    return any(option == b"BLOCK" for option, _ in _split_options(command[1:]))


def _timeout_ms(argument: bytes) -> int:
    timeout_ms = at_least(INT64_MIN, argument, "ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise ReplyError("ERR timeout is negative")
    return timeout_ms


def read_start(argument: bytes) -> bytes | None:
    """Parse the ID after which ``XREAD`` begins. Return None for ``$``, the stream's last ID."""
    if argument == b">":
        raise ReplyError(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group>"
            " <consumer> option."
        )
    return None if argument == b"$" else entry_id(argument)
