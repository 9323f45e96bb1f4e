"""Connects to a stopped peer while the kernel has only two source ports to choose from.

Run it in its own network namespace. It exits with 2 if the range of ports can't be changed.
"""

import array
import fcntl
import socket
import sys
from contextlib import closing
from pathlib import Path

import zmq

from raftcache.transport.socket_options import Socket
from tests.support.waiting import wait_until

from .peers import PEER, Clock, is_free, is_reached, listening

PORT = 20_001
_GET_FLAGS, _SET_FLAGS, _UP = 0x8913, 0x8914, 1


def main() -> int:
    try:
        start_loopback()
        Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"{PORT} {PORT + 1}")
    except OSError as error:
        sys.stderr.write(str(error))
        return 2
    context: zmq.Context[Socket] = zmq.Context()
    with closing(listening(context, 30_000)) as peers:
        clock = Clock(peers)
        for _ in range(2):
            peers.follow({})
            peers.follow({PEER: f"tcp://127.0.0.1:{PORT}"})
            clock.pass_by(10_000)
            with closing(listening(context, PORT)) as peer:
                is_reached(clock, peer)
            wait_until(lambda: is_free(PORT))
    context.destroy(linger=0)
    return 0


def start_loopback() -> None:
    """Bring up the loopback interface of this namespace."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        request = array.array("B", b"lo".ljust(16, b"\0") + bytes(24))
        fcntl.ioctl(any_socket, _GET_FLAGS, request)
        request[16] |= _UP
        fcntl.ioctl(any_socket, _SET_FLAGS, request)


if __name__ == "__main__":
    sys.exit(main())
