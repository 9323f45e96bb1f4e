"""In a job database, a deadline is extended a few times, or without limit during an outage."""

import asyncio

from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.deadline import EXTENSIONS_MAX
from raftcache.gateway.redis.jobs.callers import Caller


def test_each_chunk_and_each_outage_renews_the_extensions():
    async def check():
        caller = Caller()
        context = CommandContext(1, (caller,))

        def count_extensions():
            return sum(context.extend(timed_out=True, had_outage=False) for _ in range(9))

        assert count_extensions() == EXTENSIONS_MAX
        context.deadline.begin_request()
        assert count_extensions() == EXTENSIONS_MAX
        assert context.extend(timed_out=True, had_outage=True)
        assert count_extensions() == EXTENSIONS_MAX
        caller.leave()
        assert not context.extend(timed_out=True, had_outage=True)

    asyncio.run(check())
