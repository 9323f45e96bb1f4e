"""The commands for lists that do not block."""

from functools import partial
from typing import Final

from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.command import (
    NO_KEYS,
    ONE_KEY,
    READ,
    TWO_KEYS,
    WRITE,
    Command,
    Execution,
)
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import (
    SYNTAX_ERROR,
    Arguments,
    Plan,
    Results,
    integer,
    ok,
    wrong_arity,
)
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, OK, Reply, ReplyError
from raftcache.limits import INT64_MIN
from raftcache.store.collections.actions import (
    Find,
    Insert,
    Pop,
    Push,
    Ranks,
    RemoveEqual,
    Replace,
    Slice,
    Trim,
)

from .arguments import at_least, is_second, multi_pop, pop_count
from .plans import (
    checked,
    count,
    error_if_found,
    first_member,
    length,
    members,
    pop_first,
    reading,
    size,
    writing,
)

SIDES: Final = (b"LEFT", b"RIGHT")

_NO_SUCH_KEY: Final = "ERR no such key"
_ZERO_RANK: Final = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use"
    " negative to start from the end of the list"
)


def push(database: Database, arguments: Arguments, *, left: bool, if_exists: bool = False) -> Plan:
    """``LPUSH key element [element ...]``, ``RPUSH``, ``LPUSHX`` and ``RPUSHX``."""
    key = database.lookup(arguments[1]) if if_exists else database.key(arguments[1])
    return writing(key, "list", Push(checked(database, arguments[2:]), left, if_exists), length)


def pop(database: Database, arguments: Arguments, *, last: bool) -> Plan:
    """``LPOP key [count]`` and ``RPOP key [count]``."""
    key = database.lookup(arguments[1])
    if len(arguments) == 2:
        return writing(key, "list", Pop(1, last), first_member)
    if len(arguments) > 3:
        raise wrong_arity(arguments)
    return writing(key, "list", Pop(pop_count(arguments[2]), last), _popped)


def _popped(results: Results) -> Reply:
    return members(results) or ([] if results[0]["length"] else NULL_ARRAY)


def lmpop(database: Database, arguments: Arguments) -> Plan:
    """``LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]``."""
    names, from_end, most = multi_pop(arguments[1:], SIDES)
    return pop_first(
        database, names, "list", Pop(most, from_end), lambda name, results: [name, members(results)]
    )


def lmove(database: Database, arguments: Arguments) -> Plan:
    """``LMOVE source destination LEFT | RIGHT LEFT | RIGHT``."""
    from_right, to_right = (is_second(side, SIDES) for side in arguments[3:5])
    key, target = database.lookup(arguments[1]), database.key(arguments[2])
    move: Operation = {"target": target, "left": not to_right}
    return writing(key, "list", Pop(1, from_right), first_member, move)


def rpoplpush(database: Database, arguments: Arguments) -> Plan:
    """``RPOPLPUSH source destination``."""
    return lmove(database, [*arguments[:3], b"RIGHT", b"LEFT"])


def lrange(database: Database, arguments: Arguments) -> Plan:
    """``LRANGE key start stop``."""
    ranks = Ranks(integer(arguments[2]), integer(arguments[3]))
    return reading(database.lookup(arguments[1]), "list", Slice(ranks), members)


def lindex(database: Database, arguments: Arguments) -> Plan:
    """``LINDEX key index``."""
    key = database.lookup(arguments[1])
    try:
        index = integer(arguments[2])
    except ReplyError as error:
        return error_if_found(key, "list", error, None)
    return reading(key, "list", Slice(Ranks(index, index)), first_member)


def lpos(database: Database, arguments: Arguments) -> Plan:
    """``LPOS key element [RANK rank] [COUNT count] [MAXLEN length]``."""
    options = _position_options(arguments[3:])
    rank = options.get(b"RANK", 1)
    most = options.get(b"COUNT", 1)
    skipped = 0 if rank == INT64_MIN else abs(rank) - 1  # Redis overflows there.
    action = Find(arguments[2], rank < 0, skipped, most or None, options.get(b"MAXLEN") or None)

    def reply(results: Results) -> Reply:
        positions: list[int] = results[0].get("numbers") or []
        return positions if b"COUNT" in options else next(iter(positions), None)

    return reading(database.lookup(arguments[1]), "list", action, reply)


def _position_options(arguments: Arguments) -> dict[bytes, int]:
    options = {}
    rest = iter(arguments)
    for option in map(bytes.upper, rest):
        value = next(rest, None)
        if value is None or option not in (b"RANK", b"COUNT", b"MAXLEN"):
            raise ReplyError(SYNTAX_ERROR)
        if option != b"RANK":
            options[option] = at_least(0, value, f"ERR {option.decode()} can't be negative")
        elif rank := integer(value):
            options[option] = rank
        else:
            raise ReplyError(_ZERO_RANK)
    return options


def lset(database: Database, arguments: Arguments) -> Plan:
    """``LSET key index element``."""
    key = database.lookup(arguments[1])
    try:
        index = integer(arguments[2])
    except ReplyError as error:
        return error_if_found(key, "list", error, ReplyError(_NO_SUCH_KEY))
    return writing(key, "list", Replace(index, database.checked(arguments[3])), _replaced)


def _replaced(results: Results) -> Reply:
    if results[0]["count"]:
        return OK
    return ReplyError("ERR index out of range" if results[0]["length"] else _NO_SUCH_KEY)


def linsert(database: Database, arguments: Arguments) -> Plan:
    """``LINSERT key BEFORE | AFTER pivot element``."""
    after = is_second(arguments[2], (b"BEFORE", b"AFTER"))
    action = Insert(arguments[3], database.checked(arguments[4]), after)
    return writing(database.lookup(arguments[1]), "list", action, _inserted)


def _inserted(results: Results) -> Reply:
    lacks_pivot = results[0]["length"] and not results[0]["count"]
    return -1 if lacks_pivot else length(results)


def lrem(database: Database, arguments: Arguments) -> Plan:
    """``LREM key count element``."""
    most = integer(arguments[2])
    action = RemoveEqual(arguments[3], None if most in (0, INT64_MIN) else abs(most), most < 0)
    return writing(database.lookup(arguments[1]), "list", action, count)


def ltrim(database: Database, arguments: Arguments) -> Plan:
    """``LTRIM key start stop``."""
    ranks = Ranks(integer(arguments[2]), integer(arguments[3]))
    return writing(database.lookup(arguments[1]), "list", Trim(ranks), ok)


_PUSH_LEFT: Final = partial(push, left=True)
_PUSH_RIGHT: Final = partial(push, left=False)

ROWS: Final = (
    Command("lindex", 3, READ, *ONE_KEY, lindex),
    Command("linsert", 5, WRITE, *ONE_KEY, linsert),
    Command("llen", 2, READ, *ONE_KEY, partial(size, "list")),
    Command("lmove", 5, WRITE, *TWO_KEYS, lmove),
    Command("lmpop", -4, WRITE, *NO_KEYS, lmpop, Execution.ELEMENT_WRITE, key_count_at=1),
    Command("lpop", -2, WRITE, *ONE_KEY, partial(pop, last=False), Execution.ELEMENT_WRITE),
    Command("lpos", -3, READ, *ONE_KEY, lpos, Execution.ELEMENT_READ),
    Command("lpush", -3, WRITE, *ONE_KEY, _PUSH_LEFT, Execution.ELEMENT_WRITE),
    Command(
        "lpushx", -3, WRITE, *ONE_KEY, partial(_PUSH_LEFT, if_exists=True), Execution.ELEMENT_WRITE
    ),
    Command("lrange", 4, READ, *ONE_KEY, lrange, Execution.ELEMENT_READ),
    Command("lrem", 4, WRITE, *ONE_KEY, lrem),
    Command("lset", 4, WRITE, *ONE_KEY, lset),
    Command("ltrim", 4, WRITE, *ONE_KEY, ltrim),
    Command("rpop", -2, WRITE, *ONE_KEY, partial(pop, last=True), Execution.ELEMENT_WRITE),
    Command("rpoplpush", 3, WRITE, *TWO_KEYS, rpoplpush),
    Command("rpush", -3, WRITE, *ONE_KEY, _PUSH_RIGHT, Execution.ELEMENT_WRITE),
    Command(
        "rpushx", -3, WRITE, *ONE_KEY, partial(_PUSH_RIGHT, if_exists=True), Execution.ELEMENT_WRITE
    ),
)
