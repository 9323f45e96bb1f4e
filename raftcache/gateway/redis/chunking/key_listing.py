"""Executes ``KEYS``, which lists its keys in as many pages as it needs.

The pages must show one revision. The history serves that revision without a log entry, but bulk
commits, large flushes and many small writes compact it. The listing then begins again in a
read-only transaction, for which the nodes keep the changed keys.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial

from raftcache.client.raw import Operation, Result, error_of
from raftcache.errors import Compacted, Conflict, TooLarge, Unsupported
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.error_replies import check_reply_size
from raftcache.gateway.redis.commands.listing import names_in
from raftcache.gateway.redis.commands.patterns import Pattern
from raftcache.gateway.redis.commands.plans import Plan
from raftcache.gateway.redis.limits import ELEMENT_OVERHEAD_BYTES, TRANSACTION_REPLY_BYTES_MAX
from raftcache.gateway.redis.resp.replies import Reply

from .atomic import NO_TRANSACTIONS
from .large_transactions import ATTEMPTS_MAX, LargeTransaction


async def run(
    backend: Backend, plan: Plan, database: Database, pattern: Pattern, context: CommandContext
) -> Reply:
    """Execute the plan of ``KEYS``."""
    page = await _read_page(backend, plan.operations[0], pattern, context)
    if not page["more"]:
        return plan.answer([page])
    listing = _Listing(backend, plan.operations[0], database, pattern, context)
    if backend.can_start_large_read:  # Commands that wait must not hold a page each.
        listing.first_page = page
    del page
    async with backend.large_read(context):
        with contextlib.suppress(Compacted):
            return await listing.from_history()
        with contextlib.suppress(*NO_TRANSACTIONS):
            for _ in range(ATTEMPTS_MAX):
                with contextlib.suppress(Conflict):
                    return await listing.in_transaction()
        return await listing.without_snapshot()


async def _read_page(
    backend: Backend, operation: Operation, pattern: Pattern, context: CommandContext
) -> Result:
    """Read a page. The leader leaves out most keys that can't match."""
    if pattern.infix:
        # Compatibility with 1.1.0: it lacks this field. The text may also exceed `limits.request`.
        with contextlib.suppress(Unsupported, TooLarge):
            return await backend.request(operation | {"containing": pattern.infix}, context)
    return await backend.request(operation, context)


class _Listing:
    """The ways to list the names that match ``pattern``. ``first`` reads the first page."""

    def __init__(
        self,
        backend: Backend,
        first: Operation,
        database: Database,
        pattern: Pattern,
        context: CommandContext,
    ) -> None:
        self.first_page: Result | None = None
        """The result of ``first``, if :meth:`from_history` need not read it again."""
        self._backend = backend
        self._first = first
        self._database = database
        self._pattern = pattern
        self._context = context
        self._read = partial(_read_page, backend, pattern=pattern, context=context)

    async def from_history(self) -> Reply:
        """Read all pages at the revision of the first page.

        Raises:
            Compacted: The history no longer has that revision.
        """
        revision: Operation = {}

        async def read(operation: Operation) -> Result:
            page, self.first_page = self.first_page, None
            if page is None:
                page = await self._read(operation | revision)
            revision["at_rev"] = page["at_rev"]
            return page

        return await self._names(read)

    async def in_transaction(self) -> Reply:
        """Read all pages in a read-only transaction.

        Raises:
            Conflict: A large flush, or too many changes, have aborted the transaction.
        """
        databases = [self._database.number]
        transaction = LargeTransaction(self._backend, databases, self._context, writes=False)

        async def read(operation: Operation) -> Result:
            [page] = await transaction.read([operation])
            if not page["ok"]:
                raise error_of(page)
            return page

        return await transaction.run(lambda _: self._names(read))

    async def without_snapshot(self) -> Reply:
        """Read each page at the current revision. This always ends, like a ``SCAN``."""
        return await self._names(self._read)

    async def _names(self, read: Callable[[Operation], Awaitable[Result]]) -> Reply:
        found: list[bytes] = []
        size = 0
        page: Result | None = await read(self._first)
        while page is not None:
            if page["more"]:  # The leader lists the next page while this page is filtered.
                following = self._first | {"after": page["items"][-1]["key"]}
                page, names = await asyncio.gather(read(following), self._take_matches(page))
            else:
                names = await self._take_matches(page)
                page = None
            found += names
            size += sum(map(len, names)) + ELEMENT_OVERHEAD_BYTES * len(names)
            check_reply_size(size, TRANSACTION_REPLY_BYTES_MAX, "use SCAN")
        return found

    async def _take_matches(self, page: Result) -> list[bytes]:
        """Return the matching names of a page, and free its items."""
        await asyncio.sleep(0)  # The client sends its requests in the next iteration of the loop.
        names = names_in(self._database, page)
        del page["items"]
        return list(filter(self._pattern.matches, names))
