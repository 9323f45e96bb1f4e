"""Changes a collection in chunks, if one request is not enough. Each chunk is atomic."""

from typing import Any, Final, TypeAlias

from msgspec.structs import replace

from ....client.raw import Fields, error_of
from ....errors import RequestError, TooLarge
from ....store.collections.actions import (
    ELEMENTS_MAX,
    Pop,
    PopRandom,
    Push,
    Put,
    PutScores,
    Ranks,
    Remove,
    RemoveRange,
)
from ..cluster.backend import Backend
from ..cluster.deadline import Deadline
from ..commands.databases import Database
from ..commands.error_replies import partly_done
from ..commands.plans import Arguments, Plan
from ..resp.replies import Reply, ReplyError

SMALL_ELEMENTS: Final = 1_000
"""A write with more elements waits for the earlier commands of its connection."""
CHUNK_ELEMENTS: Final = 2_500
"""The chunk size of a write that can't be atomic. Larger chunks would delay other clients more."""

_Named: TypeAlias = Push | Put | PutScores | Remove

_POPPED_BYTES: Final = 15 * 1024 * 1024
_LISTS: Final = ("elements", "members", "values", "scores")


def is_small(plan: Plan, database: Database, arguments: Arguments) -> bool:
    """Return whether one request certainly suffices for a write."""
    if not plan.operations:
        return True
    action = plan.operations[0]["action"]
    value_bytes = database.context.value_bytes
    if type(action) is Pop or type(action) is PopRandom:
        return action.count <= min(SMALL_ELEMENTS, max(1, _POPPED_BYTES // value_bytes))
    if type(action) is RemoveRange or len(arguments) > SMALL_ELEMENTS:
        return False
    return 2 * sum(map(len, arguments)) <= value_bytes  # `limits.request` is never less.


def check_atomic(plans: list[Plan]) -> None:
    """Refuse a transaction with a write that needs chunks, so that no ``DEL`` before it runs."""
    actions = [op.get("action") for plan in plans for op in plan.operations]
    for action in actions:
        if isinstance(action, _Named) and any(
            len(getattr(action, name, ())) > ELEMENTS_MAX for name in _LISTS
        ):
            raise ReplyError(
                "EXECABORT Transaction discarded because of: a command names more than"
                f" {ELEMENTS_MAX} elements. Divide it into several commands"
            )


async def run(backend: Backend, plan: Plan, deadline: Deadline) -> Reply:
    """Execute the plan of a write other than a pop."""
    [operation] = plan.operations
    action = operation["action"]
    writer = _Writer(backend, operation, deadline)
    try:
        if isinstance(action, RemoveRange):
            return plan.answer([await writer.remove_range(action)])
        with backend.reservations.reserve({operation["key"]: None}, deadline):
            return plan.answer([await writer.write(action)])
    except RequestError as error:
        if not writer.done:
            raise
        return partly_done("some elements", error)


class _Writer:
    """Sends the chunks of one operation. A result that is a failure has changed nothing."""

    def __init__(self, backend: Backend, operation: Fields, deadline: Deadline) -> None:
        self.done = 0
        """How many elements were written so far."""
        self._backend = backend
        self._deadline = deadline
        self._operation = operation

    async def write(self, action: _Named) -> Fields:
        """Add or remove the elements that an action names."""
        lists = {name: items for name in _LISTS if (items := getattr(action, name, None))}
        total = max(map(len, lists.values()))
        most = total if total <= ELEMENTS_MAX else CHUNK_ELEMENTS
        sums = {"count": 0, "updated": 0}
        while True:
            chunk = {name: items[self.done : self.done + most] for name, items in lists.items()}
            try:
                result = await self._send(replace(action, **chunk))
            except TooLarge:
                if most == 1:
                    raise
                most //= 2
                continue
            if not result["ok"]:
                return result
            self.done += most
            sums = {name: earlier + result[name] for name, earlier in sums.items()}
            if self.done >= total or not result["length"]:
                return result | sums

    async def remove_range(self, action: RemoveRange) -> Fields:
        """Remove the selected elements, beginning with the first."""
        action = replace(action, limit=ELEMENTS_MAX)
        result = await self._send(action)
        if not (result["ok"] and result["more"]):
            return result
        with self._backend.reservations.reserve({self._operation["key"]: None}, self._deadline):
            while result["more"]:
                self.done += result["count"]
                if isinstance(action.selection, Ranks):
                    action = replace(action, selection=_rest(action.selection, result["count"]))
                result = await self._send(action)
        return result | {"count": self.done + result["count"]}

    async def _send(self, action: Any) -> Fields:
        """Execute a chunk, and return its result. Only the first chunk may return a failure.

        Raises:
            RequestError: The chunk has failed.
        """
        [result] = await self._backend.execute(
            [{**self._operation, "action": action}], self._deadline
        )
        if not result["ok"] and (self.done or result["error"] == TooLarge.code):
            raise error_of(result)
        return result


def _rest(ranks: Ranks, count: int) -> Ranks:
    """Return the ranks of the elements that are left when the first ones have been removed."""
    first = ranks.first + count if ranks.first < 0 else ranks.first
    return Ranks(first, ranks.last if ranks.last < 0 else ranks.last - count)
