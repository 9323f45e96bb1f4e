"""The only caller of a cluster: ``client_process.py ENDPOINT [REDIS_URL]``.

Each line of input names a method of ``Caller`` and its arguments, and is answered with ``done``.
PYTHONPATH selects the version of the client.
"""

import select
import socket
import sys
from itertools import count, cycle
from typing import Final

from raftcache.client import Client, Set

PREFIX: Final = b"redis/0/"
"""The prefix of the gateway's keys. Both protocols use the same keys."""
KEYS: Final = 1_000
VALUE: Final = bytes(256)
TTL_SECONDS: Final = 3_600
HISTORY_CHANGES: Final = 12_000
"""After this many changes the history of a node is full, as it is in a cluster that is in use."""
_BATCH: Final = 500


class RedisConnection:
    """Sends one command at a time to the gateway."""

    def __init__(self, url: str) -> None:
        host, _, port = url.removeprefix("redis://").partition(":")
        self._socket = socket.create_connection((host, int(port)))
        self._poller = select.poll()
        self._poller.register(self._socket, select.POLLIN)

    def get(self, key: bytes) -> bytes:
        """Read a key that exists."""
        self._call(b"$%d\r\n%b\r\n" % (len(VALUE), VALUE), b"GET", key.removeprefix(PREFIX))
        return VALUE

    def set(self, key: bytes, value: bytes, *, ttl: int) -> None:
        """Write a key."""
        self._call(b"+OK\r\n", b"SET", key.removeprefix(PREFIX), value, b"EX", b"%d" % ttl)

    def lock(self, key: bytes, value: bytes, *, ttl: int) -> None:
        """Write a key on the condition that it does not exist."""
        self._call(b"+OK\r\n", b"SET", key.removeprefix(PREFIX), value, b"NX", b"EX", b"%d" % ttl)

    def _call(self, expected: bytes, *words: bytes) -> None:
        parts = [b"$%d\r\n%b\r\n" % (len(word), word) for word in words]
        self._socket.sendall(b"*%d\r\n%b" % (len(words), b"".join(parts)))
        self._poller.poll()
        reply = self._socket.recv(4096)
        assert reply == expected, f"the gateway has answered {reply!r}"


class Caller:
    """Prepares the data, and makes the calls that are counted."""

    def __init__(self, endpoint: str, redis_url: str = "") -> None:
        self._client = Client(endpoint, timeout=60)
        self._connections: dict[str, Client[bytes] | RedisConnection] = {"native": self._client}
        if redis_url:
            self._connections["redis"] = RedisConnection(redis_url)
        self._old = cycle(range(KEYS))
        self._new = count(KEYS)

    def prepare(self) -> None:
        """Write the keys that ``get`` and ``set`` use."""
        for _ in range(HISTORY_CHANGES // _BATCH):
            self._write([next(self._old) for _ in range(_BATCH)])

    def fill(self) -> None:
        """Write new keys until some are evicted."""
        while True:
            self._write(numbers := [next(self._new) for _ in range(_BATCH)])
            if self._client.count(PREFIX) < numbers[-1] - KEYS:
                return

    def call(self, protocol: str, operation: str, times: str) -> None:
        """Use existing keys (``get``, ``set``), or write new ones (``set-new``, ``lock``)."""
        connection = self._connections[protocol]
        numbers = self._new if operation in ("set-new", "lock") else self._old
        for _ in range(int(times)):
            if operation == "get":
                value = connection.get(_key(next(numbers)))
                assert value == VALUE, "the key exists"
            elif operation == "lock":
                assert isinstance(connection, RedisConnection), "only Redis has this command"
                connection.lock(_key(next(numbers)), VALUE, ttl=TTL_SECONDS)
            else:
                connection.set(_key(next(numbers)), VALUE, ttl=TTL_SECONDS)

    def _write(self, numbers: list[int]) -> None:
        for result in self._client.batch([Set(_key(n), VALUE, ttl=TTL_SECONDS) for n in numbers]):
            if isinstance(result, Exception):
                raise result


def _key(number: int) -> bytes:
    return b"%bkey:%08d" % (PREFIX, number)


if __name__ == "__main__":
    caller = Caller(*sys.argv[1:])
    for line in sys.stdin.buffer:
        method, *arguments = line.decode().split()
        getattr(caller, method)(*arguments)
        print("done", flush=True)
