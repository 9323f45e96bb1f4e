"""Executes ``FLUSHDB`` and ``FLUSHALL`` outside transactions, with any number of keys."""

import asyncio
from typing import Final

from ....client import raw
from ....client.raw import Fields
from ....errors import RequestError, Unsupported
from ..backend import Backend
from ..replies import OK, Reply
from .databases import Database
from .large import partly_done
from .plans import Arguments, Plan

SCRIPT_SECONDS_MAX: Final = 1.0
"""How long a flush waits for earlier scripts. They take several round trips, so it would overtake
them, and a test that kills its workers and then flushes would find their keys."""


async def run(backend: Backend, plan: Plan, database: Database, _: Arguments) -> Reply:
    """Flush the databases of a plan, in one request unless the nodes refuse that."""
    if outcomes := database.shared.script_outcomes:
        await asyncio.wait([*outcomes], timeout=SCRIPT_SECONDS_MAX)
    try:
        left = await _send(backend, plan.operations, flush=True)
    except Unsupported:
        left = plan.operations
    if not left:
        return OK
    has_deleted = len(left) < len(plan.operations)
    try:
        # Compatibility with 0.2.0: its nodes lack flushes, and delete 10,000 keys at once.
        left = await _send(backend, left)
        has_deleted = True
        for deletion in left:
            await raw.flush_in_parts(deletion["prefix"], backend.request)
    except RequestError as error:
        if not has_deleted:
            raise
        return partly_done("some keys", error)
    return OK


async def _send(backend: Backend, deletions: list[Fields], **options: bool) -> list[Fields]:
    """Execute deletions of prefixes together, and return those that were refused."""
    operations = [deletion | options for deletion in deletions]
    try:
        reply = await backend.request("group", {"do": operations}, writes=True)
    except RequestError as error:
        if error.applied == "yes":  # The lost result may have been a refusal.
            error.applied = "unknown"
        raise
    results = zip(deletions, reply["results"], strict=True)
    return [deletion for deletion, result in results if not result["ok"]]
