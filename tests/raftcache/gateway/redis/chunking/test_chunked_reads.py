"""A chunked read returns the same result as a read that fits into one reply."""

import pytest
from msgspec.structs import replace

from raftcache.store.apply import elements
from tests.support.redis_gateway import command

MIB = 1024 * 1024
CHUNK_BYTES = 100
LENGTH = 300
COUNTS = [1, LENGTH // 2, LENGTH - 3, LENGTH - 2, LENGTH]
"""The tests skip two elements, so the last counts are around the number of remaining elements."""


@pytest.fixture
def chunks(cluster, monkeypatch):
    """Make the node's replies small; return a list that receives the chunks."""
    context = cluster.store.server.store._context
    monkeypatch.setattr(elements, "BATCH_BYTES_MAX", CHUNK_BYTES)
    monkeypatch.setattr(context, "limits", replace(context.limits, page_bytes=CHUNK_BYTES))
    return cluster.record_replies(lambda request: "reader" in request)


@pytest.mark.parametrize(
    ("text", "step"),
    [
        ("ZRANGEBYSCORE a -inf +inf", 1),
        ("ZREVRANGEBYSCORE a +inf -inf", -1),
        ("ZRANGEBYLEX a - +", 1),
    ],
)
def test_a_limit_counts_the_elements_of_all_chunks(cluster, chunks, text, step):
    members = [b"%040d" % number for number in range(LENGTH)]
    cluster.wire.ask("ZADD", "a", *(part for member in members for part in (0, member)))

    for count in COUNTS:
        reply = cluster.wire.ask(*text.split(), "LIMIT", 2, count)
        assert reply == command(*members[::step][2 : 2 + count])
    assert any(chunk["more"] for chunk in chunks)


def test_a_search_counts_the_matches_of_all_chunks(cluster, chunks):
    cluster.wire.ask("RPUSH", "a", *["x"] * LENGTH)

    for count in COUNTS:
        reply = cluster.wire.ask("LPOS", "a", "x", "RANK", 3, "COUNT", count)
        assert reply.split()[1:] == [b":%d" % position for position in range(2, LENGTH)[:count]]
    assert any(chunk["more"] for chunk in chunks)


@pytest.mark.slow
def test_a_large_read_sees_one_revision_beside_a_writer(cluster):
    values = [bytes([number]) * MIB for number in range(20)]
    cluster.wire.ask("RPUSH", "a", *values)
    cluster.before(lambda request: "mod_rev" in request, {"op": "delete", "key": b"redis/0/a"})

    assert cluster.wire.ask("LRANGE", "a", 0, -1) == command(*values)
    assert cluster.names == []
