"""Parses the scores of sorted sets, and the ends of ranges, as Redis does with ``strtod``."""

import math
import re
from typing import Final

from raftcache.gateway.redis.resp.replies import ReplyError

_NUMBER: Final = re.compile(
    rb"[+-]?(?:inf(?:inity)?|(?P<decimal>\d++\.?\d*+|\.\d++)(?:e[+-]?\d++)?"
    rb"|0x(?P<hexadecimal>[\da-f]++\.?[\da-f]*+|\.[\da-f]++)(?:p[+-]?\d++)?)",
    re.IGNORECASE,
)


def score(argument: bytes, problem: str = "ERR value is not a valid float") -> float:
    """Parse a score. A number that is too large or too small for a double is refused."""
    if (match := _NUMBER.fullmatch(argument)) is None:
        raise ReplyError(problem)
    number = _double(match)
    if not number or math.isinf(number):
        digits = match["decimal"] or match["hexadecimal"] or b""
        if digits.strip(b"0."):
            raise ReplyError(problem)
    return number


def score_end(argument: bytes) -> tuple[float, bool]:
    """Parse one bound of a score range. Return the score and whether the bound is exclusive."""
    is_excluded = argument.startswith(b"(")
    text = argument[is_excluded:].partition(b"\0")[0]
    if not text:
        return 0.0, is_excluded
    if (match := _NUMBER.fullmatch(text.lstrip())) is None:
        raise ReplyError("ERR min or max is not a float")
    return _double(match), is_excluded


def _double(match: re.Match[bytes]) -> float:
    if match["hexadecimal"] is None:
        return float(match[0])
    try:
        return float.fromhex(match[0].decode())
    except OverflowError:
        return -math.inf if match[0].startswith(b"-") else math.inf
