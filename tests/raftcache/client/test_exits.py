"""A process with clients can exit, and loses no writes with ``wait=False``."""

import subprocess
import sys

import pytest

from raftcache.client import Client
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

START = """
import asyncio, atexit, gc, multiprocessing, os, sys, threading
from concurrent.futures import ProcessPoolExecutor

def connect(kind="Client"):
    import raftcache.client
    from raftcache.client.connections.blocking import write_queue
    write_queue.COLLECT_MS = write_queue.SEND_MS = 600_000
    return getattr(raftcache.client, kind)(sys.argv[1])

def write(key):
    client.set(key, "1", wait=False)

def write_after_the_main_thread(key):
    def run():
        threading.main_thread().join()
        write(key)
    threading.Thread(target=run).start()
"""
ENDS = {
    "sys.exit": "client = connect(); write('a'); write('b'); sys.exit(3)",
    "exception": "client = connect(); write('a'); write('b'); 1 / 0",
    "earlier exit function": "atexit.register(write, 'b'); client = connect(); write('a')",
    "later exit function": "client = connect(); [atexit.register(write, key) for key in 'ab']",
    "first write in an exit function": (
        "[atexit.register(write, key) for key in 'ab']; client = connect()"
    ),
    "import in an exit function": (
        "atexit.register(lambda: [connect().set(key, '1', wait=False) for key in 'ab'])"
    ),
    "thread": "client = connect(); write('a'); write_after_the_main_thread('b')",
    "dropped client": "client = connect(); write('a'); write('b'); del client; gc.collect()",
    "fork": "client = connect(); write('a'); os.wait() if os.fork() else write('b')",
    "asyncio in an exit function": """
atexit.register(lambda: asyncio.run(client.set("b", "1", wait=False)))
client = connect("AsyncClient")
asyncio.run(client.set("a", "1", wait=False))
""",
}
CHILDREN = """
client = connect()
write(f"import {multiprocessing.current_process().name}")

def fail(key):
    write(key)
    raise ValueError

def write_with_asyncio(key):
    asyncio.run(connect("AsyncClient").set(key, "1", wait=False))

def write_twice(key):
    write(key)
    write_after_the_main_thread(key + " again")

if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[2])
    for target in (write, fail, write_with_asyncio, write_twice, write_after_the_main_thread):
        child = context.Process(target=target, args=[target.__name__])
        child.start()
        child.join()
    with context.Pool(1) as pool:
        pool.map(write, ["pool"])
    with ProcessPoolExecutor(1, context) as executor:
        executor.submit(write, "executor").result()
"""


@pytest.fixture
def keys_after(tmp_path):
    """Return a function that runs a program and returns the keys that it has stored."""

    def run(program, *arguments):
        path = tmp_path / "program.py"
        path.write_text(START + program)
        command = [sys.executable, path, node.endpoint, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=BOUND_S)
        errors = done.stderr.replace(str(path), "").replace(sys.base_prefix, "")
        assert "raftcache" not in errors
        return set(client.keys(as_str=True))

    with MemoryNode() as node, Client(node.endpoint, timeout=BOUND_S) as client:
        yield run


@pytest.mark.parametrize("end", ENDS)
def test_the_end_of_the_interpreter(keys_after, end):
    assert keys_after(ENDS[end]) == {"a", "b"}


@pytest.mark.parametrize(
    "method",
    [pytest.param("fork", marks=pytest.mark.feature("client")), "spawn", "forkserver"],
)
def test_the_end_of_a_child_of_multiprocessing(keys_after, method):
    assert keys_after(CHILDREN, method) >= {
        *("write", "fail", "write_with_asyncio", "write_twice", "write_twice again"),
        *("write_after_the_main_thread", "pool", "executor", "import MainProcess"),
    }


DESTRUCTORS = """
from raftcache.client import AsyncNearCache, NearCache, forks

class AtTheEnd:
    def __init__(self, function):
        self.function = function
    def __del__(self):
        self.function()

def unfinished(block):
    with block:
        yield

def refused(key, call):
    try:
        call()
    except RuntimeError as error:
        assert "the program is exiting" in str(error)
        client.set(key, "1")

from raftcache.client.connections.blocking import worker
worker.EXIT_MS = 600_000
client, closed, unused, asyncio_client = connect(), connect(), connect(), connect("AsyncClient")
near, async_near = NearCache(closed, "near/"), AsyncNearCache(asyncio_client, "near/")
near.get("near/a"), asyncio.run(async_near.get("near/a"))
closed.set("bound", "1", bind=True), closed.set("queued", "1", wait=False), write("a")
jobs, watch = client.queue("jobs"), client.watch("a/")
jobs.get(0.01)
generators = [unfinished(block) for block in (client.lock("lock"), client.watch("a"), async_near)]
[next(generator) for generator in generators]
destructors = [
    AtTheEnd(function)
    for function in (
        closed.close,
        lambda: (unused.set("first", "1"), unused.close(), list(watch)),
        lambda: (refused("no job", jobs.get), refused("no queue", lambda: write("b"))),
    )
]

# The thread must not refer to this module, whose objects would then never be destroyed.
locks, are_held = [forks.process_lock(), near._memory._lock], threading.Event()
source = "[lock.acquire() for lock in locks]; are_held.set(); forever.wait()"
names = {"locks": locks, "are_held": are_held, "forever": threading.Event()}
threading.Thread(target=exec, args=(source, names), daemon=True).start()
are_held.wait()
"""


def test_destructors_and_generators_at_exit_wait_for_no_thread(keys_after):
    """The lock is released, and the bound key is deleted with its session."""
    assert keys_after(DESTRUCTORS) == {"a", "queued", "first", "no job", "no queue"}


def test_destructor_at_exit_does_not_wait_through_an_outage(keys_after, dead_endpoint):
    program = f"""
from raftcache.client import Client
from raftcache.client.connections.blocking import worker
worker.EXIT_MS = 10

class Store:
    def __del__(self):
        try:
            self.cache.get("k")
        except ValueError as error:
            assert "the program is exiting" in str(error)
            self.cache.close()

store = Store()
store.cache = Client({dead_endpoint!r}, timeout=float("inf"))
"""
    assert keys_after(program) == set()
