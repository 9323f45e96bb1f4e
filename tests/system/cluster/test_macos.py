"""A local cluster in the imitation of macOS. tests/docs/test_commands.py runs the README in it."""

import os
import signal
import socket
import subprocess
import urllib.request
from contextlib import closing

import pytest
import redis

from orchestrator.hosting.config.spec import GATEWAY_OFFSET, REDIS_OFFSET
from orchestrator.hosting.folder.state import port_offsets
from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.common.system.local_users import OPEN_ACCESS
from raftcache.common.system.process_state import identify, is_alive, send
from tests.support.lua import needs_lua
from tests.support.macos import make_macos_python
from tests.support.skips import needs_linux
from tests.support.waiting import BOUND_S, wait_until

pytestmark = [pytest.mark.processes, needs_linux]

CLUSTER = """
nodes: 1
base_port: {base_port}
storage: {{segment: 256KiB, durability: os}}
chaos: {{enabled: true}}
gateway: {{redis: auto, http: auto}}
"""
SUITE = """
import os, sys, pytest
from raftcache import Client

@pytest.mark.raft_cluster(nodes=1)
def test_a_value_survives_a_crash(raft_cluster):
    assert sys.platform == "darwin" and not os.path.exists("/proc/self")
    with Client.local(timeout=60) as cache:
        cache.set("a", "1")
        raft_cluster.kill("n1")
        raft_cluster.start()
        assert cache.get("a") == b"1"
"""
SCENARIO = "duration: 2s\nsteps:\n  - {at: 500ms, kill: leader, for: 500ms}\n"
WITH_ORPHAN = "(sleep 1000 & echo $!); echo $$; exec sleep 1000"


class Mac:
    """Runs the programs of the imitation in a folder."""

    def __init__(self, programs, folder):
        self.programs = programs
        self.folder = folder

    def start(self, program, *arguments):
        return subprocess.Popen(
            [self.programs / program, *arguments],
            cwd=self.folder,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, *command, code=0):
        with self.start(*command) as process:
            output, _ = process.communicate()
        assert process.returncode == code, output
        return output


@pytest.fixture
def mac(tmp_path):
    folder = tmp_path / ("too-long-for-a-socket-" * 5)
    folder.mkdir()
    return Mac(make_macos_python(tmp_path / "macos"), folder)


@pytest.fixture
def base_port(mac):
    """Write cluster.yaml, and stop its cluster afterwards."""
    offsets = [*port_offsets(1), GATEWAY_OFFSET, REDIS_OFFSET]
    with closing(reserve_ports("127.0.0.1", offsets, start=os.getpid())) as ports:
        (mac.folder / "cluster.yaml").write_text(CLUSTER.format(base_port=ports.base))
        yield ports.base
        assert "no process, no port and no socket is left" in mac.run("raftcache", "down")


@needs_lua
def test_gateways_and_commands_work(mac, base_port):
    with socket.create_server(("127.0.0.1", base_port + 1)):
        assert f"pid {os.getpid()}" in mac.run("raftcache", "up", code=78)
    assert OPEN_ACCESS in mac.run("raftcache", "up")
    assert OPEN_ACCESS in mac.run("raftcache", "status")
    mac.folder = mac.folder.rename(f"{mac.folder}renamed")

    mac.run("raftcache", "kill", "n1", "--no-wait")
    events = f"http://127.0.0.1:{base_port + GATEWAY_OFFSET}/api/v1/events"
    with urllib.request.urlopen(events, timeout=BOUND_S) as lines:
        assert any(b'"process":"killed"' in line for line in lines)
    mac.run("raftcache", "start")  # With `durability: os`, this needs the boot ID.

    with redis.Redis("127.0.0.1", base_port + REDIS_OFFSET, socket_timeout=BOUND_S) as client:
        assert client.eval("return redis.call('RPUSH', KEYS[1], 'job')", 1, "list") == 1
        assert client.blpop("list") == (b"list", b"job")
    mac.run("python", "-c", "import raftcache; raftcache.Client.local().close()")
    mac.run("raftcache", "bench", "--clients=300", "--mix=get", "--seconds=1")  # over 256 files
    assert end_lock(mac, signal.SIGTERM) == 128 + signal.SIGTERM
    assert end_lock(mac, signal.SIGKILL) == -signal.SIGKILL


def end_lock(mac, number):
    """Signal a `lock`, wait until all processes of its command have ended, and return its code."""
    with mac.start("raftcache", "lock", number.name, "--", "sh", "-c", WITH_ORPHAN) as lock:
        processes = [identify(int(lock.stdout.readline())) for _ in range(2)]
        lock.send_signal(number)
        try:
            wait_until(lambda: not any(map(is_alive, processes)), "the command has ended")
        finally:
            for process in processes:
                send(process, signal.SIGKILL)
    return lock.returncode


def test_the_pytest_fixture_works(mac, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (mac.folder / "test_suite.py").write_text(SUITE)

    assert "1 passed" in mac.run("python", "-m", "pytest", "-p", "orchestrator.fixtures")


def test_a_scenario_passes(mac):
    (mac.folder / "faults.yaml").write_text(SCENARIO)

    mac.run("raftcache", "chaos", "run", "faults.yaml")
