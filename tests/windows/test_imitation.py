"""What can be tested of Windows without Wine. wine.sh runs a real Python for Windows."""

import asyncio
import os
import socket
import subprocess
import sys
from contextlib import closing

import pytest

from raftcache.common.system import socket_readers
from tests.support.memory_node import MemoryNode
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until

from .imitation import LoopWithoutReaders


@pytest.mark.processes
def test_the_clients_work_the_plugin_loads_and_commands_name_wsl_and_the_container():
    with MemoryNode() as node:
        done = subprocess.run(
            [sys.executable, "-m", f"{__package__}.imitation"],
            cwd=ROOT,
            env={**os.environ, "RAFTCACHE_ENDPOINTS": node.endpoint},
            capture_output=True,
            text=True,
            check=False,
        )

    assert done.returncode == 69, done.stderr
    assert "ok: AsyncClient on LoopWithoutReaders" in done.stdout
    assert "WSL" in done.stderr
    assert "container" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("is_readable", [False, True])
@pytest.mark.parametrize("ending", ["stop", "closed loop"])
def test_a_thread_reports_a_socket_until_it_is_read_and_ends(monkeypatch, ending, is_readable):
    monkeypatch.setattr(socket_readers, "CHECK_SECONDS", 3_600 if ending == "stop" else 0.05)
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    received = asyncio.Queue()
    with ours, theirs, closing(LoopWithoutReaders()) as loop:
        callbacks = {ours.fileno(): lambda: received.put_nowait(ours.recv(1))}
        readers = socket_readers.SocketReaders(loop, callbacks)
        readers.start()
        thread = readers._thread
        theirs.send(b"ab")
        for expected in (b"a", b"b"):
            assert loop.run_until_complete(asyncio.wait_for(received.get(), BOUND_S)) == expected
        if is_readable:
            theirs.send(b"c")

        if ending == "stop":
            readers.stop()
            loop.run_until_complete(asyncio.sleep(0))
        else:
            loop.close()

        wait_until(lambda: not thread.is_alive())
        assert received.empty()
