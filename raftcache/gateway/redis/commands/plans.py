"""A plan is what a command does: operations of the native protocol, and how to reply.

Making a plan changes nothing. So the same plan serves a single command, a pipeline, a transaction
and a script. Operations and results are the maps of docs/reference/protocol.md and
docs/internals/gateway-protocol.md.
"""

import re
from collections.abc import Callable, Coroutine, Iterator, Mapping
from itertools import islice
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.client.raw import Condition, Operation, Result, error_of
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, OK, Reply, ReplyError
from raftcache.limits import INT64_MAX, INT64_MIN
from raftcache.operations import ConditionField

from .databases import Database
from .effects import has_writes
from .error_replies import reply_of

Arguments: TypeAlias = list[bytes]
"""A command, with its name first."""
Results: TypeAlias = list[Result]

SYNTAX_ERROR: Final = "ERR syntax error"
NOT_AN_INTEGER: Final = "ERR value is not an integer or out of range"

_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")


class Plan(msgspec.Struct, frozen=True):
    """Operations that are executed in order and atomically, and the reply to their results."""

    operations: list[Operation]
    reply: Callable[[Results], Reply]
    """Gets the results if no operation has failed."""
    expected: Mapping[str, str] | None = None
    """The error texts for error codes of the store."""
    fallback: Callable[[], Coroutine[Any, Any, Reply]] | None = None
    """Executes the command in several requests, if it has exceeded the limits of one request."""
    any_type: bool = False
    """Whether ``reply`` also gets the failures of operations whose keys have another type."""
    returns_old_value: bool = False
    """Whether an option makes the command reply with the value that it overwrites."""
    lock_ms: int = 0
    """The time to live of ``SET NX``, which is repeated if its key expires before the reply."""

    @property
    def writes(self) -> bool:
        """Whether the plan may change anything."""
        return has_writes(self.operations)

    def answer(self, results: Results) -> Reply:
        """Return the reply to the results of the operations."""
        for result in results:
            if not (result["ok"] or (self.any_type and "type" in result)):
                return self._failure(result, results)
        return self.reply(results)

    def _failure(self, result: Result, results: Results) -> Reply:
        if self.expected is not None and result["error"] in self.expected and "type" not in result:
            return ReplyError(self.expected[result["error"]])
        error = error_of(result)
        pairs = zip(self.operations, results, strict=True)
        if any(
            outcome["ok"] and has_writes([op]) and outcome.get("succeeded", True)
            for op, outcome in pairs
        ):
            error.applied = "yes"
        return reply_of(error, writes=self.writes)


Planner: TypeAlias = Callable[[Database, Arguments], Plan]
"""Makes the plan of a command, or raises :class:`ReplyError`."""
Execute: TypeAlias = Callable[[Plan], Any]
"""Executes a plan on a private copy of the keys. Returns its reply, or raises that if an error."""
Computation: TypeAlias = Callable[[Execute, Database, Arguments], Reply]
"""A command whose later plans depend on the replies of earlier ones. It runs like a script."""


def constant(reply: Reply) -> Plan:
    """Return a plan that only replies."""
    return Plan([], lambda _: reply)


def ok(_results: Results) -> Reply:
    """Reply ``OK``."""
    return OK


def condition(key: bytes, field: ConditionField, value: bytes | int) -> Condition:
    """Return the condition that a field of a key has a value."""
    return {"key": key, "field": field, "cmp": "=", "to": value}


def guarded(conditions: list[Condition], plan: Plan, otherwise: Reply) -> Plan:
    """Return a plan that is executed only if the conditions hold."""
    return Plan(
        [{"op": "group", "compare": conditions, "do": plan.operations}],
        lambda results: (
            plan.answer(results[0]["results"]) if results[0]["succeeded"] else otherwise
        ),
    )


def transaction(conditions: list[Condition], plans: list[Plan]) -> Plan:
    """Return the plan of ``EXEC``: the replies of several plans, whose failures undo nothing."""

    def reply(results: Results) -> Reply:
        if not results[0]["succeeded"]:
            return NULL_ARRAY
        return answers_of(plans, iter(results[0]["results"]))

    operations = [operation for plan in plans for operation in plan.operations]
    return Plan([{"op": "group", "compare": conditions, "do": operations}], reply)


def answers_of(plans: list[Plan], results: Iterator[Result]) -> list[Reply]:
    """Return the replies of consecutive plans, which take their results from an iterator."""
    return [plan.answer(list(islice(results, len(plan.operations)))) for plan in plans]


def name_of(arguments: Arguments) -> str:
    """Return the name of a known command, as errors show it."""
    return arguments[0].decode().lower()


def wrong_arity(arguments: Arguments) -> ReplyError:
    """Return the error for too few or too many arguments."""
    return ReplyError(f"ERR wrong number of arguments for '{name_of(arguments)}' command")


def integer(argument: bytes) -> int:
    """Parse a signed 64-bit integer in canonical notation."""
    if not _INTEGER.fullmatch(argument) or not INT64_MIN <= (number := int(argument)) <= INT64_MAX:
        raise ReplyError(NOT_AN_INTEGER)
    return number


def numbered(database: Database, argument: bytes) -> Database:
    """Return the database whose number an argument has."""
    number = integer(argument)
    if not -(2**31) <= number < 2**31:
        raise ReplyError(
            f"ERR value is out of range, value must between {-(2**31)} and {2**31 - 1}"
        )
    return Database(number, database.context)
