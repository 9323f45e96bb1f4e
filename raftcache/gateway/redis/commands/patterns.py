"""The glob patterns of ``KEYS`` and ``SCAN``, with the rules of Redis."""

import re
from itertools import groupby
from typing import Final

from raftcache.gateway.redis.limits import PATTERN_BYTES_MAX
from raftcache.gateway.redis.resp.replies import LimitError

_MEMBER: Final = re.compile(rb"\\(.)|([^\]])-(.)|([^\]])", re.DOTALL)
_TOKEN: Final = re.compile(
    rb"(?P<star>\*+)|(?P<any>\?)|\[(?P<negated>\^?)(?P<members>(?:%b)*)\]?|\\?(?P<literal>.)"
    % _MEMBER.pattern,
    re.DOTALL,
)


class Pattern:
    """A pattern. Every name that it matches starts with ``prefix``.

    ``is_prefix``: the pattern matches every name with this prefix.
    ``infix`` is the longest text that every such name contains after the prefix.
    """

    def __init__(self, text: bytes) -> None:
        check_length(text)
        tokens = list(_TOKEN.finditer(text))
        literals = [token["literal"] for token in tokens] + [None]
        self.prefix = b"".join(literals[: literals.index(None)])
        self.is_prefix = [token["star"] for token in tokens[len(self.prefix) :]] == [b"*"]
        runs = groupby(literals[len(self.prefix) :], bool)
        texts = (b"".join(filter(None, run)) for _, run in runs)
        self.infix = max(texts, key=len)
        parts = [b""]
        for token in tokens:
            if token["star"]:
                parts.append(b"")
            else:
                parts[-1] += _one_byte(token)
        # Atomic groups take the first place for a part between two stars, and never backtrack.
        expression = parts[0] + b"".join(b"(?>.*?%b)" % part for part in parts[1:-1])
        if len(parts) > 1:
            expression += b".*" + parts[-1]
        if text not in (b"", b"*"):
            expression = b"(?=.)" + expression  # In Redis, `**` does not match the empty name.
        self.matches = re.compile(expression, re.DOTALL).fullmatch


def may_start_with(pattern: bytes, start: bytes) -> bool:
    """Return whether a pattern may match a name that begins with ``start``."""
    tokens = _TOKEN.finditer(pattern)
    for byte in start:
        if (token := next(tokens, None)) is None:
            return False
        if token["star"]:
            break
        if not re.match(_one_byte(token), bytes([byte]), re.DOTALL):
            return False
    return True


def check_length(pattern: bytes) -> None:
    """Refuse a pattern that is too long."""
    if len(pattern) > PATTERN_BYTES_MAX:
        raise LimitError(f"ERR a pattern can have at most {PATTERN_BYTES_MAX} bytes")


def _one_byte(token: re.Match[bytes]) -> bytes:
    if token["literal"] is not None:
        return re.escape(token["literal"])
    if token["any"]:
        return b"."
    ranges = b"".join(
        rb"\x%02x-\x%02x" % (min(ends), max(ends))
        for ends in map(b"".join, _MEMBER.findall(token["members"]))
    )
    if not ranges:
        return b"." if token["negated"] else b"(?!)"
    return b"[%b%b]" % (token["negated"], ranges)
