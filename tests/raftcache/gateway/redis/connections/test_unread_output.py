"""Unread output stays in few pieces, because asyncio may add them all up at each write."""

import socket
from collections import deque
from types import SimpleNamespace

import pytest

from raftcache.gateway.redis.connections import connection
from raftcache.gateway.transports import JOINED_BYTES_MAX, join_small_writes
from tests.support.redis_gateway import command


@pytest.mark.parametrize("sizes", [[100], [1, 3_000], range(1_000, 0, -1)], ids=str)
def test_joined_writes_keep_their_bytes_in_few_pieces(sizes):
    transport = SimpleNamespace(_buffer=deque())
    writes = [bytes([number % 251]) * sizes[number % len(sizes)] for number in range(2_000)]

    for data in writes:
        transport._buffer.append(memoryview(data))
        join_small_writes(transport)
        assert len(transport._buffer) < 60

    assert b"".join(transport._buffer) == b"".join(writes)


@pytest.mark.parametrize(("excess", "pieces"), [(0, 1), (1, 2)])
def test_large_writes_are_not_copied(excess, pieces):
    half = JOINED_BYTES_MAX // 2
    transport = SimpleNamespace(_buffer=deque([bytes(half), bytes(half + excess)]))

    join_small_writes(transport)

    assert len(transport._buffer) == pieces


def test_a_subscriber_that_pauses_gets_all_messages_from_few_pieces(gateway, wire, monkeypatch):
    counts = []

    def join_and_count(transport):
        join_small_writes(transport)
        is_in_pieces = isinstance(transport._buffer, deque)  # Python 3.11 has one bytearray.
        counts.append(len(transport._buffer) if is_in_pieces else 1)

    monkeypatch.setattr(connection, "join_small_writes", join_and_count)
    messages = [bytes(1_000_000)] * 8 + [b"%d" % number for number in range(200)]
    with gateway.wire() as subscriber:
        subscriber.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        subscriber.ask("SUBSCRIBE", "news")

        for message in messages:
            wire.ask("PUBLISH", "news", message)

        assert all(subscriber.read() == command("message", "news", each) for each in messages)
    assert max(counts) < 20
