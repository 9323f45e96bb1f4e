"""The clients that must keep being served during a large transaction in the job database."""

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from typing import Final

import psutil

from benchmarks.peers.cluster import JOB_DATABASE
from benchmarks.peers.system import cpu_seconds
from orchestrator.verification.chaos.load.redis_connection import RedisConnection
from raftcache.client import Client, RequestError
from raftcache.errors import OverQuota

from .transactions import CHANNEL

PAUSE_SECONDS: Final = 0.05
TIMEOUT_SECONDS: Final = 600.0
_LAST_MESSAGE: Final = b"end"


class OtherClients(ExitStack):
    """Runs clients in threads until the end of its block, and records their waits and errors.

    With ``may_refuse``, a refusal for lack of memory is no error.
    """

    def __init__(self, servers: Sequence[psutil.Process], *, may_refuse: bool) -> None:
        super().__init__()
        self.waits = [0.0]
        self.busy_seconds = [0.0]
        """For each wait, the most processor time that one of the ``servers`` has used in it."""
        self.errors: list[str] = []
        self.messages = 0
        """How many messages the subscriber has received."""
        self._servers = servers
        self._may_refuse = may_refuse
        self._is_over = threading.Event()

    def add_native(self, endpoints: Sequence[str]) -> None:
        """Add a client that holds a lock, and whose writes fail if the lock is lost."""
        client = self.enter_context(Client(list(endpoints)))
        held = self.enter_context(client.lock("benchmark"))
        self._repeat(partial(client.set, "other", "value", fence=held.fence))

    def add_redis(self, address: str) -> None:
        """Add a reader, a writer to another database, and a producer.

        Only the producer may wait.
        """
        self._repeat(partial(self._connect(address, JOB_DATABASE).send, ("LLEN", "queue")))
        self._repeat(partial(self._connect(address, 0).send, ("SET", "other", "value")))
        push = partial(self._connect(address, JOB_DATABASE).send, ("RPUSH", "queue", "job"))
        self._repeat(push, may_wait=True)

    def add_subscriber(self, address: str) -> None:
        """Add a subscriber, which counts its messages."""
        subscriber, publisher = self._connect(address, 0), self._connect(address, 0)
        subscriber.send(("SUBSCRIBE", CHANNEL))

        def receive() -> None:
            self.messages = sum(1 for _ in iter(lambda: subscriber.read()[2], _LAST_MESSAGE))

        self._start(receive)
        self.callback(publisher.send, ("PUBLISH", CHANNEL, _LAST_MESSAGE))

    def record_error(self, call: Callable[[], object]) -> bool:
        """Make a call, and record its error if it fails; return whether it has succeeded."""
        try:
            call()
        except RequestError as error:
            if not (self._may_refuse and isinstance(error, OverQuota)):
                self.errors.append(str(error))
            return False
        return True

    def _connect(self, address: str, database: int) -> RedisConnection:
        return self.enter_context(closing(RedisConnection(address, TIMEOUT_SECONDS, database)))

    def _start(self, work: Callable[[], None]) -> None:
        thread = threading.Thread(target=self.record_error, args=[work], daemon=True)
        thread.start()
        self.callback(thread.join)
        self.callback(self._is_over.set)

    def _repeat(self, call: Callable[[], object], *, may_wait: bool = False) -> None:
        def repeat() -> None:
            while not self._is_over.wait(PAUSE_SECONDS):
                self.record_error(call) if may_wait else self._time(call)

        self.record_error(call)  # It opens the connection and the session.
        self._start(repeat)

    def _time(self, call: Callable[[], object]) -> None:
        used = {server: cpu_seconds([server]) for server in self._servers}
        began = time.perf_counter()
        self.record_error(call)
        self.waits.append(time.perf_counter() - began)
        self.busy_seconds.append(max(cpu_seconds([server]) - used[server] for server in used))
