"""A gateway's client waits longer for distant nodes, and no longer for nodes nearby."""

import asyncio

from raftcache.client import AsyncClient
from raftcache.client.raw import expect_slow_replies
from raftcache.client.requests.response_times import RoutingLimits
from raftcache.settings import DEFAULTS
from tests.support.nowhere import NOWHERE


def test_fast_replies_of_the_nearest_node_do_not_shorten_the_wait_for_a_distant_leader():
    async def check():
        async with AsyncClient(NOWHERE) as client:
            routing = client._transport.routing
            expect_slow_replies(client, 3_000)
            routing.response_times.learn(1)
            assert (routing.response_times.silence_ms, routing.options.search_ms) == (1_500, 3_000)

            expect_slow_replies(client, 2 * DEFAULTS.heartbeat_ms)
            assert routing.options == routing.response_times.options == RoutingLimits()

    asyncio.run(check())
