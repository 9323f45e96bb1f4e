"""The commands for one sorted set, and ``ZMPOP``."""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import chain, takewhile
from typing import Final, Literal

from raftcache.gateway.redis.commands.command import (
    NO_KEYS,
    ONE_KEY,
    READ,
    WRITE,
    Command,
    Execution,
)
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, Plan, Results
from raftcache.gateway.redis.resp.replies import Reply, ReplyError
from raftcache.store.collections.actions import Count, LookUp, Pop, PutScores, Remove, RemoveRange

from .arguments import multi_pop, pop_count
from .plans import (
    checked,
    count,
    members,
    pairs,
    pop_first,
    random_members,
    reading,
    size,
    writing,
)
from .ranges import RangeParser, by_member, by_rank, by_score, slice_of
from .scans import scan_row
from .scores import score

ENDS: Final = (b"MIN", b"MAX")

_ADD_OPTIONS: Final = frozenset([b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"])
_ONLY: Final[Mapping[bytes, Literal["new", "existing"]]] = {b"NX": "new", b"XX": "existing"}
_CHANGE: Final[Mapping[bytes, Literal["greater", "less"]]] = {b"GT": "greater", b"LT": "less"}


def zadd(database: Database, arguments: Arguments, options: tuple[bytes, ...] = ()) -> Plan:
    """``ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]``.

    With the option ``INCR``, it is ``ZINCRBY key increment member``.
    """
    given = list(takewhile(_ADD_OPTIONS.__contains__, map(bytes.upper, arguments[2:])))
    items = arguments[2 + len(given) :]
    if not items or len(items) % 2:
        raise ReplyError(SYNTAX_ERROR)
    only = change = None
    reply: Callable[[Results], Reply] = count
    if chosen := {*options, *given}:
        _check_options(chosen, len(items) // 2)
        only = next((_ONLY[option] for option in chosen & _ONLY.keys()), None)
        change = next((_CHANGE[option] for option in chosen & _CHANGE.keys()), None)
        reply = _new_score if b"INCR" in chosen else _changed if b"CH" in chosen else count
    scores = list(map(score, items[::2]))
    action = PutScores(checked(database, items[1::2]), scores, only, change, b"INCR" in chosen)
    return writing(database.key(arguments[1]), "zset", action, reply)


def _check_options(options: set[bytes], member_count: int) -> None:
    if options >= _ONLY.keys():
        raise ReplyError("ERR XX and NX options at the same time are not compatible")
    if len(options & {b"GT", b"LT", b"NX"}) > 1:
        raise ReplyError("ERR GT, LT, and/or NX options at the same time are not compatible")
    if b"INCR" in options and member_count > 1:
        raise ReplyError("ERR INCR option supports a single increment-element pair")


def _changed(results: Results) -> Reply:
    return results[0]["count"] + results[0]["updated"]


def _new_score(results: Results) -> Reply:
    if results[0].get("unmet"):
        return ReplyError("ERR resulting score is not a number (NaN)")
    return _first_score(results)


def _first_score(results: Results) -> Reply:
    scores = results[0].get("scores")
    return scores[0] if scores else None


def zrem(database: Database, arguments: Arguments) -> Plan:
    """``ZREM key member [member ...]``."""
    return writing(database.lookup(arguments[1]), "zset", Remove(arguments[2:]), count)


def zscore(database: Database, arguments: Arguments) -> Plan:
    """``ZSCORE key member``."""
    return reading(database.lookup(arguments[1]), "zset", LookUp(arguments[2:]), _first_score)


def zmscore(database: Database, arguments: Arguments) -> Plan:
    """``ZMSCORE key member [member ...]``."""
    key = database.lookup(arguments[1])
    return reading(key, "zset", LookUp(arguments[2:]), lambda results: results[0]["scores"])


def zrank(database: Database, arguments: Arguments, *, reverse: bool = False) -> Plan:
    """``ZRANK key member``, and ``ZREVRANK``."""

    def reply(results: Results) -> Reply:
        rank: int | None = results[0]["numbers"][0]
        return results[0]["length"] - 1 - rank if reverse and rank is not None else rank

    return reading(database.lookup(arguments[1]), "zset", LookUp(arguments[2:], "ranks"), reply)


def zcount(parser: RangeParser, database: Database, arguments: Arguments) -> Plan:
    """``ZCOUNT key min max``, and ``ZLEXCOUNT``."""
    return reading(database.lookup(arguments[1]), "zset", Count(parser(*arguments[2:])), count)


def zremrange(parser: RangeParser, database: Database, arguments: Arguments) -> Plan:
    """``ZREMRANGEBYRANK key start stop``, and the same by score and by member."""
    action = RemoveRange(parser(*arguments[2:]))
    return writing(database.lookup(arguments[1]), "zset", action, count)


def zrange(
    parser: RangeParser | None, database: Database, arguments: Arguments, *, reverse: bool | None
) -> Plan:
    """``ZRANGE key start stop [option ...]``, and variants such as ``ZREVRANGEBYSCORE``."""
    action = slice_of(arguments[2:], parser, reverse=reverse)
    reply = pairs if action.values else members
    return reading(database.lookup(arguments[1]), "zset", action, reply)


def zpop(database: Database, arguments: Arguments, *, last: bool = False) -> Plan:
    """``ZPOPMIN key [count]``, and ``ZPOPMAX``."""
    key = database.lookup(arguments[1])
    if len(arguments) == 2:
        return writing(key, "zset", Pop(1, last), _member_and_score)
    if len(arguments) > 3:
        raise ReplyError(SYNTAX_ERROR)
    return writing(key, "zset", Pop(pop_count(arguments[2]), last), pairs)


def _member_and_score(results: Results) -> Reply:
    return list(chain.from_iterable(pairs(results)))


def zmpop(database: Database, arguments: Arguments) -> Plan:
    """``ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]``."""
    names, last, most = multi_pop(arguments[1:], ENDS)
    return pop_first(database, names, "zset", Pop(most, last), name_and_pairs)


def name_and_pairs(name: bytes, results: Results) -> Reply:
    """Reply as ``ZMPOP`` does, whose pairs are arrays in both protocols."""
    return [name, list(map(list, pairs(results)))]


def _range_row(name: str, parser: RangeParser | None, *, reverse: bool | None) -> Command:
    planner = partial(zrange, parser, reverse=reverse)
    return Command(name, -4, READ, *ONE_KEY, planner, Execution.ELEMENT_READ)


def _removal_row(name: str, parser: RangeParser) -> Command:
    return Command(name, 4, WRITE, *ONE_KEY, partial(zremrange, parser), Execution.ELEMENT_WRITE)


_ZRANDMEMBER: Final = partial(random_members, "zset", b"WITHSCORES")

ROWS: Final = (
    Command("zadd", -4, WRITE, *ONE_KEY, zadd, Execution.ELEMENT_WRITE),
    Command("zcard", 2, READ, *ONE_KEY, partial(size, "zset")),
    Command("zcount", 4, READ, *ONE_KEY, partial(zcount, by_score)),
    Command("zincrby", 4, WRITE, *ONE_KEY, partial(zadd, options=(b"INCR",))),
    Command("zlexcount", 4, READ, *ONE_KEY, partial(zcount, by_member)),
    Command("zmpop", -4, WRITE, *NO_KEYS, zmpop, Execution.ELEMENT_WRITE, key_count_at=1),
    Command("zmscore", -3, READ, *ONE_KEY, zmscore, Execution.ELEMENT_READ),
    Command("zpopmax", -2, WRITE, *ONE_KEY, partial(zpop, last=True), Execution.ELEMENT_WRITE),
    Command("zpopmin", -2, WRITE, *ONE_KEY, zpop, Execution.ELEMENT_WRITE),
    Command("zrandmember", -2, READ, *ONE_KEY, _ZRANDMEMBER, Execution.ELEMENT_READ),
    _range_row("zrange", None, reverse=None),
    _range_row("zrangebylex", by_member, reverse=False),
    _range_row("zrangebyscore", by_score, reverse=False),
    Command("zrank", 3, READ, *ONE_KEY, zrank),
    Command("zrem", -3, WRITE, *ONE_KEY, zrem, Execution.ELEMENT_WRITE),
    _removal_row("zremrangebylex", by_member),
    _removal_row("zremrangebyrank", by_rank),
    _removal_row("zremrangebyscore", by_score),
    _range_row("zrevrange", by_rank, reverse=True),
    _range_row("zrevrangebylex", by_member, reverse=True),
    _range_row("zrevrangebyscore", by_score, reverse=True),
    Command("zrevrank", 3, READ, *ONE_KEY, partial(zrank, reverse=True)),
    scan_row("zscan", "zset"),
    Command("zscore", 3, READ, *ONE_KEY, zscore),
)
