"""Passes the idle Lua processes of a stopped gateway to the next gateway of the same test module.

Starting a Lua process takes ten times as long as starting a gateway in a thread. Tests that need a
new process belong in a module that does not share its processes.
"""

import asyncio
import subprocess
from contextlib import ExitStack

import pytest

from raftcache.gateway.redis.scripts import workers

from .waiting import async_wait_until


class _Process:
    """Like a process of asyncio, but not bound to an event loop."""

    def __init__(self, process):
        self._process = process
        self.pid = process.pid

    @property
    def returncode(self):
        return self._process.poll()

    async def wait(self):
        await async_wait_until(lambda: self.returncode is not None, "the Lua process ends")
        return self.returncode


class SharedLuaProcesses(ExitStack):
    """Shares the processes until the end of its ``with`` block, and then kills them."""

    def __init__(self):
        super().__init__()
        self._idle = []
        start, close = workers._start, workers.Workers.close

        async def reuse_or_start(code):
            try:
                return workers.Worker(*self._idle.pop())
            except IndexError:
                return await start(code)

        async def keep_and_close(pool):
            await self._take_idle_workers(pool)
            await close(pool)

        patches = self.enter_context(pytest.MonkeyPatch.context())
        patches.setattr(asyncio, "create_subprocess_exec", self._spawn)
        patches.setattr(workers, "_start", reuse_or_start)
        patches.setattr(workers.Workers, "close", keep_and_close)

    async def _spawn(self, *command, **options):
        process = self.enter_context(subprocess.Popen(command, **options))  # noqa: ASYNC220
        self.callback(process.kill)
        return _Process(process)

    async def _take_idle_workers(self, pool):
        while not pool._idle.empty():
            worker = pool._idle.get_nowait()
            if not isinstance(worker, workers.Worker):
                continue
            if worker.has_ended or not isinstance(worker.process, _Process):
                await worker.end()
            else:
                worker._loop.remove_reader(self.enter_context(worker._channel))
                self._idle.append((worker.process, worker._channel, worker.progress))
