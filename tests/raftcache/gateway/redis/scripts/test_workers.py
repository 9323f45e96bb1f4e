"""The processes that interpret Lua."""

import asyncio
import contextlib
import ctypes
import os
import select
import signal
import socket
from functools import partial

import psutil
import pytest

from raftcache.gateway.redis.scripts import program
from raftcache.gateway.redis.scripts.messages import Answer, Compile, Progress, Run, Script
from raftcache.gateway.redis.scripts.workers import StoppedError, Workers
from tests.support.lua import needs_lua
from tests.support.waiting import BOUND_S, wait_until

pytestmark = needs_lua


async def run(workers, source, answer):
    """Run a script. ``answer`` gets the questions of its process."""
    order = Run([[Script("", 0, [], [], False)]], {"": source}, [], [], [], 100, True)
    async with workers.take() as worker:
        worker.progress[Progress.LIMIT] = 1
        return await worker.call(order, answer)


def test_no_process_is_started_for_a_script_that_arrives_during_or_after_the_close():
    async def main():
        workers = Workers()
        waiting = asyncio.create_task(workers.compile(b"return 1"))
        await asyncio.sleep(0)

        await workers.close()

        for script in (waiting, workers.compile(b"return 1")):
            with pytest.raises(StoppedError, match="the gateway is stopping"):
                await script

    asyncio.run(main())


@pytest.mark.slow
def test_close_waits_for_the_process_of_a_script_that_was_cancelled_twice():
    async def main():
        workers, called = Workers(), asyncio.Event()

        async def call(_arguments):
            called.set()
            await asyncio.Future()

        script = asyncio.create_task(run(workers, b"redis.call('info')", call))
        await called.wait()
        [worker] = workers._busy
        while not script.done():
            script.cancel()
            await asyncio.sleep(0)

        await workers.close()

        assert worker.process.returncode is not None

    asyncio.run(main())


@contextlib.asynccontextmanager
async def started():
    """Yield a pool, and its only worker."""
    workers = Workers()
    try:
        await workers.compile(b"")
        workers._idle.put_nowait(worker := workers._idle.get_nowait())
        yield workers, worker
    finally:
        await workers.close()


@pytest.mark.slow
@pytest.mark.parametrize("is_unread", [False, True], ids=["before a reply", "with a reply unread"])
def test_a_script_whose_process_is_killed_during_a_command_is_stopped(is_unread):
    async def main():
        async with started() as (workers, worker):

            async def call(_arguments):
                if is_unread:
                    os.kill(worker.process.pid, signal.SIGSTOP)
                    asyncio.get_running_loop().call_soon(worker.kill)
                else:
                    worker.kill()
                    await worker.process.wait()
                return Answer(b"+OK\r\n")

            with pytest.raises(StoppedError, match="it was killed"):
                await run(workers, b"redis.call('info') while true do end", call)

    asyncio.run(main())


@pytest.mark.slow
def test_a_process_ends_quietly_if_the_gateway_dies_with_a_message_unread(capfd):
    async def main():
        async with started() as (_, worker):
            channel = worker._channel
            asyncio.get_running_loop().remove_reader(channel)
            await worker.send(Compile(b""))
            poll = select.poll()
            poll.register(channel, select.POLLIN)
            assert poll.poll(BOUND_S * 1_000)
            with socket.socket() as other:  # closes the connection, but leaves a valid descriptor
                os.dup2(other.fileno(), channel.fileno(), inheritable=False)
            return await worker.process.wait()

    assert (asyncio.run(main()), capfd.readouterr().err) == (0, "")


@pytest.mark.slow
def test_a_process_starts_without_memfd_create(monkeypatch):
    async def main():
        async with started() as (workers, _):
            return await run(workers, b"return 7", None)

    monkeypatch.delattr(os, "memfd_create", raising=False)
    assert asyncio.run(main()).replies == [[7]]


@pytest.mark.slow
def test_a_process_outlasts_a_sigterm_for_all_processes_of_the_gateway():
    async def main():
        async with started() as (_, worker):
            os.kill(worker.process.pid, signal.SIGTERM)
            return await worker.call(Compile(b"return 7"), None)

    assert asyncio.run(main()).replies == [[None]]


@pytest.mark.slow
def test_a_process_gets_neither_the_secrets_nor_the_sockets_of_the_gateway(monkeypatch):
    async def main():
        async with started() as (_, worker):
            process = psutil.Process(worker.process.pid)
            assert "DATABASE_PASSWORD" not in process.environ()
            # psutil 6 renamed this method.
            connections = getattr(process, "net_connections", None) or process.connections
            assert connections("tcp") == []

    monkeypatch.setenv("DATABASE_PASSWORD", "secret")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.set_inheritable(True)
        asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command_line", "cause"),
    [
        (lambda _: ["/no/such/python"], "No such file"),
        (lambda _: ["false"], "Lua has ended with code 1"),
        (lambda _: os.no_such_function, "AttributeError"),
    ],
)
def test_a_failed_start_names_its_cause_and_the_next_script_tries_again(
    monkeypatch, command_line, cause
):
    async def main():
        workers = Workers()
        with monkeypatch.context() as patch:
            patch.setattr(program, "command_line", command_line)
            with pytest.raises(StoppedError, match=f"could not start a Lua process: {cause}"):
                await workers.compile(b"")
        assert await workers.compile(b"") is None
        await workers.close()

    asyncio.run(main())


@pytest.fixture
def adopted_orphans():
    """Let this process adopt orphans, as the first process of a container does."""
    set_child_subreaper = partial(ctypes.CDLL(None).prctl, 36)
    set_child_subreaper(1, 0, 0, 0)
    yield
    set_child_subreaper(0, 0, 0, 0)


@pytest.mark.slow
@pytest.mark.usefixtures("adopted_orphans")
@pytest.mark.parametrize("killer", ["gateway", "kernel"])
def test_a_killed_process_leaves_no_reconnaissance_run_behind(monkeypatch, killer):
    stall = f"lambda: (os.closerange(0, 3), time.sleep({BOUND_S}))"
    stall_children = f"import os, time; os.register_at_fork(after_in_child={stall})"
    monkeypatch.setattr(program, "_RUN_LAUNCHER", f"{stall_children}; {program._RUN_LAUNCHER}")
    source = b"for n = 99, 10, -1 do redis.call('get', n) end"

    async def find_nothing(request):
        nothing = {"ok": True, "found": False, "mod_rev": 0, "items": [], "more": False}
        return Answer([nothing] * len(request.operations))

    async def main():
        async with started() as (workers, worker):
            process = psutil.Process(worker.process.pid)
            script = asyncio.create_task(run(workers, source, find_nothing))
            await asyncio.to_thread(wait_until, process.children)
            [child] = process.children()

            (worker if killer == "gateway" else process).kill()

            with pytest.raises(StoppedError, match="it was killed"):
                await script
            assert not child.is_running()  # A zombie counts as running.

    asyncio.run(main())
