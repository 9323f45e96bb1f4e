"""Both clients under uWSGI, which forks its workers in C after it has loaded the application."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from importlib.util import find_spec

import pytest

from tests.support.paths import ROOT

pytest_plugins = ["orchestrator.testing"]
pytestmark = [
    pytest.mark.processes,
    pytest.mark.raft_cluster(nodes=1),
    pytest.mark.skipif(not find_spec("pyuwsgi"), reason="pyuwsgi has no wheel for this Python"),
]

REQUESTS = 24
APPLICATION = """
import asyncio, os, threading
from raftcache.client import AsyncClient, Client
from raftcache.client.recipes import Lock

endpoints = os.environ["RAFTCACHE_ENDPOINTS"]
blocking = Client(endpoints, timeout=30, session_ttl=600)
asynchronous = AsyncClient(endpoints, timeout=30, session_ttl=600)
one_loop = threading.Lock()

held = Lock(blocking, "master").acquire()
asyncio.run(asynchronous.set("master", "here", bind=True))

def application(environ, start_response):
    with one_loop:
        second = asyncio.run(asynchronous.incr("second"))
    first = blocking.incr("first")
    start_response("200 OK", [])
    return [f"{first} {second} {blocking.session().id} {held.lost:d}".encode()]
"""


@contextmanager
def uwsgi(folder, endpoints, *options):
    """Run the application, and return its port."""
    (folder / "counters.py").write_text(APPLICATION)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = subprocess.Popen(
            [
                *(sys.executable, "-c", "import sys, pyuwsgi; pyuwsgi.run(sys.argv[1:])"),
                *("--master", "--need-app", "--module", "counters", "--disable-logging"),
                *("--http-socket", f"fd://{listener.fileno()}", *options),
            ],
            env={
                **os.environ,
                "PYTHONPATH": f"{ROOT}:{folder}",
                "RAFTCACHE_ENDPOINTS": ",".join(endpoints),
            },
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        try:
            yield listener.getsockname()[1]
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()


def request(port):
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/")
        return [int(word) for word in connection.getresponse().read().split()]


@pytest.mark.parametrize("threads", [(), ("--threads", "4")], ids=["no threads", "threads"])
def test_every_acknowledged_write_of_a_worker_is_applied(raft_cluster, tmp_path, threads):

    with (
        uwsgi(tmp_path, raft_cluster.endpoints, "--processes", "3", *threads) as port,
        ThreadPoolExecutor(12) as pool,
    ):
        first, second, sessions, lost = zip(*pool.map(request, [port] * REQUESTS), strict=True)

    assert sorted(first) == sorted(second) == list(range(1, REQUESTS + 1))
    assert len(set(sessions)) <= 3, "the threads of a worker share one session"
    assert all(lost), "the lock is the master's"
    with raft_cluster.client() as client:
        assert client.get("first") == client.get("second") == b"%d" % REQUESTS
        assert client.get("master") == b"here"
