"""A request that is slow while the cluster answers is not treated as an outage."""

import pytest

from tests.support.redis_cluster import JOBS, mentions, send


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("text", ["LPOS slow 1", "HSCAN slow 0", "MGET" + " slow" * 200])
def test_a_read_that_keeps_timing_out_ends_without_blaming_the_majority(cluster, database, text):
    wire = cluster.connect(database)
    cluster.refuse_until_deadline(mentions("slow"), "timeout", "unknown")
    send(wire, text)
    cluster.await_answered(mentions("slow"))

    reply = cluster.advance_until_reply(wire)

    assert reply.startswith(b"-UNAVAILABLE the cluster did not answer in time")
    assert b"majority" not in reply
