"""A planned restart keeps the ports of the gateway open; any other end closes them."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, contextmanager, suppress

import pytest
import redis

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import GATEWAY, GATEWAY_OFFSET, REDIS_OFFSET
from orchestrator.hosting.supervision.supervisor import Supervisor
from tests.support.shell import BOUND_S, SMALL_LOG, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "base_port: auto\nnodes: 1\ngateway: {http: auto, redis: auto}\n"


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("too-long-for-a-socket-" * 5), YAML) as shell:
        yield shell


@pytest.fixture
def running(shared):
    shared.document("start")
    return shared


def connect(shell, offset):
    port = shell.remembered()["base_port"] + offset
    return socket.create_connection(("127.0.0.1", port), BOUND_S)


def assert_served(connection):
    host, port = connection.getpeername()
    if port % 100 == GATEWAY_OFFSET:
        connection.sendall(f"GET /healthz HTTP/1.1\r\nHost: {host}:{port}\r\n\r\n".encode())
        assert connection.recv(64).startswith(b"HTTP/1.1 200")
    else:
        connection.sendall(b"ECHO up\r\n")
        assert connection.recv(64) == b"$2\r\nup\r\n"


def assert_refused(shell, offsets=(GATEWAY_OFFSET, REDIS_OFFSET)):
    for offset in offsets:
        with pytest.raises(ConnectionRefusedError):
            connect(shell, offset)


@contextmanager
def between_the_processes(action):
    """Call ``action`` when the old gateway has ended, before the new gateway starts."""
    start_program = Supervisor.start_program

    def start(supervisor, name):
        if name == GATEWAY:
            action()
        start_program(supervisor, name)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Supervisor, "start_program", start)
        yield


def assert_connections_wait(shell, command, offsets=(GATEWAY_OFFSET, REDIS_OFFSET)):
    waiting = []
    with ExitStack() as stack:
        connections = (stack.enter_context(connect(shell, offset)) for offset in offsets)
        with between_the_processes(lambda: waiting.extend(connections)):
            shell.document(*command.split())

        assert len(waiting) == len(offsets)
        for connection in waiting:
            assert_served(connection)


@pytest.mark.parametrize("arguments", ["gateway", "all gateway", "--rolling gateway"])
def test_new_connections_wait_for_the_new_process(running, arguments):
    assert_connections_wait(running, f"restart {arguments}")


def test_a_paused_gateway_hands_its_ports_over(running):
    running.document("pause", "gateway")

    assert_connections_wait(running, "restart gateway")


@pytest.mark.parametrize("command", ["stop", "kill"])
def test_a_gateway_that_is_down_refuses_connections(running, command):
    running.document(command, "gateway")

    assert_refused(running)


def test_an_interrupted_restart_closes_the_ports(running):
    def interrupt():
        raise KeyboardInterrupt

    with between_the_processes(interrupt), pytest.raises(KeyboardInterrupt):
        Cluster.at(running.folder / "cluster.yaml").restart("gateway")

    assert_refused(running)


def test_the_socket_of_a_killed_command_does_not_disturb_later_commands(running):
    with chdir(running.folder / ".cluster/run"), socket.socket(socket.AF_UNIX) as stale:
        stale.bind("gateway.handover")

    running.document("stop", "gateway")
    running.document("start")

    assert_connections_wait(running, "restart gateway")


def test_a_new_process_that_fails_closes_the_ports(running):
    file = running.folder / ".cluster/run/gateway.json"
    settings = file.read_bytes()

    with between_the_processes(lambda: file.write_text("{")), pytest.MonkeyPatch.context() as patch:
        # supervisord would retry for several seconds.
        patch.setattr("orchestrator.hosting.supervision.gateway.START_SECONDS_MAX", 0)
        code, _, _ = running("restart", "gateway")

    assert code != 0
    assert_refused(running)
    file.write_bytes(settings)
    running.document("up")


def test_down_lets_a_worker_record_its_job(running):
    base = running.remembered()["base_port"]
    http = ("127.0.0.1", base + GATEWAY_OFFSET)

    def is_stopping():
        with socket.create_connection(http, BOUND_S) as probe, probe.makefile("rb") as response:
            probe.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
            return b"stopping" in response.read()

    def take_jobs():
        with suppress(redis.ConnectionError):
            while True:
                worker.lmove("jobs", "jobs")

    def record_job():
        wait_until(is_stopping, "the gateway drains")
        return worker.set("taken", "job")

    worker = redis.Redis("127.0.0.1", base + REDIS_OFFSET, retry=None)
    with worker, ThreadPoolExecutor() as threads:
        worker.rpush("jobs", "job")
        worker.lmove("jobs", "jobs")
        taking, recording = threads.submit(take_jobs), threads.submit(record_job)
        running.document("down")
    running.document("up")

    taking.result()
    assert recording.result()


def test_up_moves_one_port_and_keeps_the_other_open_with_sockets_in_tmp(tmp_path, monkeypatch):
    monkeypatch.setattr("orchestrator.hosting.folder.paths._supports_sockets", lambda _: False)
    with cluster_in(tmp_path, YAML) as shell:
        base = shell.remembered()["base_port"]
        moved = GATEWAY_OFFSET + 1
        yaml = YAML.replace("base_port: auto", f"base_port: {base}")
        yaml = yaml.replace("redis: auto", f"redis: '127.0.0.1:{base + moved}'")
        (tmp_path / "cluster.yaml").write_text(yaml)

        assert_connections_wait(shell, "up", [GATEWAY_OFFSET])

        assert_refused(shell, [REDIS_OFFSET])
        with connect(shell, moved) as connection:
            assert_served(connection)
