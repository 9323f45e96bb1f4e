"""Lets the kernel end a TCP connection whose other host has vanished.

Keepalive probes cover an idle connection, and ``TCP_USER_TIMEOUT`` one with unsent data. The other
host's kernel answers the probes, so a program that is paused keeps its idle connections.

The heartbeats of ZeroMQ can't do this. None is sent while the send buffer is full, and libzmq
aborts the process if one is due on a broken connection whose receive queue is full.
"""

import socket
from typing import Final

import zmq

SILENCE_SECONDS: Final = 30
"""For how long the other host may answer no probe, or take none of the data that waits for it.
Smaller: a program that is paused while it receives much data has to connect again sooner."""


def limit_silence(zmq_socket: "zmq.Socket[bytes]", seconds: int = SILENCE_SECONDS) -> None:
    """Set the limit for all connections that a ZeroMQ socket makes or accepts from now on."""
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE, 1)
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_IDLE, _probe_seconds(seconds))
    zmq_socket.setsockopt(zmq.TCP_KEEPALIVE_INTVL, _probe_seconds(seconds))
    zmq_socket.setsockopt(zmq.TCP_MAXRT, seconds * 1_000)


def limit_silence_of_accepted(listener: socket.socket, seconds: int = SILENCE_SECONDS) -> None:
    """Set the limit for all connections that a listening socket accepts."""
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _probe_seconds(seconds))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, _probe_seconds(seconds))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, seconds * 1_000)


def _probe_seconds(seconds: int) -> int:
    """Return the time between two probes: four of them must be lost before a connection ends."""
    return max(1, seconds // 5)
