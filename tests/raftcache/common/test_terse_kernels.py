"""An old kernel, an emulator or a sandbox may cut an answer short, or refuse it."""

import errno
import fcntl
import os
import signal
import socket
import termios
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftcache.common.system import socket_owners, tcp_state
from raftcache.common.system.host import kernel_boot_id
from raftcache.common.system.local_users import can_tell_users
from raftcache.common.system.memory import OutOfMemoryKills, memory_limit
from raftcache.common.system.overflow_socket import OverflowSocket
from raftcache.common.system.port_users import this_user_listens_at
from raftcache.common.system.process_state import sample
from raftcache.common.system.signal_state import has_pending, ignores
from raftcache.common.system.tcp_keepalive import is_lost
from raftcache.common.system.unix_sockets import peer_pid
from tests.support.skips import needs_linux

pytestmark = needs_linux

REFUSAL = OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


@pytest.fixture
def connection(listener):
    with socket.create_connection(listener.getsockname()) as connected:
        yield connected


@pytest.fixture(params=["refused", "empty", "four bytes", "one byte less"])
def _terse_options(request, monkeypatch):
    real = socket.socket.getsockopt

    def getsockopt(self, level, option, *size):
        if not size:  # a number, not a structure
            return real(self, level, option)
        if request.param == "refused":
            raise REFUSAL
        end = {"empty": 0, "four bytes": 4, "one byte less": -1}[request.param]
        return real(self, level, option, *size)[:end]

    monkeypatch.setattr(socket.socket, "getsockopt", getsockopt)


@pytest.mark.usefixtures("_terse_options")
def test_a_connection_of_which_nothing_is_known_counts_as_healthy(connection):
    assert not is_lost(connection)
    assert not tcp_state.has_ended(connection)
    assert tcp_state.transferred_bytes(connection) == (0, 0)
    assert tcp_state.round_trip_ms(connection) == 0


@pytest.mark.usefixtures("_terse_options")
def test_an_overflow_socket_closes_without_a_count(listener):
    overflow = OverflowSocket(listener.fileno())
    overflow.open()
    overflow.close()

    with socket.create_connection(listener.getsockname()), listener.accept()[0]:
        assert overflow.closed == 0


@pytest.mark.usefixtures("_terse_options")
def test_the_process_behind_a_unix_socket_may_be_unknown():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert peer_pid(ours) is None


@pytest.mark.parametrize("known", [[termios.TIOCOUTQ], []], ids=["as QEMU", "no count"])
def test_unacknowledged_bytes_stand_in_for_unsent_bytes(connection, monkeypatch, known):
    real = fcntl.ioctl

    def ioctl(file, request, argument):
        if request not in known:
            raise REFUSAL
        return real(file, request, argument)

    monkeypatch.setattr(fcntl, "ioctl", ioctl)
    connection.setblocking(False)
    connection.send(bytes(16 * 2**20))  # Nobody reads it.

    assert bool(tcp_state.unsent_in_kernel(connection)) == bool(known)


@pytest.mark.parametrize("size", [0, 4, 20, 80])
def test_a_short_reply_names_no_owner_of_a_socket(monkeypatch, size):
    owner_in = socket_owners._owner_in
    monkeypatch.setattr(socket_owners, "_owner_in", lambda reply: owner_in(reply[:size]))

    assert not can_tell_users()


@pytest.mark.parametrize("text", [None, "", "1 (python) S 0\n"], ids=["hidden", "empty", "short"])
def test_what_proc_does_not_tell_is_unknown(monkeypatch, text):
    def read(_path, **_options):
        if text is None:
            raise REFUSAL
        return text

    monkeypatch.setattr(Path, "read_text", read)
    monkeypatch.setattr(Path, "read_bytes", lambda path: read(path).encode())

    assert sample(os.getpid()) is None
    assert has_pending(os.getpid(), signal.SIGTERM)
    assert ignores(os.getpid(), signal.SIGTERM)
    assert memory_limit().size_bytes > 0
    assert not OutOfMemoryKills().explains_sigkill()
    assert kernel_boot_id() == (text or "").strip()


def test_a_listener_is_found_without_the_table_of_sockets(listener, monkeypatch):
    monkeypatch.setattr(Path, "read_text", Mock(side_effect=REFUSAL))

    assert this_user_listens_at(listener.getsockname()[1])
