"""A job is requeued if its record may have been dropped before its delivery became known."""

import asyncio
from itertools import permutations
from unittest.mock import Mock

import pytest

from raftcache.gateway.redis.blocking.kept_pops import Arrivals, KeptPop, KeptPops

pytestmark = pytest.mark.feature("redis")

DROPPED = [Arrivals(1, 2), Arrivals(3, 4), Arrivals(0, 6)]


@pytest.mark.parametrize("dropped", list(permutations(DROPPED)))
@pytest.mark.parametrize(("written_at", "is_acknowledged"), [(5, False), (7, True)])
def test_the_latest_dropped_write_counts_in_any_order(dropped, written_at, is_acknowledged):
    """Each connection drops its writes at its own time, so an older write may come last."""
    resolve, link = Mock(), Mock()
    pops = KeptPops(Mock(), resolve)

    async def deliver_and_pop_again():
        pops.keep(KeptPop(1, link, window_start=written_at), seconds=60)
        pops.acknowledge(link)

    for arrivals in dropped:
        pops.on_dropped(arrivals)
    asyncio.run(deliver_and_pop_again())

    resolve.assert_called_once_with(1, is_acknowledged)
