"""A read that needs several replies of the node returns what a single reply would."""

import pytest

from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.redis_gateway import command

MIB = 1024 * 1024


def test_a_limit_counts_the_elements_of_all_chunks(cluster):
    wire = cluster.wire
    members = [b"%06d" % number for number in range(ELEMENTS_MAX + 10)]
    wire.ask("ZADD", "a", *(part for member in members for part in (0, member)))
    ranges = {
        "ZRANGEBYSCORE a -inf +inf": members,
        "ZREVRANGEBYSCORE a +inf -inf": members[::-1],
        "ZRANGEBYLEX a - +": members,
    }

    for text, ordered in ranges.items():
        for count in (ELEMENTS_MAX, ELEMENTS_MAX + 1):
            reply = wire.ask(*text.split(), "LIMIT", 2, count)
            assert reply.split() == command(*ordered[2 : 2 + count]).split(), text


@pytest.mark.parametrize("count", [ELEMENTS_MAX, ELEMENTS_MAX + 1])
def test_a_search_counts_the_matches_of_all_chunks(cluster, count):
    cluster.wire.ask("RPUSH", "a", *["x"] * (ELEMENTS_MAX + 10))

    reply = cluster.wire.ask("LPOS", "a", "x", "RANK", 3, "COUNT", count)

    assert reply.split()[1:] == [b":%d" % position for position in range(2, 2 + count)]


def test_a_large_read_sees_one_revision_beside_a_writer(cluster):
    elements = [bytes([number]) * MIB for number in range(20)]
    cluster.wire.ask("RPUSH", "a", *elements)
    cluster.before(lambda request: "mod_rev" in request, {"op": "delete", "key": b"redis/0/a"})

    assert cluster.wire.ask("LRANGE", "a", 0, -1) == command(*elements)
    assert cluster.names == []
