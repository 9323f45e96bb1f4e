"""The arithmetic of HyperLogLogs, on a byte string with one byte for each register.

The hash of an element selects a register and a rank, and each register keeps its highest rank.
The hash function and the estimator must match Redis, so that both count a value alike.
"""

import math
import struct
from collections.abc import Iterable
from typing import Final

from raftcache.limits import INT64_MAX, INT64_MIN

_INDEX_BITS: Final = 14
REGISTER_COUNT: Final = 1 << _INDEX_BITS
_RANK_MAX: Final = 64 - _INDEX_BITS + 1

_SEED: Final = 0xADC83B19
_MULTIPLIER: Final = 0xC6A4A7935BD1E995
_SHIFT: Final = 47
_WORD_MASK: Final = 2**64 - 1
_WORD: Final = struct.Struct("<Q")

_HIGH_BITS: Final = int.from_bytes(b"\x80" * REGISTER_COUNT)
_ALPHA: Final = 0.5 / math.log(2)


def index_and_rank(element: bytes) -> tuple[int, int]:
    """Return the register of an element, and the position of the next set bit of its hash."""
    rest, index = divmod(_murmur_hash_64a(element), REGISTER_COUNT)
    return index, (rest & -rest).bit_length() or _RANK_MAX


def _murmur_hash_64a(data: bytes) -> int:
    state = (_SEED ^ len(data) * _MULTIPLIER) & _WORD_MASK
    tail_start = len(data) - len(data) % _WORD.size
    for (word,) in _WORD.iter_unpack(data[:tail_start]):
        mixed = word * _MULTIPLIER & _WORD_MASK
        state = (state ^ (mixed ^ mixed >> _SHIFT) * _MULTIPLIER) * _MULTIPLIER & _WORD_MASK
    if tail := data[tail_start:]:
        state = (state ^ int.from_bytes(tail, "little")) * _MULTIPLIER & _WORD_MASK
    state = (state ^ state >> _SHIFT) * _MULTIPLIER & _WORD_MASK
    return state ^ state >> _SHIFT


def union(sources: Iterable[bytes]) -> bytes:
    """Return the highest rank of each register.

    One subtraction of long integers compares all registers. A rank leaves the high bit of its byte
    free, and that bit is borrowed exactly where the subtracted rank is higher.
    """
    highest = 0
    for source in map(int.from_bytes, sources):
        not_borrowed = ((source | _HIGH_BITS) - highest) & _HIGH_BITS
        replaced_bytes = (not_borrowed >> 7) * 0xFF
        highest ^= (highest ^ source) & replaced_bytes
    return highest.to_bytes(REGISTER_COUNT)


def estimate(registers: bytes) -> int:
    """Return the number of distinct elements, by Otmar Ertl's improved estimator."""
    histogram = [registers.count(rank) if rank in registers else 0 for rank in range(_RANK_MAX + 1)]
    if histogram[0] == REGISTER_COUNT:
        return 0
    denominator = REGISTER_COUNT * _tau(1 - histogram[_RANK_MAX] / REGISTER_COUNT)
    for count in reversed(histogram[1:_RANK_MAX]):
        denominator = (denominator + count) / 2
    denominator += REGISTER_COUNT * _sigma(histogram[0] / REGISTER_COUNT)
    cardinality = _ALPHA * REGISTER_COUNT**2 / denominator if denominator else math.inf
    if cardinality > INT64_MAX:  # Only a forged value overflows, and Redis then replies with this.
        return INT64_MIN
    fraction, whole = math.modf(cardinality)
    return int(whole) + (fraction >= 0.5)


def _sigma(share: float) -> float:
    """Return the correction for the share of registers that are still zero."""
    total, previous = share, None
    power, weight = share, 1.0
    while total != previous:
        power *= power
        total, previous = total + power * weight, total
        weight *= 2
    return total


def _tau(share: float) -> float:
    """Return the correction for the share of registers that have not reached the highest rank."""
    if not 0 < share < 1:
        return 0.0
    total, previous = 1 - share, None
    root, weight = share, 1.0
    while total != previous:
        root = math.sqrt(root)
        weight /= 2
        total, previous = total - (1 - root) ** 2 * weight, total
    return total / 3
