"""Delivers fewer new entries if the requested entries do not fit into the memory.

``XREADGROUP`` without ``COUNT`` asks for the whole backlog. Only consumers can shrink the backlog,
so a retry of the same delivery would never succeed. The other entries stay new for the next poll.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from msgspec.structs import replace

from ....client.raw import Fields
from ....errors import Overloaded, OverQuota
from ..cluster.deadline import Deadline
from ..commands.effects import flattened, takes_new_entries
from ..commands.plans import Results
from .busy_keys import BusyKeys

COUNTS: Final = (1_000, 10)
"""The counts to try after a refusal, in this order."""
REMEMBERED_SECONDS: Final = 60.0


def group_of(delivery: Fields) -> tuple[bytes, bytes]:
    """Return the key and the consumer group of a delivery."""
    return delivery["key"], delivery["action"].group


class SmallerDeliveries:
    """Remembers the groups whose backlog was refused, because each attempt locks the database."""

    def __init__(self) -> None:
        self._refused = BusyKeys(REMEMBERED_SECONDS)

    def note_remaining(self, delivery: Fields, remaining: int) -> None:
        """Keep the deliveries of a refused group small until its backlog has ended."""
        if self._was_refused(delivery):
            self._refused.remember(group_of(delivery), remaining)

    async def write(
        self,
        execute: Callable[[list[Fields]], Awaitable[Results]],
        operations: list[Fields],
        deadline: Deadline,
    ) -> Results:
        """Execute the write of a poll. Only its smallest version waits for memory."""
        deliveries = [*filter(takes_new_entries, flattened(operations))]
        if any(map(self._was_refused, deliveries)):
            operations = _limited(operations, COUNTS[0])
        for count in COUNTS:
            if (smaller := _limited(operations, count)) == operations:
                continue
            deadline.waits_for_memory = False
            try:
                return await execute(operations)
            except (Overloaded, OverQuota) as error:
                if error.applied != "no":
                    raise
            finally:
                deadline.waits_for_memory = True
            for delivery in deliveries:
                self._refused.remember(group_of(delivery), count)
            operations = smaller
        return await execute(operations)

    def _was_refused(self, delivery: Fields) -> bool:
        return self._refused.length_of(group_of(delivery)) > 0


def _limited(operations: list[Fields], count: int) -> list[Fields]:
    """Return operations that deliver at most ``count`` new entries from each stream."""

    def limited(operation: Fields) -> Fields:
        if "do" in operation:
            return operation | {"do": _limited(operation["do"], count)}
        if not takes_new_entries(operation):
            return operation
        action = operation["action"]
        return operation | {"action": replace(action, limit=min(action.limit or count, count))}

    return [*map(limited, operations)]
