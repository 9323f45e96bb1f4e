"""How the two trees of a sorted set store a score.

The tree of members has it as a value: a double in eight bytes. In the other tree, the key is eight
bytes that sort like the score, followed by the member. There -0 sorts like 0, and the value, which
is otherwise empty, keeps its sign.
"""

from struct import Struct as Packer
from typing import Final

_DOUBLE: Final = Packer(">d")
_SIGN: Final = 1 << 63
_ALL_BITS: Final = (1 << 64) - 1
_SCORE_BYTES: Final = 8
_NEGATIVE_ZERO: Final = _DOUBLE.pack(-0.0)

pack_score: Final = _DOUBLE.pack


def unpack_score(value: bytes) -> float:
    """Return the score in a value of the tree of members."""
    score: float = _DOUBLE.unpack(value)[0]
    return score


def score_prefix(score: float, *, after: bool = False) -> bytes:
    """Return the start of the keys with this score, or the first key ``after`` all of them."""
    bits = int.from_bytes(pack_score(score + 0.0))
    return ((bits ^ _ALL_BITS if bits & _SIGN else bits | _SIGN) + after).to_bytes(_SCORE_BYTES)


def element_by_score(member: bytes, value: bytes) -> tuple[bytes, bytes]:
    """Convert an element of the member tree to its key and value in the score tree."""
    return score_prefix(unpack_score(value)) + member, b"-" if value == _NEGATIVE_ZERO else b""


def member_in(key: bytes) -> bytes:
    """Return the member of an element in the order of scores."""
    return key[_SCORE_BYTES:]


def score_in(key: bytes, value: bytes) -> float:
    """Return the score of an element in the order of scores."""
    if value:
        return -0.0
    bits = int.from_bytes(key[:_SCORE_BYTES])
    return unpack_score((bits ^ _SIGN if bits & _SIGN else bits ^ _ALL_BITS).to_bytes(_SCORE_BYTES))
