"""How the two trees of a sorted set store a score.

The *member tree* maps each member to its score, an 8-byte double. In the *score tree*, each key is
an order-preserving 8-byte encoding of the score, followed by the member. That encoding is the same
for -0 and 0. The value in the score tree is therefore ``-`` for a score of -0, and otherwise empty.
"""

from operator import itemgetter
from struct import Struct as Packer
from struct import unpack
from typing import Final

_DOUBLE: Final = Packer(">d")
_SCORE_BYTES: Final = 8
_NEGATIVE_ZERO: Final = _DOUBLE.pack(-0.0)
_INVERTED: Final = bytes(byte ^ 0xFF for byte in range(256))
_WITH_SIGN: Final = [bytes([byte | 0x80]) for byte in range(256)]

pack_score: Final = _DOUBLE.pack


def unpack_score(value: bytes) -> float:
    """Decode the score from a value of the member tree."""
    score: float = _DOUBLE.unpack(value)[0]
    return score


def score_prefix(score: float, *, after: bool = False) -> bytes:
    """Return a score's key prefix in the score tree; with ``after``, the next higher prefix."""
    prefix = _prefix_of(pack_score(score))
    return (int.from_bytes(prefix) + 1).to_bytes(_SCORE_BYTES) if after else prefix


def _prefix_of(value: bytes) -> bytes:
    """Invert all bits of a packed score below zero, and set the sign bit of any other score."""
    if value > _NEGATIVE_ZERO:
        return value.translate(_INVERTED)
    return _WITH_SIGN[value[0]] + value[1:]


def element_by_score(member: bytes, value: bytes) -> tuple[bytes, bytes]:
    """Convert an element of the member tree to its key and value in the score tree."""
    return _prefix_of(value) + member, b"-" if value == _NEGATIVE_ZERO else b""


member_in: Final = itemgetter(slice(_SCORE_BYTES, None))
"""Returns the member from a key of the score tree."""


def scores_in(keys: list[bytes], values: list[bytes]) -> list[float]:
    """Return the scores from keys and values of the score tree.

    It reverses :func:`_prefix_of` for all keys at once, with their prefixes in one long integer.
    """
    count = len(keys)
    bits = int.from_bytes(Packer("8s" * count).pack(*keys))
    signs = int.from_bytes(_NEGATIVE_ZERO * count)
    below_zero = signs & ~bits
    bits ^= signs | below_zero - (below_zero >> 63)
    scores = list(unpack(f">{count}d", bits.to_bytes(_SCORE_BYTES * count)))
    if any(values):
        return [-0.0 if value else score for score, value in zip(scores, values, strict=True)]
    return scores


def score_in(key: bytes, value: bytes) -> float:
    """Return the score from a key and value of the score tree."""
    return scores_in([key], [value])[0]
