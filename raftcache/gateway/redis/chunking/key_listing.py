"""Executes ``KEYS``, which lists its keys in as many pages as it needs."""

import contextlib
from functools import partial

from ....client.raw import Fields
from ....errors import Compacted
from ..cluster.backend import Backend
from ..cluster.deadline import Deadline
from ..commands.databases import Database
from ..commands.error_replies import check_reply_size
from ..commands.listing import names_in
from ..commands.patterns import Pattern
from ..commands.plans import Plan
from ..limits import ELEMENT_OVERHEAD_BYTES, TRANSACTION_REPLY_BYTES_MAX
from ..resp.replies import Reply


async def run(
    backend: Backend, plan: Plan, database: Database, pattern: Pattern, deadline: Deadline
) -> Reply:
    """Execute the plan of ``KEYS``."""
    page = await backend.request(plan.operations[0], deadline)
    if not page["more"]:
        return plan.answer([page])
    del page
    async with backend.large_read(deadline):
        list_all = partial(_all_keys, backend, plan.operations[0], database, pattern, deadline)
        with contextlib.suppress(Compacted):  # A flush may have removed the keys listed so far.
            return await list_all(at_one_revision=True)
        return await list_all(at_one_revision=False)


async def _all_keys(
    backend: Backend,
    first: Fields,
    database: Database,
    pattern: Pattern,
    deadline: Deadline,
    *,
    at_one_revision: bool,
) -> Reply:
    """Return the names that match ``pattern``, reading all pages at the first page's revision.

    If that revision is compacted meanwhile, the listing continues at the current revision.

    Raises:
        Compacted: The revision was compacted, and ``at_one_revision`` forbids continuing.
    """
    operation = dict(first)
    found: list[bytes] = []
    size = 0
    while True:
        try:
            result = await backend.request(operation, deadline)
        except Compacted:
            if at_one_revision:
                raise
            del operation["at_rev"]
            continue
        names = [*filter(pattern.matches, names_in(database, result))]
        found += names
        size += sum(map(len, names)) + ELEMENT_OVERHEAD_BYTES * len(names)
        check_reply_size(size, TRANSACTION_REPLY_BYTES_MAX, "use SCAN")
        if not result["more"]:
            return found
        operation["after"] = result["items"][-1]["key"]
        operation["at_rev"] = result["at_rev"]
