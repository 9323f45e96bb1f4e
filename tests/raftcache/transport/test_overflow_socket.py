"""The socket that takes new connections instead of another one."""

import select
import socket

import pytest

from raftcache.common.system.overflow_socket import OverflowSocket
from tests.support.skips import needs_linux

pytestmark = needs_linux


def is_ended(connection):
    """Wait until a connection has input; return whether that is its end."""
    assert select.select([connection], [], [], 30)[0]
    try:
        return not connection.recv(1)
    except ConnectionResetError:
        return True


@pytest.mark.parametrize(
    ("address", "family", "target"),
    [
        ("127.0.0.1", socket.AF_INET, "127.0.0.1"),
        ("", socket.AF_INET, "127.0.0.1"),
        ("::1", socket.AF_INET6, "::1"),
        ("", socket.AF_INET6, "127.0.0.1"),
    ],
)
def test_overflow_socket_takes_new_connections_only_while_open(address, family, target):
    is_dual = family == socket.AF_INET6 and not address
    with socket.create_server((address, 0), family=family, dualstack_ipv6=is_dual) as listening:
        listening.setblocking(False)
        overflow = OverflowSocket(listening.fileno())

        def connect():
            return socket.create_connection((target, listening.getsockname()[1]))

        before = connect()
        served = listening.accept()[0]
        overflow.open()
        taken = [connect() for _ in range(3)]
        with pytest.raises(BlockingIOError):
            listening.accept()

        overflow.open()
        assert all(is_ended(each) for each in taken)
        taken.append(connect())
        with pytest.raises(BlockingIOError):
            listening.accept()

        overflow.close()
        assert is_ended(taken[-1])
        assert overflow.closed == len(taken)
        after = connect()
        listening.accept()[0].close()
        assert is_ended(after)
        served.send(b"x")
        assert before.recv(1) == b"x"
        for each in (before, served, after, *taken):
            each.close()
