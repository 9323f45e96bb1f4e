"""Parses the ranges of sorted sets: by rank, by score and by member."""

from collections.abc import Callable, Mapping
from itertools import islice
from typing import Final, TypeAlias

from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, integer
from raftcache.gateway.redis.resp.replies import ReplyError
from raftcache.store.collections.actions import Members, Ranks, Scores, Selection, Slice

from .scores import score_end

RangeParser: TypeAlias = Callable[[bytes, bytes], Selection]
"""Parses the lower and the upper end of a range."""

_NO_MEMBERS: Final = Members(high=b"", high_open=True)


def by_rank(first: bytes, last: bytes) -> Ranks:
    """Parse ``start stop``."""
    return Ranks(integer(first), integer(last))


def by_score(lowest: bytes, highest: bytes) -> Scores:
    """Parse two scores. The prefix ``(`` makes a bound exclusive."""
    low, low_open = score_end(lowest)
    high, high_open = score_end(highest)
    return Scores(low, high, low_open, high_open)


def by_member(lowest: bytes, highest: bytes) -> Selection:
    """Parse two of ``[member``, ``(member``, ``-`` and ``+``."""
    low, high = _member_end(lowest), _member_end(highest)
    if lowest.startswith(b"+") or highest.startswith(b"-"):
        return _NO_MEMBERS
    if low is None and high is None:
        return Ranks()  # Only for this range does Redis define an order if scores differ.
    return Members(low, high, lowest.startswith(b"("), highest.startswith(b"("))


def _member_end(argument: bytes) -> bytes | None:
    if argument.startswith((b"[", b"(")):
        return argument[1:]
    if argument[:2] not in (b"-", b"+", b"-\0", b"+\0"):
        raise ReplyError("ERR min or max not valid string range item")
    return None


_PARSERS: Final[Mapping[bytes, RangeParser]] = {b"BYSCORE": by_score, b"BYLEX": by_member}


def slice_of(
    arguments: Arguments, parser: RangeParser | None, *, reverse: bool | None, stores: bool = False
) -> Slice:
    """Parse ``start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]``.

    If the command name implies ``parser`` or ``reverse``, as ``ZREVRANGEBYSCORE`` does, the
    corresponding option is rejected. With ``stores``, ``WITHSCORES`` is rejected.
    """
    offset, limit = 0, -1
    with_scores = False
    rest = iter(arguments[2:])
    for option in map(bytes.upper, rest):
        if option == b"WITHSCORES" and not stores:
            with_scores = True
        elif option == b"LIMIT" and len(numbers := list(islice(rest, 2))) == 2:
            offset, limit = map(integer, numbers)
        elif option == b"REV" and reverse is None:
            reverse = True
        elif option in _PARSERS and parser is None:
            parser = _PARSERS[option]
        else:
            raise ReplyError(SYNTAX_ERROR)
    if parser is None or parser is by_rank:
        if limit != -1:
            raise ReplyError(
                f"{SYNTAX_ERROR}, LIMIT is only supported in combination with either BYSCORE or"
                " BYLEX"
            )
        return Slice(by_rank(*arguments[:2]), bool(reverse), values=with_scores)
    if with_scores and parser is by_member:
        raise ReplyError(f"{SYNTAX_ERROR}, WITHSCORES not supported in combination with BYLEX")
    selection = parser(arguments[1], arguments[0]) if reverse else parser(*arguments[:2])
    if offset < 0:
        offset = limit = 0
    return Slice(selection, bool(reverse), offset, None if limit < 0 else limit, with_scores)
