"""The processes that interpret Lua."""

import asyncio

import pytest

from raftcache.gateway.redis.scripts.workers import StoppedError, Workers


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


def test_close_waits_for_the_process_of_a_script_that_was_cancelled_twice():
    async def main():
        workers, called = Workers(), asyncio.Event()

        async def call(_arguments):
            called.set()
            await asyncio.Future()

        script = asyncio.create_task(workers.run(b"redis.call('ping')", [], [], call))
        await called.wait()
        [process] = workers._busy
        while not script.done():
            script.cancel()
            await asyncio.sleep(0)

        await workers.close()

        assert process.returncode is not None

    asyncio.run(main())
