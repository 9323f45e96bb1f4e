"""The commands for one set, and ``SMOVE``."""

from functools import partial
from typing import Final

from raftcache.gateway.redis.commands.command import (
    ONE_KEY,
    READ,
    TWO_KEYS,
    WRITE,
    Command,
    Execution,
)
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import SYNTAX_ERROR, Arguments, Plan, Results
from raftcache.gateway.redis.resp.replies import Members, Reply, ReplyError
from raftcache.store.collections.actions import LookUp, PopRandom, Put, Ranks, Remove, Slice

from .arguments import pop_count
from .plans import (
    checked,
    count,
    first_member,
    members,
    random_members,
    reading,
    seed,
    size,
    writing,
)
from .scans import scan_row


def sadd(database: Database, arguments: Arguments) -> Plan:
    """``SADD key member [member ...]``."""
    return writing(database.key(arguments[1]), "set", Put(checked(database, arguments[2:])), count)


def srem(database: Database, arguments: Arguments) -> Plan:
    """``SREM key member [member ...]``."""
    return writing(database.lookup(arguments[1]), "set", Remove(arguments[2:]), count)


def smove(database: Database, arguments: Arguments) -> Plan:
    """``SMOVE source destination member``."""
    source, target = database.lookup(arguments[1]), database.key(arguments[2])
    return writing(source, "set", Remove(arguments[3:]), count, {"target": target})


def sismember(database: Database, arguments: Arguments) -> Plan:
    """``SISMEMBER key member``."""
    return reading(database.lookup(arguments[1]), "set", LookUp(arguments[2:]), _is_found)


def _is_found(results: Results) -> Reply:
    return int(results[0]["values"][0] is not None)


def smismember(database: Database, arguments: Arguments) -> Plan:
    """``SMISMEMBER key member [member ...]``."""
    return reading(database.lookup(arguments[1]), "set", LookUp(arguments[2:]), _are_found)


def _are_found(results: Results) -> Reply:
    return [int(value is not None) for value in results[0]["values"]]


def smembers(database: Database, arguments: Arguments) -> Plan:
    """``SMEMBERS key``."""
    return reading(database.lookup(arguments[1]), "set", Slice(Ranks(), values=False), _as_set)


def _as_set(results: Results) -> Reply:
    return Members(members(results))


def spop(database: Database, arguments: Arguments) -> Plan:
    """``SPOP key [count]``."""
    key = database.lookup(arguments[1])
    if len(arguments) == 2:
        return writing(key, "set", PopRandom(seed()), first_member)
    if len(arguments) > 3:
        raise ReplyError(SYNTAX_ERROR)
    return writing(key, "set", PopRandom(seed(), pop_count(arguments[2])), _as_set)


def srandmember(database: Database, arguments: Arguments) -> Plan:
    """``SRANDMEMBER key [count]``."""
    if len(arguments) > 3:
        raise ReplyError(SYNTAX_ERROR)
    return random_members("set", None, database, arguments)


ROWS: Final = (
    Command("sadd", -3, WRITE, *ONE_KEY, sadd, Execution.ELEMENT_WRITE),
    Command("scard", 2, READ, *ONE_KEY, partial(size, "set")),
    Command("sismember", 3, READ, *ONE_KEY, sismember),
    Command("smembers", 2, READ, *ONE_KEY, smembers, Execution.ELEMENT_READ),
    Command("smismember", -3, READ, *ONE_KEY, smismember, Execution.ELEMENT_READ),
    Command("smove", 4, WRITE, *TWO_KEYS, smove),
    Command("spop", -2, WRITE, *ONE_KEY, spop, Execution.ELEMENT_WRITE),
    Command("srandmember", -2, READ, *ONE_KEY, srandmember, Execution.ELEMENT_READ),
    Command("srem", -3, WRITE, *ONE_KEY, srem, Execution.ELEMENT_WRITE),
    scan_row("sscan", "set"),
)
