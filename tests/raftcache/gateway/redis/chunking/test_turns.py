"""The gateway yields to other connections while it encodes a long reply."""

import asyncio

import pytest

from raftcache.gateway.redis.chunking import turns
from raftcache.gateway.redis.resp.replies import OK, Members, NestedMap, Pairs, ReplyError, encode

NAMES = [b"%d" % number for number in range(2_500)]
AGGREGATES = [
    NAMES,
    Members(NAMES),
    dict.fromkeys(NAMES, 1),
    Pairs((name, 0.5) for name in NAMES),
    NestedMap([[b"stream", NAMES]]),
]


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("aggregate", AGGREGATES, ids=lambda reply: type(reply).__name__)
def test_nested_reply_is_encoded_in_several_turns(monkeypatch, aggregate, protocol):
    monkeypatch.setattr(turns, "ENCODED_BYTES_PER_TURN", 1_000)
    reply = [OK, [], aggregate, None, ReplyError("ERR no")]

    async def encode_beside_another_task():
        encoding = asyncio.create_task(turns.encode_in_turns(reply, protocol))
        for _ in range(3):
            await asyncio.sleep(0)
            assert not encoding.done()
        return await encoding

    assert encode(asyncio.run(encode_beside_another_task()), protocol) == encode(reply, protocol)
