"""Unions, intersections and differences of sets and sorted sets, and ``ZRANGESTORE``.

They are computed on a private copy of the keys, like scripts, which makes them atomic. The copy
fetches only the pages that are read.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from operator import attrgetter, itemgetter
from typing import Final, TypeAlias

from msgspec.structs import replace

from raftcache.client.raw import Result
from raftcache.gateway.redis.commands.command import (
    ALL_KEYS,
    NO_KEYS,
    ONE_KEY,
    READ,
    TWO_KEYS,
    WRITE,
    Command,
    computed,
)
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.error_replies import WRONG_TYPE
from raftcache.gateway.redis.commands.plans import (
    SYNTAX_ERROR,
    Arguments,
    Execute,
    Plan,
    integer,
    name_of,
    ok,
)
from raftcache.gateway.redis.resp import replies
from raftcache.gateway.redis.resp.replies import Pairs, Reply, ReplyError
from raftcache.store.collections.actions import (
    ELEMENTS_MAX,
    CollectionType,
    Count,
    LookUp,
    Members,
    Put,
    PutScores,
    ReadAction,
    Slice,
)

from .arguments import at_least
from .plans import count, reading, writing
from .ranges import slice_of
from .scores import score

Scored: TypeAlias = dict[bytes, float]
"""Members with their scores. The members of a plain set have the score 1."""
Aggregate: TypeAlias = Callable[[float, float], float]

_EVERYTHING: Final = Slice(Members())
_FEW_MEMBERS: Final = 128
"""Looking up this many members costs about as much as a round trip."""
_FIRST_CHUNK: Final = 2_048
"""Reading this many members in order costs about as much as a round trip."""
_LARGEST_CHUNK: Final = 100_000
_MEMBERS_PER_LOOKUP: Final = 8
"""Reading this many members in order costs about as much as looking one up."""


class _Source:
    """A set or a sorted set that a command reads."""

    def __init__(self, execute: Execute, key: bytes, kind: CollectionType | None) -> None:
        self.weight = 1.0
        self._execute = execute
        self._key = key
        self._kind = kind
        result = self._read(Count())
        if result["collection_type"] not in (None, "set", "zset"):
            raise ReplyError(WRONG_TYPE)
        self.length: int = result["length"]

    def _read(self, action: ReadAction) -> Result:
        result: Result = self._execute(reading(self._key, self._kind, action, itemgetter(0)))
        return result

    def chunks(self, action: Slice = _EVERYTHING, first: int = _FIRST_CHUNK) -> Iterator[Scored]:
        """Yield the selected members, in chunks that grow from the size ``first``."""
        done = 0
        wanted = self.length if action.limit is None else min(self.length, action.limit)
        while done < wanted:
            limit = min(wanted - done, _LARGEST_CHUNK, first + done)
            result = self._read(replace(action, offset=action.offset + done, limit=limit))
            if not (members := result.get("members")):
                return
            yield dict(zip(members, result.get("scores") or [1.0] * len(members), strict=True))
            done += len(members)

    def covering(self, candidates: Scored) -> Scored:
        """Return members of this set, including all ``candidates`` that it contains.

        The candidates must be sorted. If there are few members between the first and the last
        candidate, that whole range is read and returned. Counting that range takes up to two round
        trips, which do not pay off for few candidates or a small set.
        """
        if not (candidates and self.length):
            return {}
        if len(candidates) <= _FEW_MEMBERS:
            return self._look_up(list(candidates))
        if self.length <= _FIRST_CHUNK:
            return _joined(self.chunks())
        between = Members(next(iter(candidates)), next(reversed(candidates)))
        if self._read(Count(between))["count"] <= _MEMBERS_PER_LOOKUP * len(candidates):
            return _joined(self.chunks(Slice(between), _LARGEST_CHUNK))
        return _joined(map(self._look_up, _within_limit(list(candidates))))

    def _look_up(self, members: list[bytes]) -> Scored:
        result = self._read(LookUp(members))
        scores = result.get("scores") or [None if v is None else 1.0 for v in result["values"]]
        found = zip(members, scores, strict=True)
        return {member: number for member, number in found if number is not None}

    def weighted(self, chunk: Scored) -> Scored:
        """Return members with their scores times the weight."""
        if self.weight == 1:
            return chunk
        return {member: _or_zero(number * self.weight) for member, number in chunk.items()}


def _or_zero(number: float) -> float:
    return 0.0 if math.isnan(number) else number


def _sum(number: float, other: float) -> float:
    return _or_zero(number + other)


_AGGREGATES: Final[Mapping[bytes, Aggregate]] = {b"SUM": _sum, b"MIN": min, b"MAX": max}
_by_length: Final = partial(sorted, key=attrgetter("length"))

SetOperation: TypeAlias = Callable[[Sequence[_Source], Aggregate], Iterator[Scored]]
"""A set operation that yields its result in chunks.

As in Redis, scores are aggregated starting with the smallest source.
"""


def _union(sources: Sequence[_Source], aggregate: Aggregate) -> Iterator[Scored]:
    union: Scored = {}
    for source in _by_length(sources):
        for chunk in map(source.weighted, source.chunks()):
            for member in chunk.keys() & union.keys():
                chunk[member] = aggregate(union[member], chunk[member])
            union |= chunk
    yield union


def _intersection(
    sources: Sequence[_Source], aggregate: Aggregate, first_chunk: int = _FIRST_CHUNK
) -> Iterator[Scored]:
    smallest, *others = _by_length(sources)
    for chunk in smallest.chunks(first=first_chunk):
        common = smallest.weighted(chunk)
        for source in others:
            scores = source.covering(common)
            common = {
                member: aggregate(number, scores[member] * source.weight)
                for member, number in common.items()
                if member in scores
            }
        yield common


def _difference(sources: Sequence[_Source], _aggregate: Aggregate) -> Iterator[Scored]:
    for chunk in sources[0].chunks():
        for source in sources[1:]:
            for member in chunk.keys() & source.covering(chunk).keys():
                del chunk[member]
        yield chunk


def _joined(chunks: Iterator[Scored]) -> Scored:
    joined = next(chunks, {})
    for chunk in chunks:
        joined |= chunk
    return joined


def _within_limit(members: list[bytes]) -> Iterator[list[bytes]]:
    """Split members into chunks that are small enough for one action."""
    for start in range(0, len(members), ELEMENTS_MAX):
        yield members[start : start + ELEMENTS_MAX]


def _cardinality(sources: Sequence[_Source], limit: int) -> int:
    """Count the members of an intersection, up to a limit unless that is 0."""
    total = 0
    for chunk in _intersection(sources, max, _FEW_MEMBERS if limit else _FIRST_CHUNK):
        total += len(chunk)
        if 0 < limit <= total:
            return limit
    return total


def _store(execute: Execute, key: bytes, kind: CollectionType, result: Scored) -> int:
    """Replace a key of any type, and return the number of its members."""
    execute(Plan([{"op": "delete", "key": key}], ok))
    for chunk in _within_limit(sorted(result)):
        if kind == "zset":  # Adjacent members, in the order of scores: few pages of both trees.
            chunk.sort(key=result.__getitem__)
        action = (
            Put(chunk) if kind == "set" else PutScores(chunk, list(map(result.__getitem__, chunk)))
        )
        execute(writing(key, kind, action, count))
    return len(result)


def _sets(execute: Execute, database: Database, names: Arguments) -> list[_Source]:
    return [_Source(execute, database.lookup(name), "set") for name in names]


def combine_sets(
    operation: SetOperation, execute: Execute, database: Database, arguments: Arguments
) -> Reply:
    """``SUNION key [key ...]``, ``SINTER`` and ``SDIFF``."""
    result = _joined(operation(_sets(execute, database, arguments[1:]), max))
    return replies.Members(sorted(result))


def store_sets(
    operation: SetOperation, execute: Execute, database: Database, arguments: Arguments
) -> Reply:
    """``SUNIONSTORE destination key [key ...]``, ``SINTERSTORE`` and ``SDIFFSTORE``."""
    target = database.key(arguments[1])
    result = _joined(operation(_sets(execute, database, arguments[2:]), max))
    return _store(execute, target, "set", result)


def sintercard(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``SINTERCARD numkeys key [key ...] [LIMIT limit]``."""
    key_count = at_least(1, arguments[1], "ERR numkeys should be greater than 0")
    if key_count > len(arguments) - 2:
        raise ReplyError("ERR Number of keys can't be greater than number of args")
    options = _options(arguments[2 + key_count :], [b"LIMIT"], [])
    return _cardinality(_sets(execute, database, arguments[2 : 2 + key_count]), options.limit)


@dataclass(slots=True)
class _Options:
    aggregate: Aggregate = _sum
    with_scores: bool = False
    limit: int = 0


def _options(arguments: Arguments, allowed: Sequence[bytes], sources: list[_Source]) -> _Options:
    """Parse the options behind the keys, and give the sources their weights."""
    options = _Options()
    rest = iter(arguments)
    for option in map(bytes.upper, rest):
        value_count = {b"WITHSCORES": 0, b"WEIGHTS": len(sources)}.get(option, 1)
        values = list(islice(rest, value_count))
        if option not in allowed or len(values) < value_count:
            raise ReplyError(SYNTAX_ERROR)
        if option == b"WITHSCORES":
            options.with_scores = True
        elif option == b"WEIGHTS":
            for source, weight in zip(sources, values, strict=True):
                source.weight = score(weight, "ERR weight value is not a float")
        elif option == b"LIMIT":
            options.limit = at_least(0, values[0], "ERR LIMIT can't be negative")
        elif values[0].upper() in _AGGREGATES:
            options.aggregate = _AGGREGATES[values[0].upper()]
        else:
            raise ReplyError(SYNTAX_ERROR)
    return options


def _sorted_sets(
    execute: Execute, database: Database, arguments: Arguments, start: int, allowed: list[bytes]
) -> tuple[list[_Source], _Options]:
    """Parse ``numkeys key [key ...] [option ...]`` from ``start`` on. The keys may hold sets."""
    key_count, rest = integer(arguments[start]), arguments[start + 1 :]
    if key_count < 1:
        raise ReplyError(f"ERR at least 1 input key is needed for '{name_of(arguments)}' command")
    if key_count > len(rest):
        raise ReplyError(SYNTAX_ERROR)
    sources = [_Source(execute, database.lookup(name), None) for name in rest[:key_count]]
    return sources, _options(rest[key_count:], allowed, sources)


def _options_of(operation: SetOperation) -> list[bytes]:
    return [] if operation is _difference else [b"WEIGHTS", b"AGGREGATE"]


def combine_sorted_sets(
    operation: SetOperation, execute: Execute, database: Database, arguments: Arguments
) -> Reply:
    """``ZUNION numkeys key [key ...] [option ...]``, ``ZINTER`` and ``ZDIFF``."""
    allowed = [*_options_of(operation), b"WITHSCORES"]
    sources, options = _sorted_sets(execute, database, arguments, 1, allowed)
    result = _joined(operation(sources, options.aggregate))
    ordered = sorted(sorted(result), key=result.__getitem__)
    return Pairs((member, result[member]) for member in ordered) if options.with_scores else ordered


def store_sorted_sets(
    operation: SetOperation, execute: Execute, database: Database, arguments: Arguments
) -> Reply:
    """``ZUNIONSTORE destination numkeys key ... [option ...]``, ``ZINTERSTORE``, ``ZDIFFSTORE``."""
    target = database.key(arguments[1])
    sources, options = _sorted_sets(execute, database, arguments, 2, _options_of(operation))
    return _store(execute, target, "zset", _joined(operation(sources, options.aggregate)))


def zintercard(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``ZINTERCARD numkeys key [key ...] [LIMIT limit]``."""
    sources, options = _sorted_sets(execute, database, arguments, 1, [b"LIMIT"])
    return _cardinality(sources, options.limit)


def zrangestore(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``ZRANGESTORE destination source start stop [option ...]``."""
    target = database.key(arguments[1])
    action = slice_of(arguments[3:], None, reverse=None, stores=True)
    source = _Source(execute, database.lookup(arguments[2]), "zset")
    return _store(execute, target, "zset", _joined(source.chunks(replace(action, values=True))))


def _rows(name: str, operation: SetOperation) -> tuple[Command, ...]:
    counted = partial(computed, key_count_at=1)
    stored = partial(computed, key_count_at=2)
    return (
        computed(f"s{name}", -2, READ, *ALL_KEYS, compute=partial(combine_sets, operation)),
        computed(f"s{name}store", -3, WRITE, *ALL_KEYS, compute=partial(store_sets, operation)),
        counted(f"z{name}", -3, READ, *NO_KEYS, compute=partial(combine_sorted_sets, operation)),
        stored(f"z{name}store", -4, WRITE, *ONE_KEY, compute=partial(store_sorted_sets, operation)),
    )


ROWS: Final = (
    *_rows("diff", _difference),
    *_rows("inter", _intersection),
    *_rows("union", _union),
    computed("sintercard", -3, READ, *NO_KEYS, compute=sintercard, key_count_at=1),
    computed("zintercard", -3, READ, *NO_KEYS, compute=zintercard, key_count_at=1),
    computed("zrangestore", -5, WRITE, *TWO_KEYS, compute=zrangestore),
)
