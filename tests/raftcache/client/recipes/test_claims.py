"""A process that exits normally releases all its ``@cached`` claims."""

import subprocess
import sys

import pytest

from raftcache.client import Client
from tests.support.memory_node import MemoryNode
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S

PROGRAM = """
import asyncio, multiprocessing, sys, threading
from raftcache.client import AsyncClient, Client
from raftcache.client.client_base import ClientBase
from raftcache.client.recipes import async_cached, cached, outages

endpoint, process, work = sys.argv[1:]
options = {"ttl": 600, "patience": 60, "key": lambda: ""}
kept = []

def connect(kind=Client):
    kept.append(kind(endpoint, timeout=60, session_ttl=600))
    return kept[-1]

def queued_result():
    cached(connect(), wait_for_write=False, **options)(lambda: 1)()

def refused_result():
    cached(connect(), wait_for_write=False, **options)(lambda: bytes(2**21))()

def deletion_in_the_background():
    client = connect()
    ClientBase._delete_later = lambda *_: None  # it has not had its turn yet
    cached(client, **options)(lambda: setattr(outages.Outage, "is_known", True))()

def daemon_thread():
    has_begun = threading.Event()
    function = cached(connect(), **options)(lambda: has_begun.set() or threading.Event().wait())
    threading.Thread(target=function, daemon=True).start()
    has_begun.wait()

def stopped_loop():
    loop = asyncio.new_event_loop()
    @async_cached(connect(AsyncClient), **options)
    async def function():
        loop.stop()
        await asyncio.sleep(600)
    kept.append(loop.create_task(function()))
    loop.run_forever()

work, context = globals()[work], multiprocessing.get_context("fork")
if process == "main":
    work()
elif process == "child":
    child = context.Process(target=work)
    child.start()
    child.join()
    sys.exit(child.exitcode)
else:
    with context.Pool(1) as pool:
        pool.apply(work)
"""
FINISHED = ["queued_result", "refused_result", "deletion_in_the_background"]
UNFINISHED = ["daemon_thread", "stopped_loop"]


@pytest.mark.processes
@pytest.mark.parametrize(
    ("process", "work"),
    [
        *((process, work) for process in ("main", "child") for work in FINISHED + UNFINISHED),
        *(("pool", work) for work in FINISHED),
    ],
)
def test_process_leaves_no_claim(process, work):
    with MemoryNode() as node, Client(node.endpoint, timeout=BOUND_S) as other:
        command = [sys.executable, "-c", PROGRAM, node.endpoint, process, work]
        subprocess.run(command, cwd=ROOT, check=True, timeout=BOUND_S)

        with other.watch(prefix="cached/", from_rev=1) as watch:
            assert watch.next(BOUND_S).key.endswith(b"!")
        claims = [key.endswith(b"!") for key in other.keys("cached/")]
        assert claims == ([False] if work == "queued_result" else [])
