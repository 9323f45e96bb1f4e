"""Finding and signalling processes, and reserving ports."""

import errno
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from orchestrator.hosting.config.spec import GATEWAY_OFFSET, PORTS_REFUSED_BY_BROWSERS, Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import port_offsets, save
from orchestrator.hosting.lifecycle import new_cluster, start
from orchestrator.hosting.processes import ports
from orchestrator.hosting.processes.ports import (
    AUTO_FIRST,
    AUTO_STEP,
    PortReservation,
    is_free,
    owner_of,
    reserve_ports,
)
from orchestrator.hosting.processes.process import (
    command_line,
    processes_of_run,
    wait_gone,
    wait_paused,
)
from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.common.process.environment import RUN_ID_VARIABLE
from raftcache.common.system.process_details import python_showing
from raftcache.common.system.process_state import Process, identify, is_alive, sample, send
from tests.support.skips import needs_linux

RUN_ID = f"run-{os.getpid()}-of-this-module"  # tests run in several processes


@pytest.fixture
def child() -> Iterator["subprocess.Popen[bytes]"]:
    process = subprocess.Popen(
        [*python_showing({RUN_ID_VARIABLE: RUN_ID}), "-S", "-c", "print(1, flush=True); input()"],
        env={**os.environ, RUN_ID_VARIABLE: RUN_ID},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    process.stdout.readline()
    yield process
    process.kill()
    process.communicate()


def test_a_process_is_known_by_more_than_its_pid(child: "subprocess.Popen[bytes]") -> None:
    """A pid may be reused, but not with the same time of creation."""
    found = identify(child.pid)

    assert is_alive(found)
    impostor = Process(found.pid, found.created + 1)
    assert not is_alive(impostor)
    assert not send(impostor, signal.SIGKILL)
    assert child.poll() is None


@pytest.mark.parametrize("refusal", [errno.ENOSYS, errno.EPERM])
def test_signals_are_sent_where_the_kernel_has_no_pid_descriptors(
    refusal: int, child: "subprocess.Popen[bytes]", monkeypatch: pytest.MonkeyPatch
) -> None:
    """Linux before 5.3 answers ENOSYS; some containers forbid the call."""

    def refuse(pid: int, flags: int = 0) -> int:
        raise OSError(refusal, os.strerror(refusal))

    monkeypatch.setattr(os, "pidfd_open", refuse, raising=False)
    found = identify(child.pid)

    assert not send(Process(found.pid, found.created + 1), signal.SIGKILL)
    assert send(found, signal.SIGTERM)

    assert child.wait(60) == -signal.SIGTERM
    assert not send(found, signal.SIGTERM)


def test_a_run_is_found_by_the_id_in_its_environment(child: "subprocess.Popen[bytes]") -> None:
    assert [process.pid for process in processes_of_run(RUN_ID)] == [child.pid]
    assert processes_of_run(RUN_ID[:-1]) == []
    assert "input()" in command_line(child.pid)


def test_a_pause_is_waited_for_until_it_has_taken_effect(
    child: "subprocess.Popen[bytes]",
) -> None:
    process = identify(child.pid)
    late = threading.Timer(0.1, send, (process, signal.SIGSTOP))
    late.start()

    wait_paused([process, Process(process.pid, process.created + 1)], 60.0)

    seen = sample(child.pid)
    assert seen.paused
    assert seen.resident_bytes > 1_000_000
    late.join()


def test_a_killed_process_is_gone_even_before_it_is_reaped(
    child: "subprocess.Popen[bytes]",
) -> None:
    process = identify(child.pid)

    assert send(process, signal.SIGKILL)

    assert wait_gone([process], 60.0) == []
    assert not send(process, signal.SIGKILL)
    assert processes_of_run(RUN_ID) == []


HALF_ENDED = """
import ctypes, os, pathlib, socket, sys, threading, time

taken = socket.create_server(("127.0.0.1", 0))
state = pathlib.Path(f"/proc/{os.getpid()}/stat")

def stay() -> None:
    while not state.read_text().rpartition(") ")[2].startswith("Z"):
        time.sleep(0.001)
    print(taken.getsockname()[1], flush=True)
    sys.stdin.readline()

threading.Thread(target=stay).start()
ctypes.CDLL(None).pthread_exit(None)
"""


@needs_linux
def test_a_process_of_which_one_thread_still_runs_is_not_gone() -> None:
    """A killed node keeps its ports while one of its threads waits for the disk."""
    with subprocess.Popen(
        [sys.executable, "-c", HALF_ENDED],
        env={**os.environ, RUN_ID_VARIABLE: RUN_ID},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as child:
        port = int(child.stdout.readline())
        process = identify(child.pid)
        assert processes_of_run(RUN_ID) == [process]
        assert wait_gone([process], 0.0) == [process]
        assert not is_free("127.0.0.1", port)

        assert send(process, signal.SIGKILL)
        assert wait_gone([process], 60.0) == []
        assert is_free("127.0.0.1", port)
        assert processes_of_run(RUN_ID) == []


def test_unused_pid_identifies_no_process() -> None:
    assert sample(2**22 + 1) is None
    assert identify(2**22 + 1) is None
    assert command_line(2**22 + 1) == ""


def test_the_owner_of_a_taken_port_is_named() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]

        assert not is_free("127.0.0.1", port)
        assert owner_of(port).startswith(f"pid {os.getpid()}: ")
    assert is_free("127.0.0.1", port)


@pytest.mark.slow
def test_a_port_from_which_somebody_is_connected_has_no_owner_to_end() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as connection:
            port = connection.getsockname()[1]
            accepted, _ = server.accept()

            assert not is_free("127.0.0.1", port)
            assert owner_of(port).startswith("a connection, ")
        accepted.close()

    assert owner_of(port).startswith("a connection, ")


def next_base(offsets, *, start):
    with closing(reserve_ports("127.0.0.1", offsets, start=start)) as reservation:
        return reservation.base


@pytest.mark.parametrize("offset", [1, 2, 25, GATEWAY_OFFSET, 201])
def test_a_range_is_skipped_if_it_is_reserved_or_any_node_or_gateway_listens_there(offset):
    """The free ports of such a range may belong to a node that is down."""
    with closing(reserve_ports("127.0.0.1", [offset], start=os.getpid())) as first:
        assert next_base([1], start=start_of(first.base)) != first.base
        with socket.create_server(("127.0.0.1", first.base + offset)):
            first.close()
            assert next_base(port_offsets(1), start=start_of(first.base)) != first.base


def test_browsers_open_the_gateway_at_every_chosen_port() -> None:
    assert next_base([1], start=0) + GATEWAY_OFFSET not in PORTS_REFUSED_BY_BROWSERS


def test_a_range_is_shared_if_all_are_partly_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "is_free", lambda _host, port: port % AUTO_STEP != 2)

    assert next_base(port_offsets(1), start=0)
    assert reserve_ports("127.0.0.1", port_offsets(2), start=0) is None


@pytest.mark.processes
def test_a_temporary_cluster_keeps_its_ports_while_all_nodes_are_down() -> None:
    with TemporaryCluster(1, signals=False) as temporary:
        temporary.up()
        temporary.cluster.kill("n1", wait=False)
        base = temporary.cluster.state.base_port
        assert next_base(port_offsets(1), start=start_of(base)) != base


def test_a_new_cluster_in_the_same_folder_gets_the_same_ports_if_they_are_free(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    starts: list[int] = []

    def reserve(host: str, offsets: list[int], *, start: int) -> PortReservation | None:
        starts.append(start)
        return reserve_ports(host, offsets, start=start)

    monkeypatch.setattr(new_cluster, "reserve_ports", reserve)
    paths = Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")
    for _ in range(2):
        new_cluster.new_cluster_state(paths, Spec(base_port=None), 3)

    assert starts[0] == starts[1]


@pytest.mark.parametrize("exists", [False, True])
def test_up_keeps_its_ports_until_nodes_listen_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, exists: bool
) -> None:
    """Otherwise two clusters with `base_port: auto` could choose the same ports."""
    monkeypatch.setattr(new_cluster, "reserve_ports", reserve_ports)  # not that of support/ports.py
    (tmp_path / "cluster.yaml").write_text("cluster: demo\nbase_port: auto\n")
    paths = Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")
    if exists:
        paths.make()
        save(paths, new_cluster.new_cluster_state(paths, Spec(base_port=None), 3))
    drawn: list[int] = []

    def draw_in_between(_paths, plan, *_):
        base = plan.state.base_port
        drawn.extend([base, next_base([1, 2, 3], start=start_of(base))])
        raise InterruptedError

    monkeypatch.setattr(start, "launch_nodes", draw_in_between)
    with pytest.raises(InterruptedError):
        start.start_cluster(paths)

    assert drawn[0] != drawn[1]


def start_of(base: int) -> int:
    """Return the value of ``start`` with which this range of ports is tried first."""
    return (base - AUTO_FIRST) // AUTO_STEP
