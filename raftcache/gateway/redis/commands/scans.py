"""Executes ``SCAN`` so that any gateway can have begun the scan, and can continue it."""

from functools import partial

from ..backend import Backend
from ..replies import Reply
from .databases import Database
from .large import at_once
from .plans import Arguments, Plan
from .server.state import ClientState, Wait


def needs_cursor(client: ClientState, arguments: Arguments, position: int = 1) -> Wait:
    """Fetch the cursor from the nodes, if this gateway lacks it."""
    return partial(client.session.database.shared.cursors.fetch, arguments[position])


async def run(backend: Backend, plan: Plan, database: Database, arguments: Arguments) -> Reply:
    """Reply with a page when the nodes have its cursor."""
    reply = await at_once(backend, plan, database, arguments)
    await database.shared.cursors.wait_until_shared()
    return reply
