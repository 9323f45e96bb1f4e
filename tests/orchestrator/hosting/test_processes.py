"""Processes and ports, looked at and signalled."""

import errno
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.hosting.config.spec import GATEWAY_OFFSET, PORTS_REFUSED_BY_BROWSERS, Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import port_offsets, save
from orchestrator.hosting.lifecycle import new_cluster, start
from orchestrator.hosting.lifecycle.start import StartPlan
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
    RUN_ID_VARIABLE,
    Process,
    command_line,
    identify,
    is_alive,
    processes_of_run,
    sample,
    send,
    wait_gone,
    wait_paused,
)
from orchestrator.hosting.temporary import TemporaryCluster

pytestmark = pytest.mark.processes
RUN_ID = f"run-{os.getpid()}-of-this-module"  # tests run in several processes


@pytest.fixture
def child() -> Iterator["subprocess.Popen[bytes]"]:
    process = subprocess.Popen(
        [sys.executable, "-c", "print(1, flush=True); input()"],
        env={**os.environ, RUN_ID_VARIABLE: RUN_ID},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert process.stdout is not None
    process.stdout.readline()
    yield process
    process.kill()
    process.communicate()


def test_a_process_is_known_by_more_than_its_pid(child: "subprocess.Popen[bytes]") -> None:
    """A pid is reused; the time of creation is not."""
    found = identify(child.pid)

    assert found is not None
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
    assert found is not None

    assert not send(Process(found.pid, found.created + 1), signal.SIGKILL)
    assert send(found, signal.SIGTERM)

    assert child.wait(60) == -signal.SIGTERM
    assert not send(found, signal.SIGTERM)


def test_a_run_is_found_by_the_id_in_its_environment(child: "subprocess.Popen[bytes]") -> None:
    assert [process.pid for process in processes_of_run(RUN_ID)] == [child.pid]
    assert processes_of_run(RUN_ID[:-1]) == []
    assert "input()" in command_line(child.pid)


def test_a_paused_process_is_seen_to_be_paused(child: "subprocess.Popen[bytes]") -> None:
    process = identify(child.pid)
    assert process is not None

    send(process, signal.SIGSTOP)
    os.waitpid(child.pid, os.WUNTRACED)

    seen = sample(child.pid)
    assert seen is not None
    assert seen.paused
    assert seen.resident_bytes > 1_000_000


def test_a_pause_is_waited_for_until_it_has_taken_effect(
    child: "subprocess.Popen[bytes]",
) -> None:
    """On a busy host a process runs on for a while after its SIGSTOP."""
    process = identify(child.pid)
    assert process is not None
    late = threading.Timer(0.1, send, (process, signal.SIGSTOP))
    late.start()

    wait_paused([process, Process(process.pid, process.created + 1)], 60.0)

    seen = sample(child.pid)
    assert seen is not None
    assert seen.paused
    late.join()


def test_a_killed_process_is_gone_even_before_it_is_reaped(
    child: "subprocess.Popen[bytes]",
) -> None:
    process = identify(child.pid)
    assert process is not None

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


@pytest.mark.skipif(sys.platform != "linux", reason="shown by /proc only")
def test_a_process_of_which_one_thread_still_runs_is_not_gone() -> None:
    """A killed node whose disk holds up one thread keeps its ports and its directory.

    Its first thread, which the system shows for the process, has ended by then.
    """
    with subprocess.Popen(
        [sys.executable, "-c", HALF_ENDED],
        env={**os.environ, RUN_ID_VARIABLE: RUN_ID},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as child:
        assert child.stdout is not None
        port = int(child.stdout.readline())
        process = identify(child.pid)
        assert process is not None
        assert processes_of_run(RUN_ID) == [process]
        assert wait_gone([process], 0.0) == [process]
        assert not is_free("127.0.0.1", port)

        assert send(process, signal.SIGKILL)
        assert wait_gone([process], 60.0) == []
        assert is_free("127.0.0.1", port)
        assert processes_of_run(RUN_ID) == []


def test_wait_gone_returns_processes_that_still_run(child: "subprocess.Popen[bytes]") -> None:
    process = identify(child.pid)
    assert process is not None

    assert wait_gone([process], 0.0) == [process]


def test_unused_pid_identifies_no_process() -> None:
    assert sample(2**22 + 1) is None
    assert identify(2**22 + 1) is None
    assert command_line(2**22 + 1) == ""


def test_the_owner_of_a_taken_port_is_named() -> None:
    """Found late and unnamed elsewhere; here before anything starts."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]

        assert not is_free("127.0.0.1", port)
        assert owner_of(port).startswith(f"pid {os.getpid()}: ")
    assert is_free("127.0.0.1", port)


def test_a_port_from_which_somebody_is_connected_has_no_owner_to_end() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as connection:
            port = connection.getsockname()[1]
            accepted, _ = server.accept()

            assert not is_free("127.0.0.1", port)
            assert owner_of(port).startswith("a connection, ")
        accepted.close()

    assert owner_of(port).startswith("a connection, ")


def test_a_row_of_free_ports_avoids_one_that_is_taken() -> None:
    first = reserve_ports("127.0.0.1", [1, 2, 3], start=0)
    assert first is not None
    first.close()
    with socket.create_server(("127.0.0.1", first.base + 2)):
        other = reserve_ports("127.0.0.1", [1, 2, 3], start=0)

    assert other is not None
    other.close()
    assert other.base != first.base


@pytest.mark.parametrize("offset", [2, 25, GATEWAY_OFFSET])
def test_the_ports_of_a_killed_node_are_left_to_its_cluster(offset: int) -> None:
    """Another node of that cluster still listens, or its gateway."""
    first = reserve_ports("127.0.0.1", [offset], start=os.getpid())
    assert first is not None
    with socket.create_server(("127.0.0.1", first.base + offset)):
        first.close()
        other = reserve_ports("127.0.0.1", port_offsets(1), start=start_of(first.base))

    assert other is not None
    other.close()
    assert other.base != first.base


def test_a_range_is_shared_if_all_are_partly_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ports, "is_free", lambda _host, port: port % AUTO_STEP != 2)

    found = reserve_ports("127.0.0.1", port_offsets(1), start=0)

    assert found is not None
    found.close()
    assert reserve_ports("127.0.0.1", port_offsets(2), start=0) is None


def test_a_temporary_cluster_keeps_its_ports_while_all_nodes_are_down() -> None:
    with TemporaryCluster(1, signals=False) as temporary:
        temporary.up()
        temporary.kill("n1")
        base = temporary.cluster.state.base_port
        other = reserve_ports("127.0.0.1", port_offsets(1), start=start_of(base))

    assert other is not None
    other.close()
    assert other.base != base


def test_browsers_open_the_gateway_at_every_chosen_port() -> None:
    first = reserve_ports("127.0.0.1", [1, 2, 3], start=0)
    assert first is not None
    first.close()

    assert first.base + GATEWAY_OFFSET not in PORTS_REFUSED_BY_BROWSERS


def test_two_that_look_for_ports_at_once_get_different_ones() -> None:
    """Nobody listens yet on what each has chosen."""
    first = reserve_ports("127.0.0.1", [1, 2, 3], start=7)
    second = reserve_ports("127.0.0.1", [1, 2, 3], start=7)
    assert first is not None
    assert second is not None

    assert first.base != second.base
    first.close()
    second.close()


def test_a_new_cluster_in_the_same_folder_gets_the_same_ports_if_they_are_free(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Programs that run know the addresses of the cluster that was deleted."""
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
    """Two `up` at once under `base_port: auto` would else start nodes on the same ones."""
    monkeypatch.setattr(new_cluster, "reserve_ports", reserve_ports)  # not that of conftest.py
    (tmp_path / "cluster.yaml").write_text("cluster: demo\nbase_port: auto\n")
    paths = Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")
    if exists:
        paths.make()
        save(paths, new_cluster.new_cluster_state(paths, Spec(base_port=None), 3))
    drawn: list[int] = []

    def draw_in_between(_paths: Paths, plan: StartPlan, _tell: object) -> None:
        other = reserve_ports("127.0.0.1", [1, 2, 3], start=start_of(plan.state.base_port))
        assert other is not None
        other.close()
        drawn.extend([plan.state.base_port, other.base])
        raise InterruptedError

    monkeypatch.setattr(start, "_carry_out", draw_in_between)
    with pytest.raises(InterruptedError):
        start.start_cluster(paths)

    assert drawn[0] != drawn[1]


def start_of(base: int) -> int:
    """Return where to begin looking in order to find that row first."""
    return (base - AUTO_FIRST) // AUTO_STEP


@pytest.mark.parametrize("offset", [1, 80, 203])
def test_a_row_with_any_port_taken_is_passed_over(offset: int) -> None:
    wanted = [1, 80, 203]
    first = reserve_ports("127.0.0.1", wanted, start=os.getpid())
    assert first is not None
    with socket.create_server(("127.0.0.1", first.base + offset)):
        first.close()

        second = reserve_ports("127.0.0.1", wanted, start=os.getpid())

    assert second is not None
    second.close()
    assert second.base != first.base
