"""The sequential specification of a list, a hash, a set and a sorted set, as Redis has them.

Each command gets a copy of the elements, changes it, and returns its reply in RESP2. The elements
of hashes, sets and sorted sets are a dict, with None as the value of each member of a set. Numbers
and scores are integers.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeAlias

State: TypeAlias = tuple[str, tuple[Any, ...]]
"""The type and the elements."""
MISSING: Final[State] = ("", ())
ANY_REPLY: Final = object()
"""Stands for the reply of a command whose outcome is unknown."""
_Members: TypeAlias = dict[str, Any]


def _between(elements: list[Any], start: str, stop: str) -> list[Any]:
    first, last = (int(index) + len(elements) * (int(index) < 0) for index in (start, stop))
    return elements[max(0, first) : max(0, last + 1)]


def _delete(elements: list[str] | _Members) -> int:
    existed = bool(elements)
    elements.clear()
    return int(existed)


def _lpush(elements: list[str], element: str) -> int:
    elements.insert(0, element)
    return len(elements)


def _rpush(elements: list[str], element: str) -> int:
    elements.append(element)
    return len(elements)


def _ltrim(elements: list[str], start: str, stop: str) -> str:
    elements[:] = _between(elements, start, stop)
    return "OK"


def _put(members: _Members, member: str, value: Any = None) -> int:
    is_new = member not in members
    members[member] = value
    return int(is_new)


def _remove(members: _Members, member: str) -> int:
    was_there = member in members
    members.pop(member, None)
    return int(was_there)


def _hincrby(fields: _Members, field: str, by: str) -> int:
    fields[field] = str(int(fields.get(field, 0)) + int(by))
    return int(fields[field])


def _spop(members: _Members, chosen: str | None) -> str | None:
    if chosen is not None:
        del members[chosen]
    return chosen


def _zincrby(scores: _Members, by: str, member: str) -> str:
    scores[member] = scores.get(member, 0) + int(by)
    return str(scores[member])


def _ranked(scores: _Members) -> list[str]:
    return sorted(scores, key=lambda member: (scores[member], member))


def _zpopmin(scores: _Members) -> list[str]:
    return [word for member in _ranked(scores)[:1] for word in (member, str(scores.pop(member)))]


class Command(NamedTuple):
    """A command on one key."""

    type: str
    """The type that the key must have, or empty if any type is allowed."""
    arguments: str
    """A letter for each argument after the key: ``t`` for text, ``i`` for an integer."""
    writes: bool
    run: Callable[..., Any]


COMMANDS: Final = {
    "del": Command("", "", True, _delete),
    "lpush": Command("list", "t", True, _lpush),
    "rpush": Command("list", "t", True, _rpush),
    "lpop": Command("list", "", True, lambda elements: elements.pop(0) if elements else None),
    "rpop": Command("list", "", True, lambda elements: elements.pop() if elements else None),
    "ltrim": Command("list", "ii", True, _ltrim),
    "lrange": Command("list", "ii", False, _between),
    "llen": Command("list", "", False, len),
    "hset": Command("hash", "tt", True, _put),
    "hdel": Command("hash", "t", True, _remove),
    "hincrby": Command("hash", "ti", True, _hincrby),
    "hget": Command("hash", "t", False, dict.get),
    "hgetall": Command("hash", "", False, lambda fields: list(sum(sorted(fields.items()), ()))),
    "sadd": Command("set", "t", True, _put),
    "srem": Command("set", "t", True, _remove),
    "spop": Command("set", "", True, _spop),
    "sismember": Command("set", "t", False, lambda members, member: int(member in members)),
    "smembers": Command("set", "", False, sorted),
    "zadd": Command("zset", "it", True, lambda scores, score, name: _put(scores, name, int(score))),
    "zrem": Command("zset", "t", True, _remove),
    "zincrby": Command("zset", "it", True, _zincrby),
    "zpopmin": Command("zset", "", True, _zpopmin),
    "zrange": Command("zset", "ii", False, lambda scores, *ends: _between(_ranked(scores), *ends)),
    "zcard": Command("zset", "", False, len),
}


def next_states(state: State, words: tuple[str, ...], reply: Any) -> Iterator[State]:
    """Yield the states that a collection may have after a command has returned this reply.

    Yield nothing if the reply is impossible in ``state``.
    """
    name, *arguments = words
    command = COMMANDS[name]
    type_name = command.type or state[0]
    if state != MISSING and state[0] != type_name:
        return
    choices: list[list[Any]] = [arguments]
    if name == "spop":
        choices = [[member] for member, _ in state[1]] or [[None]]
    for chosen in choices:
        elements: Any = list(state[1]) if type_name == "list" else dict(state[1])
        with suppress(ValueError):  # HINCRBY on a field that is not a number.
            expected = command.run(elements, *chosen)
            if reply is ANY_REPLY or _in_order(name, reply) == expected:
                kept = elements if type_name == "list" else sorted(elements.items())
                yield (type_name, tuple(kept)) if kept else MISSING


def _in_order(name: str, reply: Any) -> Any:
    """Sort a reply whose order is not promised."""
    if name == "smembers" and isinstance(reply, list):
        return sorted(reply)
    if name == "hgetall" and isinstance(reply, list) and len(reply) % 2 == 0:
        return list(sum(sorted(zip(reply[::2], reply[1::2], strict=True)), ()))
    return reply
