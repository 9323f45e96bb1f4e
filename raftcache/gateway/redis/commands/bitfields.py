"""``BITFIELD`` and ``BITFIELD_RO``: integers of up to 64 bits at a bit offset in a string."""

import re
from dataclasses import dataclass
from itertools import islice
from typing import Final

from raftcache.gateway.redis.resp.replies import LimitError, Reply, ReplyError
from raftcache.limits import INT64_MIN

from .databases import Database
from .plans import SYNTAX_ERROR, Arguments, Execute, Plan, Results, integer
from .strings import STRING_TOO_LARGE, get, setrange

_ARGUMENT_COUNTS: Final = {b"GET": 2, b"SET": 3, b"INCRBY": 3, b"OVERFLOW": 1}
_TYPE: Final = re.compile(rb"[iu](?:[1-9]|[1-5][0-9]|6[0-3])|i64")
_OFFSET: Final = re.compile(rb"(#?)(0|[1-9][0-9]{0,9})")
_OFFSET_MAX: Final = 2**32 - 1


@dataclass(frozen=True, slots=True)
class _Access:
    """One ``GET``, ``SET`` or ``INCRBY``."""

    name: bytes
    is_signed: bool
    width: int
    offset: int
    operand: int
    overflow: bytes

    @property
    def span(self) -> slice:
        """The range of bytes that contains the integer."""
        return slice(self.offset // 8, (self.offset + self.width + 7) // 8)

    def apply(self, value: bytearray) -> int | None:
        """Read or change the integer, and return its reply."""
        span = self.span
        size = span.stop - span.start
        shift = 8 * span.stop - self.offset - self.width
        bits = int.from_bytes(value[span].ljust(size, b"\0"))
        before = self._wrapped(bits >> shift)
        if self.name == b"GET":
            return before
        after = self._fitted(before + self.operand if self.name == b"INCRBY" else self._assigned())
        if after is None:
            return None
        changed_bits = (before ^ after) % (1 << self.width)
        value[span] = (bits ^ changed_bits << shift).to_bytes(size)
        return after if self.name == b"INCRBY" else before

    @property
    def _range(self) -> range:
        lowest = -(1 << self.width - 1) if self.is_signed else 0
        return range(lowest, lowest + (1 << self.width))

    def _assigned(self) -> int:
        """Return the operand of ``SET``. Redis treats some negative operands as very large."""
        if not self.is_signed:
            return self.operand % 2**64
        is_far_below = self.width < 64 and self.operand < self._range.stop + INT64_MIN
        return self.operand + 2**64 if is_far_below else self.operand

    def _wrapped(self, number: int) -> int:
        lowest = self._range.start
        return lowest + (number - lowest) % (1 << self.width)

    def _fitted(self, number: int) -> int | None:
        numbers = self._range
        if number in numbers or self.overflow == b"WRAP":
            return self._wrapped(number)
        if self.overflow == b"FAIL":
            return None
        return numbers.start if number < 0 else numbers.stop - 1


def _accesses(arguments: Arguments) -> list[_Access]:
    accesses = []
    overflow = b"WRAP"
    rest = iter(arguments)
    for name in map(bytes.upper, rest):
        own = list(islice(rest, _ARGUMENT_COUNTS.get(name, 0)))
        if len(own) != _ARGUMENT_COUNTS.get(name):
            raise ReplyError(SYNTAX_ERROR)
        if name != b"OVERFLOW":
            accesses.append(_access(name, own, overflow))
        elif (overflow := own[0].upper()) not in (b"WRAP", b"SAT", b"FAIL"):
            raise ReplyError("ERR Invalid OVERFLOW type specified")
    return accesses


def _access(name: bytes, arguments: Arguments, overflow: bytes) -> _Access:
    kind = arguments[0]
    if not _TYPE.fullmatch(kind):
        raise ReplyError(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported"
            " but i64 is."
        )
    width = int(kind[1:])
    match = _OFFSET.fullmatch(arguments[1])
    if match is None or (offset := int(match[2]) * (width if match[1] else 1)) > _OFFSET_MAX:
        raise ReplyError("ERR bit offset is not an integer or out of range")
    operand = 0 if name == b"GET" else integer(arguments[2])
    return _Access(name, kind.startswith(b"i"), width, offset, operand, overflow)


def bitfield(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``BITFIELD key [GET type offset | SET ... | INCRBY ... | OVERFLOW behavior] ...``."""
    accesses = _accesses(arguments[2:])
    before = execute(get(database, arguments)) or b""
    value = bytearray(before)
    spans = [access.span for access in accesses if access.name != b"GET"]
    start = min((span.start for span in spans), default=0)
    stop = max((span.stop for span in spans), default=0)
    if stop > max(len(before), database.context.value_bytes):
        raise LimitError(STRING_TOO_LARGE)
    value += bytes(max(stop - len(value), 0))
    replies = [access.apply(value) for access in accesses]
    if value != before:
        changed = bytes(value[start:stop])
        execute(setrange(database, [b"SETRANGE", arguments[1], b"%d" % start, changed]))
    return replies


def bitfield_ro(database: Database, arguments: Arguments) -> Plan:
    """``BITFIELD_RO key [GET type offset ...]``."""
    accesses = _accesses(arguments[2:])
    if any(access.name != b"GET" for access in accesses):
        raise ReplyError("ERR BITFIELD_RO only supports the GET subcommand")

    def reply(results: Results) -> Reply:
        value = bytearray(results[0].get("value") or b"")
        return [access.apply(value) for access in accesses]

    return Plan(get(database, arguments).operations, reply)
