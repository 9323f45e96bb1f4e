"""Parses the arguments that commands for several types have in common."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, integer
from raftcache.gateway.redis.resp.replies import ReplyError
from raftcache.limits import INT64_MAX

_NOT_POSITIVE: Final = "ERR value is out of range, must be positive"


class MultiPop(NamedTuple):
    """The arguments of ``LMPOP`` and ``ZMPOP``."""

    names: Arguments
    from_end: bool
    most: int


def at_least(least: int, argument: bytes, problem: str) -> int:
    """Parse an integer. ``problem`` is the error if it is too small or is not an integer."""
    try:
        number = integer(argument)
    except ReplyError:
        raise ReplyError(problem) from None
    if number < least:
        raise ReplyError(problem)
    return number


def pop_count(argument: bytes) -> int:
    """Parse how many elements to pop, which may be 0."""
    return at_least(0, argument, _NOT_POSITIVE)


def is_second(argument: bytes, words: Sequence[bytes]) -> bool:
    """Return whether an argument is the second of two words, such as ``LEFT`` and ``RIGHT``."""
    word = argument.upper()
    if word not in words:
        raise ReplyError(SYNTAX_ERROR)
    return word == words[1]


def multi_pop(arguments: Arguments, ends: Sequence[bytes]) -> MultiPop:
    """Parse ``numkeys key [key ...] end [COUNT count]``. ``ends`` has the words for both ends."""
    key_count = at_least(1, arguments[0], "ERR numkeys should be greater than 0")
    if key_count + 1 >= len(arguments):
        raise ReplyError(SYNTAX_ERROR)
    end, *options = arguments[key_count + 1 :]
    from_end = is_second(end, ends)
    most = 1
    if len(options) > 1 and options[0].upper() == b"COUNT":
        most = at_least(1, options[1], "ERR count should be greater than 0")
        del options[:2]
    if options:
        raise ReplyError(SYNTAX_ERROR)
    return MultiPop(arguments[1 : key_count + 1], from_end, most)


def sample_size(arguments: Arguments, option: bytes | None) -> tuple[int, bool]:
    """Parse ``count [option]`` of a command for random members; return both."""
    count = integer(arguments[0])
    if count < -INT64_MAX:
        raise ReplyError(
            f"ERR value is out of range, value must between {-INT64_MAX} and {INT64_MAX}"
        )
    has_option = len(arguments) > 1
    if has_option and [word.upper() for word in arguments[1:]] != [option]:
        raise ReplyError(SYNTAX_ERROR)
    if has_option and abs(count) > INT64_MAX // 2:
        raise ReplyError("ERR value is out of range")
    return count, has_option
