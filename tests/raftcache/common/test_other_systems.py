"""The code for macOS fails safe. Here it runs on Linux, which refuses the calls of macOS."""

import errno
import fcntl
import os
import signal
import socket
import sys
from unittest.mock import Mock

import psutil
import pytest

from orchestrator.hosting.processes.ports import is_free
from orchestrator.hosting.processes.runs import PID_FILE, check_listener
from raftcache.common.system import disk, tcp_state
from raftcache.common.system.fork_page import map_fork_page
from raftcache.common.system.host import kernel_boot_id
from raftcache.common.system.process_details import all_pids, python_showing
from raftcache.common.system.process_state import Process, identify, send
from raftcache.common.system.working_folders import Folder, folder_mark, folder_of
from tests.raftcache.client.forking import in_child
from tests.support.macos.imitation import F_FULLFSYNC, ConnectionInfo, failure
from tests.support.skips import needs_linux

pytestmark = needs_linux


@pytest.fixture(autouse=True)
def _on_macos(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")


def test_a_boot_id_that_cannot_be_read_is_empty():
    assert kernel_boot_id() == ""


def test_only_an_identified_process_is_signalled(monkeypatch):
    monkeypatch.setattr(os, "kill", kill := Mock())
    process = identify(os.getpid())

    assert send(process, signal.SIGCONT)
    assert not send(Process(process.pid, process.created + 1), signal.SIGCONT)
    monkeypatch.setattr(psutil.Process, "create_time", Mock(side_effect=psutil.AccessDenied))
    assert not send(process, signal.SIGCONT)
    kill.assert_called_once()


def test_the_kernel_is_no_process(monkeypatch):
    """Its pid is 0, which supervisord reports for a program that is down."""
    monkeypatch.setattr(psutil, "Process", Mock(return_value=psutil.Process()))
    monkeypatch.setattr(psutil, "pids", lambda: [0, 1])

    assert identify(0) is None
    assert all_pids() == [1]


def test_an_unknown_listener_is_accepted_only_in_its_own_folder(tmp_path, monkeypatch):
    with socket.socket(socket.AF_UNIX) as connection:
        assert not check_listener(connection, tmp_path)
        (tmp_path / PID_FILE).write_text(f"{os.getpid()}\n")
        assert not check_listener(connection, tmp_path)
        monkeypatch.chdir(tmp_path)
        assert check_listener(connection, tmp_path)


@pytest.mark.parametrize("listener", ["127.0.0.1", "", None])
def test_a_port_is_not_taken_from_a_listener_on_all_addresses(listener, monkeypatch):
    def bind(_socket, address):
        """With SO_REUSEADDR, macOS refuses only the very same address."""
        if address == (listener, 7479):
            raise failure(errno.EADDRINUSE)

    monkeypatch.setattr(socket.socket, "bind", bind)

    assert is_free("127.0.0.1", 7479) == (listener is None)


@pytest.mark.parametrize("keeps_path", [False, True])
def test_a_new_folder_is_not_taken_for_a_deleted_folder(tmp_path, monkeypatch, keeps_path):
    folder = tmp_path / "run"
    folder.mkdir()
    monkeypatch.chdir(folder)
    arguments = python_showing(folder_mark(folder))
    monkeypatch.setattr(psutil.Process, "cmdline", lambda _: arguments)
    assert not folder_of(os.getpid()).deleted

    folder.rmdir()
    folder.mkdir()
    monkeypatch.setattr(psutil.Process, "cwd", lambda _: str(folder) if keeps_path else "")

    assert folder_of(os.getpid()) == Folder(folder, deleted=True, link=folder)


@pytest.mark.parametrize("sync", [disk.sync_data, disk.sync_all])
def test_fsync_replaces_an_unsupported_flush_but_not_a_failed_flush(sync, monkeypatch):
    results = [0, failure(errno.EIO), failure(errno.ENOTSUP)]
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", Mock(side_effect=results))
    monkeypatch.setattr(os, "fsync", fsync := Mock())

    sync(7)
    with pytest.raises(OSError, match="Input/output"):
        sync(7)
    fsync.assert_not_called()
    sync(7)
    fsync.assert_called_once_with(7)


@pytest.mark.parametrize(("window", "unsent"), [(0, 100), (30, 70), (500, 20)])
def test_bytes_beyond_either_window_are_unsent(window, unsent):
    info = ConnectionInfo(state=4, snd_cwnd=80, snd_wnd=window, snd_sbbytes=100)
    info.txbytes, info.txretransmitbytes, info.rxbytes = 9, 2, 5
    connection = Mock(getsockopt=lambda *_: bytes(info))

    assert tcp_state.unsent_in_kernel(connection) == unsent
    assert tcp_state.transferred_bytes(connection) == (5, 7)
    assert not tcp_state.has_ended(connection)


def test_a_short_answer_does_not_end_a_connection():
    connection = Mock(getsockopt=lambda *_: bytes(4))

    assert tcp_state.unsent_in_kernel(connection) == 0
    assert not tcp_state.has_ended(connection)


def test_no_reply_counts_as_sent_after_a_reset():
    connection = Mock(getsockopt=Mock(side_effect=failure(errno.ECONNRESET)))

    assert tcp_state.unsent_in_kernel(connection) == sys.maxsize
    assert tcp_state.has_ended(connection)


def test_a_fork_in_python_wipes_the_fork_page_of_the_child():
    page, is_certain = map_fork_page()
    page[0] = 1

    def check():
        assert page[0] == 0

    in_child(os.fork, check)
    assert (page[0], is_certain) == (1, False)
