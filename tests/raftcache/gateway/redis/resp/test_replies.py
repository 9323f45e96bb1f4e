"""Long replies are encoded in bulk, and have the same bytes as their items one by one."""

from itertools import cycle, islice
from math import inf

import pytest

from raftcache.gateway.redis.resp.replies import (
    ITEMS_PER_PIECE,
    OK,
    Pairs,
    Verbatim,
    encode,
    encode_all,
    encode_in_pieces,
)

STRINGS = [b"", b"%d %b", b"a b\r\n", b"\xff\0", b"x" * 4_095, b"x" * 4_096, b"name"]
SCORES = [0.0, -0.0, inf, -inf, 1.0, -2.5, 0.1, 1e17, 1e16, 5e-324, -1.7976931348623157e308]
COUNTS = [0, 1, 9, 10, ITEMS_PER_PIECE // 2, ITEMS_PER_PIECE + 1]


def one_by_one(replies, protocol):
    return b"".join(encode(reply, protocol) for reply in replies)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("seconds", [SCORES, STRINGS[1:]], ids=["scores", "values"])
def test_pairs_are_flat_in_resp2_and_nested_in_resp3(seconds, count, protocol):
    pairs = Pairs(islice(zip(cycle(STRINGS), cycle(seconds)), count))
    head, pair_head = (2 * count, b"") if protocol == 2 else (count, b"*2\r\n")
    expected = b"*%d\r\n" % head + b"".join(pair_head + one_by_one(p, protocol) for p in pairs)

    assert encode(pairs, protocol) == expected
    assert b"".join(encode_in_pieces(pairs, protocol)) == expected


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize("last", [b"last", OK, Verbatim(b"text"), None, 1], ids=repr)
def test_consecutive_strings_keep_their_types(last, count, protocol):
    replies = [*islice(cycle(STRINGS), count), last]

    assert encode_all(replies, protocol) == one_by_one(replies, protocol)
