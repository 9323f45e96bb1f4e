"""Clients of a simulated cluster, and the history of their operations.

Each client has one request at a time. A missing answer counts as ``unknown``, and no request is
repeated.
"""

from collections.abc import Callable
from random import Random
from typing import Any, Final

import msgspec

from ..cluster import SimulatedCluster
from ..world.calls import Call

PATIENCE_MS = 300
"""How long a client waits after the timeout in its request."""
BATCH_MAX = 5
REGISTERS = tuple(f"register-{number}" for number in range(3))
"""Keys with sets and gets, with and without conditions. Every value is new."""
COUNTERS = tuple(f"counter-{number}" for number in range(2))
"""Keys with increments and gets."""
MIXED = tuple(f"mixed-{number}" for number in range(3))
"""Keys with all operations."""
TALLIES = tuple(f"tally-{number}" for number in range(2))
"""Keys with increments in batches."""
HUGE = "tally-huge"
"""A key whose increments sometimes overflow."""
KEYS = (*REGISTERS, *COUNTERS, *MIXED, *TALLIES, HUGE)
PREFIXES = ("register-", "mixed-", "counter-", "tally-")
EXPIRING = tuple(f"fleeting-{number}" for number in range(2))
"""Keys with a TTL."""

OK = "ok"
FAILED = "failed"
UNKNOWN = "unknown"


class Operation(msgspec.Struct, kw_only=True):
    """One request in a history. Times are virtual microseconds.

    ``outcome``: ``ok``; ``failed``: it has no effect, now or later; ``unknown``: it may take effect
    at any time, and ``returned_us`` is None.
    """

    client: int
    node: str
    op: str
    request: dict[str, Any]
    """The fields of the request."""
    invoked_us: int
    returned_us: int | None = None
    outcome: str = UNKNOWN
    reply: dict[str, Any] = {}
    """The fields of the answer, if there was one."""

    @property
    def key(self) -> str:
        """Its key; empty if there are several."""
        key: str = self.request.get("key", "")
        return key


class Workload:
    """Clients, each with its own random stream, and the history of all clients.

    Args:
        cluster: the cluster that they use.
        seed: determines their requests.
    """

    def __init__(self, cluster: SimulatedCluster, seed: int | str) -> None:
        self.history: list[Operation] = []
        self.running = True
        self._cluster = cluster
        for number in range(cluster.profile.clients):
            _PlainClient(self, cluster, Random(f"{seed}/client/{number}"), number).think()

    def stop(self) -> None:
        """Send no new requests; open ones may still be answered."""
        self.running = False

    def read_all(self) -> None:
        """Read every key once, linearizably, and add this to the history."""
        names = [process.name for process in self._cluster.running]
        for number, key in enumerate(KEYS):
            node = names[number % len(names)]
            operation = self.invoke(-1, node, "get", {"key": key})
            reply = self._cluster.ask(node, "get", key=key.encode())
            self.settle(operation, reply)
            assert operation.outcome == OK, f"a final read failed: {reply}"

    def invoke(
        self, client: int, node: str, op: str, request: dict[str, Any], *, is_tracked: bool = True
    ) -> Operation:
        """Return an operation that starts now; if it is tracked, add it to the history."""
        operation = Operation(
            client=client,
            node=node,
            op=op,
            request=request,
            invoked_us=self._cluster.scheduler.now_us,
        )
        if is_tracked:
            self.history.append(operation)
        return operation

    def settle(self, operation: Operation, reply: dict[str, Any]) -> None:
        """Record the answer to an operation."""
        operation.reply = reply
        if reply["ok"] or reply["applied"] == "no":
            operation.outcome = OK if reply["ok"] else FAILED
            operation.returned_us = self._cluster.scheduler.now_us


class Client:
    """One client: sends a request, waits for the answer, pauses, and repeats this."""

    def __init__(self, workload: Workload, cluster: SimulatedCluster, random: Random) -> None:
        self.workload = workload
        self.cluster = cluster
        self.random = random
        self.think_us = cluster.profile.think_us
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
        on_answer: Callable[[Call], None],
        *,
        on_late: Callable[[Call], None],
        on_timeout: Callable[[], None] = lambda: None,
        timeout_ms: int,
        json: bool = False,
    ) -> None:
        """Send a request; continue after its answer, or after the timeout.

        ``on_late`` is called with an answer after the timeout.
        """
        turn = self.turn

        def answered(call: Call) -> None:
            if turn == self.turn:
                on_answer(call)
                go_on()
            else:
                on_late(call)

        def go_on() -> None:
            if turn == self.turn:
                self.turn += 1
                self.think()

        def give_up() -> None:
            if turn == self.turn:
                on_timeout()
                go_on()

        self.cluster.request(node, op, json=json, **request).on_answer = answered
        self.cluster.scheduler.after((timeout_ms + PATIENCE_MS) * 1_000, give_up)


class _PlainClient(Client):
    """A client without a session."""

    def __init__(
        self, workload: Workload, cluster: SimulatedCluster, random: Random, number: int
    ) -> None:
        super().__init__(workload, cluster, random)
        self._number = number
        self.newest_rev = 0
        """The newest revision in an answer to this client."""
        self.revisions: dict[str, int] = {}
        """The revision at which this client last saw each key."""
        self.values: dict[str, Any] = {}
        """The value that it saw then."""

    def new_value(self) -> str:
        """Return a unique value."""
        value = f"{self._number}.{self.turn}.{self.random.randrange(1000)}"
        return value + "." * self.cluster.profile.value_bytes

    def request(self) -> None:
        """Send a random request of the profile's mix."""
        random, counts = self.random, self.cluster.record.counts
        node = random.choice(self.cluster.names)
        op, request = OPERATIONS[random.choice(self.cluster.profile.mix)](self)
        timeout_ms = random.choice((50, 200, 1_000))
        operation = self.workload.invoke(self._number, node, op, request)
        fields = {**request, "timeout_ms": timeout_ms}
        if random.random() < 0.1:
            fields["forward"] = False

        def count(call: Call) -> None:
            counts[f"{op} {call.outcome}"] += 1

        def answered(call: Call) -> None:
            count(call)
            self.workload.settle(operation, call.reply)
            self.newest_rev = max(self.newest_rev, call.reply["store_rev"])
            if "mod_rev" in call.reply:
                self.revisions[operation.key] = call.reply["mod_rev"]
                value = call.reply.get("value", request.get("value"))
                self.values[operation.key] = value.decode() if isinstance(value, bytes) else value

        self.send(
            node,
            op,
            fields,
            answered,
            on_late=count,
            timeout_ms=timeout_ms,
            json=random.random() < 0.2,
        )


def _compare_value(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    key = client.random.choice(MIXED)
    request = {"key": key, "value": client.new_value()}
    known = client.values.get(key, "never")
    return "set", request if known is None else {**request, "if_value": known}


def _delete(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    key = client.random.choice(MIXED)
    if client.random.random() < 0.3:
        return "delete", {"key": key, "if_mod_rev": client.revisions.get(key, 0)}
    return "delete", {"key": key}


def _batch(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    random = client.random
    operations: list[dict[str, Any]] = []
    for number in range(random.randint(1, BATCH_MAX)):
        op = random.choice(("set", "get", "incr", "delete"))
        operation = {"op": op, "key": random.choice(TALLIES if op == "incr" else MIXED)}
        if op == "set":
            operation["value"] = f"{client.new_value()}.{number}"
        operations.append(operation)
    return "batch", {"ops": operations}


def _with_ttl(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    random, request = client.random, {"key": client.random.choice(EXPIRING)}
    op = random.choice(("set", "set", "get", "get", "expire"))
    if op == "set":
        ttl_ms = random.choice((1, 50, 400))
        return op, {**request, "value": client.new_value(), "ttl_ms": ttl_ms}
    return op, {**request, "ttl_ms": random.choice((5, 300, None))} if op == "expire" else request


def _compare_revision(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    key = client.random.choice((*REGISTERS, *MIXED))
    if_mod_rev = client.revisions.get(key, 0)
    return "set", {"key": key, "value": client.new_value(), "if_mod_rev": if_mod_rev}


def _range(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    request = {"prefix": client.random.choice(PREFIXES)}
    return "range", request if client.random.random() < 0.8 else {**request, "read": "local"}


def _past(client: _PlainClient) -> tuple[str, dict[str, Any]]:
    prefix = client.random.choice(PREFIXES)
    at_rev = max(1, client.newest_rev - client.random.randint(0, 8))
    return "range", {"prefix": prefix, "at_rev": at_rev}


OPERATIONS: Final[dict[str, Callable[[_PlainClient], tuple[str, dict[str, Any]]]]] = {
    "set": lambda client: (
        "set",
        {"key": client.random.choice((*REGISTERS, MIXED[0])), "value": client.new_value()},
    ),
    "get": lambda client: ("get", {"key": client.random.choice(KEYS)}),
    "incr": lambda client: ("incr", {"key": client.random.choice(COUNTERS)}),
    "cas": _compare_revision,
    "cas_value": _compare_value,
    "delete": _delete,
    "batch": _batch,
    "fleeting": _with_ttl,
    "range": _range,
    "past": _past,
    "huge": lambda client: (
        "incr",
        {"key": HUGE, "by": client.random.choice((2**62, -(2**62), 2**63 - 1, -(2**63), 5))},
    ),
    "local": lambda client: ("get", {"key": client.random.choice(KEYS), "read": "local"}),
}
"""The operations of clients without a session, by the names that profiles use."""
