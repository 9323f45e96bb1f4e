"""The web services of docs/examples, under their servers, while the leader is killed."""

import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http import HTTPStatus

import pytest
from fastapi.testclient import TestClient

from orchestrator.testing import RaftCluster
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

from .sources import commands, example

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes

NAMES = ["flask_service", "fastapi_service"]


@contextmanager
def server(name: str, endpoints: list[str]) -> Iterator[str]:
    """Start a service by the command at its top, on a free port; return its address."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = str(probe.getsockname()[1])
    (command,) = [line for line in commands(f"{name}.py") if f"{name}:app" in line]
    process = subprocess.Popen(
        [sys.executable, *shlex.split(command.removesuffix(" &"))[1:]],
        cwd=ROOT,
        env={
            **os.environ,
            "RAFTCACHE_ENDPOINTS": ",".join(endpoints),
            "GUNICORN_CMD_ARGS": f"--bind 127.0.0.1:{port}",
            "UVICORN_PORT": port,
        },
        start_new_session=True,
    )
    try:
        yield f"http://127.0.0.1:{port}"
        process.terminate()
        process.wait()
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def buy(address: str) -> int:
    """Buy a ticket. Try again while the service is starting or unavailable."""

    def attempt() -> int | None:
        try:
            with urllib.request.urlopen(f"{address}/tickets", b"") as answer:  # noqa: S310 - ours
                return json.load(answer)["ticket"]
        except urllib.error.HTTPError as error:
            error.close()
            if error.code != HTTPStatus.SERVICE_UNAVAILABLE:
                raise
        except OSError:
            pass
        return None

    return wait_until(attempt, "a ticket is sold", pause_s=0.05)


@pytest.mark.parametrize("name", NAMES)
def test_no_ticket_is_sold_twice_when_the_leader_dies(name: str, raft_cluster: RaftCluster) -> None:
    with server(name, raft_cluster.endpoints) as address, ThreadPoolExecutor(6) as pool:
        assert buy(address) == 1
        bought = [pool.submit(buy, address) for _ in range(30)]
        bought[5].result()
        raft_cluster.kill_leader()
        numbers = [ticket.result() for ticket in bought]

    assert len(set(numbers)) == 30


def test_the_fastapi_service_works_with_several_test_clients(raft_cluster: RaftCluster) -> None:
    """Each test client has its own event loop. Outside a ``with`` block, each request has."""
    service = example("fastapi_service")
    numbers = [TestClient(service.app).post("/tickets").json()["ticket"] for _ in range(2)]
    for _ in range(2):
        with TestClient(service.app) as client:
            numbers += [client.post("/tickets").json()["ticket"] for _ in range(2)]

    assert numbers == [1, 2, 3, 4, 5, 6]


def test_a_test_client_of_flask_sells_a_ticket(raft_cluster: RaftCluster) -> None:
    service = example("flask_service")
    assert service.app.test_client().post("/tickets").json == {"ticket": 1}
    assert raft_cluster.client().get(service.SOLD) == b"1"
    service.cache.close()
