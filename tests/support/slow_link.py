"""A TCP proxy that delays everything it forwards, in both directions."""

import queue
import socket
import threading
import time
from contextlib import suppress

CHUNK_BYTES = 65_536


class SlowLink:
    """Forwards connections to a port of this host during a ``with`` block."""

    def __init__(self, port: int, seconds: float) -> None:
        self._port = port
        self._seconds = seconds
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets = [self._listener]
        self._threads: list[threading.Thread] = []
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"

    def __enter__(self):
        self._start(self._accept)
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._threads[0].join()
        for one in self._sockets:
            with suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()
        for one in self._sockets:
            one.close()

    def _start(self, target, *arguments):
        self._threads.append(threading.Thread(target=target, args=arguments, daemon=True))
        self._threads[-1].start()

    def _accept(self):
        with suppress(OSError):
            while True:
                self._sockets.append(near := self._listener.accept()[0])
                self._sockets.append(far := socket.create_connection(("127.0.0.1", self._port)))
                for source, target in ((near, far), (far, near)):
                    chunks: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
                    self._start(self._receive, source, chunks)
                    self._start(self._deliver, chunks, target)

    def _receive(self, source, chunks):
        with suppress(OSError):
            while data := source.recv(CHUNK_BYTES):
                chunks.put((time.monotonic() + self._seconds, data))
        chunks.put((0, b""))

    def _deliver(self, chunks, target):
        with suppress(OSError):
            for due, data in iter(chunks.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
