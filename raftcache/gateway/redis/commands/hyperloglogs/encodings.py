"""Redis' two encodings of the registers of a HyperLogLog.

The dense encoding has six bits for each register, starting at the lowest bit of the first byte.
The sparse encoding is a sequence of runs. It stores each rank ``r`` and length ``n`` minus one:

- ``00nnnnnn``: up to 64 registers that are zero.
- ``01nnnnnn nnnnnnnn``: any number of registers that are zero.
- ``1rrrrrnn``: up to 4 registers with the same rank, which is at most 32.
"""

import base64
import re
import string
from array import array
from bisect import bisect_left, bisect_right
from itertools import accumulate
from operator import mul
from typing import Final, Self

from raftcache.gateway.redis.resp.replies import ReplyError

from .registers import REGISTER_COUNT

_REGISTER_BITS: Final = 6
_REGISTER_MASK: Final = (1 << _REGISTER_BITS) - 1
DENSE_BYTES: Final = REGISTER_COUNT * _REGISTER_BITS // 8
_SPARSE_BYTES_MAX: Final = 2_984
"""With the header, this is the default of Redis' ``hll-sparse-max-bytes``."""
_DAMAGED: Final = "INVALIDOBJ Corrupted HLL object detected"

_BASE64_DIGITS: Final = (
    f"{string.ascii_uppercase}{string.ascii_lowercase}{string.digits}+/".encode()
)
_DIGITS_TO_RANKS: Final = bytes.maketrans(_BASE64_DIGITS, bytes(range(64)))
_RANKS_TO_DIGITS: Final = bytes.maketrans(bytes(range(64)), _BASE64_DIGITS)

_SPARSE_RANK_MAX: Final = 32
_SHORT_ZEROS_MAX: Final = 64
_EQUAL_RANKS_MAX: Final = 4
_JOINING_STEPS: Final = 5
"""Redis joins runs only this close to a change. Doing the same gives the same bytes."""
_LONG_ZEROS: Final = re.compile(rb"[\x40-\x7f].", re.DOTALL)
_RANKS: Final = bytes((byte >> 2 & 0x1F) + 1 if byte & 0x80 else 0 for byte in range(256))
_LENGTHS: Final = bytes((byte & (0x03 if byte & 0x80 else 0x3F)) + 1 for byte in range(256))
"""``_RANKS`` and ``_LENGTHS`` decode a run of one byte."""
_SINGLE_REGISTERS: Final = [bytes([rank]) for rank in _RANKS]

_RECENT_MAX: Final = 256
_RECENT_ENDS: Final[dict[bytes, "array[int]"]] = {}
"""The ends of the runs in the last encoded sparse values, so that the next ``PFADD`` has them."""


class Dense:
    """Registers in the dense encoding. Base64 converts between six and eight bits quickly."""

    def __init__(self, data: bytes) -> None:
        self._data = bytearray(data + b"\0")
        """With the extra byte, each register lies within two bytes."""
        self.changed = slice(DENSE_BYTES, 0)
        """The bytes that may have changed."""

    @classmethod
    def from_registers(cls, registers: bytes) -> Self:
        """Pack registers that have one byte each."""
        return cls(base64.b64decode(registers[::-1].translate(_RANKS_TO_DIGITS))[::-1])

    def encode(self) -> bytes:
        """Return the bytes that follow the header."""
        return bytes(self._data[:DENSE_BYTES])

    def registers(self) -> bytes:
        """Return one byte for each register."""
        return base64.b64encode(self.encode()[::-1]).translate(_DIGITS_TO_RANKS)[::-1]

    def rank_at(self, index: int) -> int:
        """Return the rank in a register."""
        offset, shift = divmod(index * _REGISTER_BITS, 8)
        return (self._data[offset] | self._data[offset + 1] << 8) >> shift & _REGISTER_MASK

    def put(self, index: int, rank: int) -> Self:
        """Change a register, and return the encoding to continue with."""
        offset, shift = divmod(index * _REGISTER_BITS, 8)
        flipped_bits = (rank ^ self.rank_at(index)) << shift
        self._data[offset] ^= flipped_bits & 0xFF
        self._data[offset + 1] ^= flipped_bits >> 8
        start = offset + (0 if flipped_bits & 0xFF else 1)
        stop = offset + (2 if flipped_bits >> 8 else 1)
        self.changed = slice(min(self.changed.start, start), max(self.changed.stop, stop))
        return self


class Sparse:
    """Registers in the sparse encoding. A method that meets damage raises ``ReplyError``."""

    def __init__(self, data: bytes) -> None:
        self._data = bytearray(data)
        self._ends = _RECENT_ENDS[data][:] if data in _RECENT_ENDS else _ends_of(data, 0)
        """For each byte, the index of the first register after its run."""
        self.changed = slice(len(data), 0)
        """The bytes that may have changed."""

    @classmethod
    def empty(cls) -> Self:
        """Return registers that are all zero."""
        return cls(_run(0, REGISTER_COUNT))

    def encode(self) -> bytes:
        """Return the bytes that follow the header."""
        data = bytes(self._data)
        if len(data) <= _SPARSE_BYTES_MAX:
            _RECENT_ENDS[data] = self._ends[:]
            if len(_RECENT_ENDS) > _RECENT_MAX:
                del _RECENT_ENDS[next(iter(_RECENT_ENDS))]
        return data

    def registers(self) -> bytes:
        """Return one byte for each register."""
        if not self._ends or self._ends[-1] != REGISTER_COUNT:
            raise ReplyError(_DAMAGED)
        data = bytes(self._data)
        return b"".join(map(mul, map(_SINGLE_REGISTERS.__getitem__, data), _run_lengths(data)))

    def rank_at(self, index: int) -> int:
        """Return the rank in a register."""
        return _RANKS[self._data[self._offset_of(index)]]

    def put(self, index: int, rank: int) -> Self | Dense:
        """Change a register, and return the encoding to continue with."""
        if rank <= _SPARSE_RANK_MAX and self._split_run(index, rank):
            return self
        return Dense.from_registers(self.registers()).put(index, rank)

    def _offset_of(self, index: int) -> int:
        """Return the offset of the run that contains a register."""
        offset = bisect_right(self._ends, index)
        if offset == len(self._ends):
            raise ReplyError(_DAMAGED)
        return offset

    def _offset_after(self, offset: int) -> int:
        return bisect_right(self._ends, self._ends[offset])

    def _first_index(self, offset: int) -> int:
        return self._ends[offset - 1] if offset else 0

    def _split_run(self, index: int, rank: int) -> bool:
        """Give a register a run of its own. Return False if the value would become too long."""
        start = self._offset_of(index)
        stop = self._offset_after(start)
        first, end = self._first_index(start), self._ends[start]
        old_rank = _RANKS[self._data[start]]
        runs = _run(old_rank, index - first) + _run(rank, 1) + _run(old_rank, end - index - 1)
        growth = len(runs) - (stop - start)
        if growth > 0 and len(self._data) + growth > _SPARSE_BYTES_MAX:
            return False
        self._replace(start, stop, runs)
        self._join_runs(bisect_left(self._ends, first))
        return True

    def _join_runs(self, offset: int) -> None:
        """Join neighboring runs of the same rank, beginning at an offset."""
        for _ in range(_JOINING_STEPS):
            if offset + 1 >= len(self._ends):
                return
            left, right = self._data[offset : offset + 2]
            length = _LENGTHS[left] + _LENGTHS[right]
            if 0 < _RANKS[left] == _RANKS[right] and length <= _EQUAL_RANKS_MAX:
                self._replace(offset, offset + 2, _run(_RANKS[left], length))
            else:
                offset = self._offset_after(offset)

    def _replace(self, start: int, stop: int, runs: bytes) -> None:
        first = self._first_index(start)
        self._data[start:stop] = runs
        self._ends[start:stop] = _ends_of(runs, first)
        if len(runs) != stop - start:  # All later runs have moved.
            stop = len(self._data)
        self.changed = slice(min(self.changed.start, start), max(self.changed.stop, stop))


def _run(rank: int, length: int) -> bytes:
    if not length:
        return b""
    if rank:
        return bytes([0x80 | (rank - 1) << 2 | (length - 1)])
    if length <= _SHORT_ZEROS_MAX:
        return bytes([length - 1])
    return (0x4000 | (length - 1)).to_bytes(2)


def _ends_of(runs: bytes, first_index: int) -> "array[int]":
    return array("I", list(accumulate(_run_lengths(runs), initial=first_index)))[1:]


def _run_lengths(data: bytes) -> list[int]:
    """Return for each byte the length of the run that begins there, or else 0."""
    data = data[: 2 * (REGISTER_COUNT + 1)]  # This is enough to see that a value is too long.
    data += b"\0"  # A damaged value may end in the middle of a run.
    lengths = list(data.translate(_LENGTHS))
    for run in _LONG_ZEROS.finditer(data):
        start = run.start()
        lengths[start] = ((data[start] & 0x3F) << 8 | data[start + 1]) + 1
        lengths[start + 1] = 0
    lengths.pop()
    return lengths
