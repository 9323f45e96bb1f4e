"""A TCP proxy that delays all bytes in both directions, including those of the handshake."""

import socket
import threading
import time
from contextlib import suppress
from queue import SimpleQueue

CHUNK_BYTES = 65_536


class SlowLink:
    """Forwards connections from its own ``endpoint`` to another one of this host."""

    def __init__(self, target, delay_s=0.0):
        self.delay_s = delay_s
        """The delay in each direction. It can be changed at any time."""
        self.connections = 0
        self._target = ("127.0.0.1", int(target.rpartition(":")[2]))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = []
        self._threads = []
        self.endpoint = f"tcp://127.0.0.1:{self._listener.getsockname()[1]}"
        self._start(self._accept)

    def __enter__(self):
        return self

    def __exit__(self, *_error):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._threads[0].join()
        for end in self._sockets:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        for end in (self._listener, *self._sockets):
            end.close()

    def _start(self, function, *args):
        self._threads.append(thread := threading.Thread(target=function, args=args))
        thread.start()

    def _accept(self):
        with suppress(OSError):
            while True:
                ends = self._listener.accept()[0], socket.create_connection(self._target)
                self._sockets += ends
                self.connections += 1
                for source, target in (ends, ends[::-1]):
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    in_transit = SimpleQueue()
                    self._start(self._receive, source, in_transit)
                    self._start(self._deliver, in_transit, target)

    def _receive(self, source, in_transit):
        with suppress(OSError):
            while data := source.recv(CHUNK_BYTES):
                in_transit.put((time.monotonic() + self.delay_s, data))
        in_transit.put((0, b""))

    @staticmethod
    def _deliver(in_transit, target):
        with suppress(OSError):
            while (chunk := in_transit.get())[1]:
                time.sleep(max(0, chunk[0] - time.monotonic()))
                target.sendall(chunk[1])
            target.shutdown(socket.SHUT_WR)
