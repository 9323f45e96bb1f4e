"""Clients that request much data and never read it: ``busy_clients HOST REDIS HTTP NATIVE``."""

import signal
import socket
import sys

import zmq

if __name__ == "__main__":
    host, redis_port, http_port, native_port = sys.argv[1:]
    worker = socket.create_connection((host, int(redis_port)))
    worker.sendall(b"BRPOP jobs 0\r\n")
    browser = socket.create_connection((host, int(http_port)))
    browser.sendall(
        b"GET /api/v1/key/large HTTP/1.1\r\nHost: 127.0.0.1:%d\r\n\r\n" % int(http_port)
    )
    native = zmq.Context().socket(zmq.DEALER)
    native.setsockopt(zmq.RCVHWM, 1)
    native.setsockopt(zmq.RCVBUF, 65_536)
    native.connect(f"tcp://{host}:{native_port}")
    native.send(b"request")
    signal.pause()
