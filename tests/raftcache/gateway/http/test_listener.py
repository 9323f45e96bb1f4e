"""A paused listener leaves new connections to the next owner of its socket."""

import asyncio
import socket

from raftcache.gateway.http.listener import listen
from tests.support.waiting import BOUND_S


def test_a_pause_lets_the_latest_connection_begin_and_queues_later_connections(monkeypatch):
    monkeypatch.setattr("raftcache.gateway.http.listener.FIRST_REQUEST_SECONDS", 10 * BOUND_S)
    listener = listen("127.0.0.1", 0)
    address = listener.getsockname()

    async def check(next_owner):
        accepted = asyncio.Queue()
        async with await asyncio.start_server(lambda *ends: accepted.put(ends), sock=listener):
            with socket.create_connection(address) as early:
                reader, writer = await accepted.get()
                pausing = asyncio.create_task(listener.pause())
                await asyncio.sleep(0)
                late = socket.create_connection(address)
                early.sendall(b"first request\n")
                assert await reader.readline() == b"first request\n"
                writer.close()
            assert not pausing.done()
            assert not asyncio.get_running_loop().remove_reader(listener), "the loop would spin"
        with late, next_owner.accept()[0] as queued:
            assert queued.getpeername() == late.getsockname()

    with listener.dup() as copy:
        asyncio.run(asyncio.wait_for(check(copy), BOUND_S))


def test_a_pause_does_not_wait_without_a_recent_connection(monkeypatch):
    monkeypatch.setattr("raftcache.gateway.http.listener.FIRST_REQUEST_SECONDS", 10 * BOUND_S)

    with listen("127.0.0.1", 0) as listener:
        assert asyncio.run(asyncio.wait_for(listener.pause(), BOUND_S)) is None
