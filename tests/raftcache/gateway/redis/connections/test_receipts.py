"""A reply counts as delivered only when all its bytes have left the gateway's host."""

import asyncio
import socket
from dataclasses import dataclass

import pytest

from raftcache.gateway.redis.connections.receipts import Receipts
from tests.support.waiting import BOUND_S


@dataclass
class Transport:
    extra: dict
    buffered: int = 0

    def get_extra_info(self, name):
        return self.extra.get(name)

    def get_write_buffer_size(self):
        return self.buffered

    def is_closing(self):
        return False


@pytest.mark.parametrize("layer", ["TLS", "below TLS"])
def test_one_buffered_byte_delays_the_receipt(layer):
    async def main(connection):
        below = Transport({"socket": connection})
        tls = Transport({"socket": connection, "tcp_transport": below})
        full = tls if layer == "TLS" else below
        receipts, delivered = Receipts(tls), asyncio.Future()
        receipts.written_bytes, full.buffered = 100, 1

        receipts.add(delivered.set_result)

        assert not delivered.done()
        full.buffered = 0
        assert await asyncio.wait_for(delivered, BOUND_S)

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as connection,
    ):
        asyncio.run(main(connection))
