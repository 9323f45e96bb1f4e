"""Clients of a simulated cluster, and the history of their operations.

Each client has one request at a time. A missing answer counts as ``unknown``, and no request is
repeated.
"""

from collections.abc import Callable
from random import Random
from typing import Any

from ..cluster import SimulatedCluster
from ..world.calls import SimulatedCall
from .history import FINAL, OpenRequest, RunHistory
from .requests import KEYS, SimulatedRequests

PATIENCE_MS = 300
"""How long a client waits after the timeout in its request."""
WRITTEN = "bytes of heavy writes"
"""The counter of the values that were acknowledged."""
HEAVY_TTL_MS = 600_000
HEAVY_TIMEOUT_MS = 200
REFUSED_PAUSE_US = (5_000, 20_000)


class Workload:
    """Clients, each with its own random stream, and the history of all clients.

    Args:
        cluster: the cluster that they use.
        seed: determines their requests.
    """

    def __init__(self, cluster: SimulatedCluster, seed: int | str) -> None:
        self.history = RunHistory(cluster.profile)
        self.running = True
        self.cluster = cluster
        for number in range(cluster.profile.clients):
            _PlainClient(self, f"{seed}/client/{number}", number).think()
        self.start_heavy_writers(seed)

    def start_heavy_writers(self, seed: int | str) -> None:
        """Start as many writers as the profile has. They stop with the workload."""
        for number in range(self.cluster.profile.heavy_writers):
            _HeavyWriter(self, f"{seed}/heavy/{number}", think_us=(0, 0)).think()

    def stop(self) -> None:
        """Send no new requests; open ones may still be answered."""
        self.running = False

    def read_all(self) -> None:
        """Read every key once, linearizably, and add this to the history."""
        names = [process.name for process in self.cluster.running]
        for number, key in enumerate(KEYS):
            node = names[number % len(names)]
            operation = self.invoke(FINAL, node, "get", {"key": key})
            reply = self.cluster.ask(node, "get", key=key.encode())
            self.settle(operation, reply)
            assert reply["ok"], f"a final read failed: {reply}"

    def invoke(
        self, client: int, node: str, op: str, fields: dict[str, Any], *, is_tracked: bool = True
    ) -> OpenRequest:
        """Return a request that starts now; if it is tracked, add it to the history."""
        request = OpenRequest(client, node, op, fields, self.cluster.scheduler.true_us)
        if is_tracked:
            self.history.begin(request)
        return request

    def settle(self, request: OpenRequest, reply: dict[str, Any]) -> None:
        """Record the answer to a request."""
        self.history.end(request, reply, self.cluster.scheduler.true_us)


class SimulatedClient:
    """One client: sends a request, waits for the answer, pauses, and repeats this."""

    def __init__(self, workload: Workload, seed: str, think_us: tuple[int, int]) -> None:
        self.workload = workload
        self.cluster = workload.cluster
        self.random = Random(seed)
        self.think_us = think_us
        self.turn = 0
        """Changes with each request, and when the client stops waiting for its answer."""

    def request(self) -> None:
        """Send the next request, with :meth:`send`."""
        raise NotImplementedError

    def think(self) -> None:
        """Send the next request after a pause."""

        def act() -> None:
            if self.workload.running:
                self.turn += 1
                self.request()

        self.cluster.scheduler.after(self.random.randint(*self.think_us), act)

    def send(
        self,
        node: str,
        op: str,
        request: dict[str, Any],
        on_answer: Callable[[SimulatedCall], None],
        *,
        on_in_time: Callable[[SimulatedCall], None] = lambda _: None,
        on_timeout: Callable[[], None] = lambda: None,
        timeout_ms: int,
        json: bool = False,
    ) -> None:
        """Send a request; continue after its answer, or after the timeout.

        ``on_answer`` is called with every answer, ``on_in_time`` only with one before the timeout.
        """
        turn = self.turn

        def go_on(first: Callable[[], None]) -> None:
            if turn == self.turn:
                first()
                self.turn += 1
                self.think()

        def answered(call: SimulatedCall) -> None:
            on_answer(call)
            go_on(lambda: on_in_time(call))

        self.cluster.request(node, op, json=json, **request).on_answer = answered
        self.cluster.scheduler.after((timeout_ms + PATIENCE_MS) * 1_000, lambda: go_on(on_timeout))


class _PlainClient(SimulatedClient):
    """A client without a session."""

    def __init__(self, workload: Workload, seed: str, number: int) -> None:
        super().__init__(workload, seed, workload.cluster.profile.think_us)
        self._number = number
        self._requests = SimulatedRequests(self.random)

    def new_value(self) -> str:
        """Return a unique value."""
        value = f"{self._number}.{self.turn}.{self.random.randrange(1000)}"
        return value + "." * self.cluster.profile.value_bytes

    def request(self) -> None:
        """Send a random request of the profile's mix."""
        random = self.random
        counts = self.cluster.record.counts
        node = random.choice(self.cluster.names)
        kind = random.choice(self.cluster.profile.mix)
        op, request = self._requests.without_session(kind, self.new_value)
        timeout_ms = random.choice((50, 200, 1_000))
        operation = self.workload.invoke(self._number, node, op, request)
        fields = {**request, "timeout_ms": timeout_ms}
        if random.random() < 0.1:
            fields["forward"] = False

        def count(call: SimulatedCall) -> None:
            counts[f"{op} {call.outcome}"] += 1

        def settle(call: SimulatedCall) -> None:
            self.workload.settle(operation, call.reply)
            self._requests.learn(op, request, call.reply)

        json = random.random() < 0.2
        self.send(node, op, fields, count, on_in_time=settle, timeout_ms=timeout_ms, json=json)


class _HeavyWriter(SimulatedClient):
    """Overwrites a full cache as fast as it is answered, faster than snapshots.

    It writes values of up to the largest size to keys that may be evicted.
    """

    def request(self) -> None:
        """Set one of twice as many keys as the cache can hold."""
        cluster = self.cluster
        random = self.random
        limits = self.cluster.profile.limits()
        size = random.randint(1, limits.value_bytes)
        key = f"cached-{random.randrange(4 * limits.cache_bytes // limits.value_bytes)}"

        def count(call: SimulatedCall) -> None:
            self.think_us = (0, 0) if call.reply["ok"] else REFUSED_PAUSE_US
            cluster.record.counts[WRITTEN] += size if call.reply["ok"] else 0

        node = cluster.leader() or random.choice(cluster.names)
        write = {"key": key, "value": b"." * size, "ttl_ms": HEAVY_TTL_MS}
        fields = {**write, "timeout_ms": HEAVY_TIMEOUT_MS}
        self.send(node, "set", fields, count, timeout_ms=HEAVY_TIMEOUT_MS)
