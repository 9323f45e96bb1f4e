"""Checks the installed package on Windows, against the cluster in RAFTCACHE_ENDPOINTS.

    pip install ".[cluster,testing]"
    python tests/windows/check.py [--failover]

With --failover, it prints "kill the leader now", and keeps writing until another node leads.
It writes only keys under `windows-check/`, and imports nothing from the other tests.
"""

import argparse
import asyncio
import json
import secrets
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftcache import AsyncClient, Client
from raftcache.client import NearCache
from raftcache.client.recipes import cached

BOUND_S = 120
OPTIONS = {"timeout": BOUND_S, "session_ttl": BOUND_S}
PREFIX = f"windows-check/{secrets.token_hex(4)}/"
COUNTER = f"{PREFIX}counter"
LARGE_VALUE = bytes(range(256)) * 2_000
SUITE = "def test_without_a_cluster(): pass\ndef test_with_a_cluster(raft_cluster): pass\n"


def say(text):
    print(text, flush=True)  # noqa: T201


def wait_until(condition, what):
    deadline = time.monotonic() + BOUND_S
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain until {what}"
        time.sleep(0.02)


def check_blocking_client():
    with Client.local(**OPTIONS) as client:
        cache = client.namespace(f"{PREFIX}blocking/")
        with cache.watch(prefix="large") as watch, cache.lock("lock") as held:
            cache.set("large", LARGE_VALUE, fence=held.fence)
            assert watch.next(timeout=BOUND_S).key == b"large"
        assert cache.get("large") == LARGE_VALUE
        cache.queue("mail").put("job")
        with cache.queue("mail").get(timeout=BOUND_S) as job:
            assert job.value == b"job"
        with NearCache(cache, "flag") as near:
            assert near.get("flag") is None
            cache.set("flag", "on", wait=False)
            wait_until(lambda: near.get("flag") == b"on", "the near cache has the new value")
        token = cached(cache, ttl=BOUND_S)(secrets.token_hex)
        assert token() == token()
        cache.clear()


async def check_async_client():
    async with AsyncClient.local(**OPTIONS) as client:
        cache = client.namespace(f"{PREFIX}async/")
        async with cache.watch(prefix="large") as watch, cache.lock("lock") as held:
            await cache.set("large", LARGE_VALUE, fence=held.fence)
            assert (await watch.next(timeout=BOUND_S)).key == b"large"
        assert await cache.get("large") == LARGE_VALUE
        await cache.queue("mail").put("job")
        async with await cache.queue("mail").get(timeout=BOUND_S) as job:
            assert job.value == b"job"
        counts = await asyncio.gather(*(cache.incr("count") for _ in range(200)))
        assert sorted(counts) == list(range(1, 201))
        await cache.clear()


def count_blocking(counts, stop):
    with Client.local(**OPTIONS) as client, client.lock(f"{PREFIX}blocking"):
        while not stop.is_set():
            counts.append(client.incr(COUNTER))


async def count_async(counts, stop):
    async with AsyncClient.local(**OPTIONS) as client, client.lock(f"{PREFIX}async"):
        while not stop.is_set():
            counts += await asyncio.gather(*(client.incr(COUNTER) for _ in range(4)))


def wait_for_writes(*writers):
    for counts in writers:
        wanted = len(counts) + 20
        wait_until(lambda: len(counts) >= wanted, "both clients write")  # noqa: B023


def check_failover(kill_leader):
    """Both clients hold a lock and increment one counter. Each number must appear once."""
    blocking, asynchronous = [], []
    stop = threading.Event()
    with Client.local(**OPTIONS) as client, ThreadPoolExecutor() as pool:
        writers = [
            pool.submit(count_blocking, blocking, stop),
            pool.submit(asyncio.run, count_async(asynchronous, stop)),
        ]
        try:
            wait_for_writes(blocking, asynchronous)
            before = client.status()["leader"]
            kill_leader()
            wait_until(lambda: client.status()["leader"] not in (None, before), "a new node leads")
            wait_for_writes(blocking, asynchronous)
        finally:
            stop.set()
            for writer in writers:
                writer.result()
        total = int(client.get(COUNTER))
        assert sorted(blocking + asynchronous) == list(range(1, total + 1))
        client.delete(COUNTER)
    say(f"ok: both clients counted to {total} through a failover")


def check_clients():
    check_blocking_client()
    say("ok: Client")
    for new_loop in (asyncio.new_event_loop, asyncio.SelectorEventLoop):
        with asyncio.Runner(loop_factory=new_loop) as runner:
            runner.run(check_async_client())
            say(f"ok: AsyncClient on {type(runner.get_loop()).__name__}")
    wait_until(lambda: threading.active_count() == 1, "the threads of the clients have ended")


def refusal_of(folder, exit_code, *arguments):
    """Run a module that needs a local cluster, and return its output."""
    done = subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=folder,
        input="",
        capture_output=True,
        text=True,
        check=False,
    )
    output = done.stdout + done.stderr
    assert done.returncode == exit_code, output
    assert "WSL" in output, output
    assert "container" in output, output
    assert "Traceback" not in output, output
    return output


def check_plugin_and_command():
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "test_suite.py").write_text(SUITE)
        assert "1 passed, 1 error" in refusal_of(folder, 1, "pytest")
        explicitly = refusal_of(folder, 1, "pytest", "-p", "raftcache_orchestrator.testing")
        assert "1 passed, 1 error" in explicitly
        document = json.loads(refusal_of(folder, 69, "raftcache_orchestrator.cli", "up", "--json"))
        assert document["error"] == "unsupported_system"
    say("ok: pytest runs, and the fixture and the command name WSL and the container")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--failover", action="store_true", help="wait for a new leader")
    options = parser.parse_args()
    check_clients()
    if options.failover:
        check_failover(lambda: say("kill the leader now"))
    check_plugin_and_command()
    say("PASSED")


if __name__ == "__main__":
    main()
