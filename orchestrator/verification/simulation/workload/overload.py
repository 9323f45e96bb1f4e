"""More load than a cluster can take, by clients that repeat requests, and the recovery from it.

The clients decide by the product's own ``raftcache.client.requests.routing`` when to send a
request again, and to which node. A few write all the time; others join them for a while, so that
answers take longer than a client waits for them. Each repetition is more work for the nodes, so
that further requests are repeated: without measures against it, throughput falls to almost nothing
and stays there after the load has gone. These rules are checked:

- A large request to an idle cluster is sent once.
- Under overload, throughput is at least half of what it was before.
- While the leader stays, new requests are sent to it, though it is slow.
- Clients learn how long answers take under overload, and then send few requests again.
- After the overload, throughput is soon what it was before, and the leader stays.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from raftcache.client.requests import routing
from raftcache.client.requests.response_times import RoutingLimits
from raftcache.client.requests.specs import outcome_of
from raftcache.errors import RequestError

from ..cluster import SimulatedCluster
from ..world.calls import SimulatedCall

PERMANENT_CLIENTS: Final = 2
CALLERS: Final = 2
"""How many requests each client has under way."""
OPERATIONS: Final = (5, 5, 5, 100)
"""How many writes a request may have, drawn each time."""
LARGE_OPERATIONS: Final = 800
"""In a request that takes longer than a client waits for the answer to a small one."""
DEADLINE_MS: Final = 10_000
WINDOW_MS: Final = 500
"""Throughput is measured over this time."""
LEARNING_WINDOWS: Final = 3
"""How long clients may take to adapt to the present latency."""
OVERLOAD_WINDOWS: Final = 6
RECOVERY_WINDOWS: Final = 10
UNDER_OVERLOAD_MIN: Final = 0.5
AFTER_OVERLOAD_MIN: Final = 0.8
"""Throughput compared with that before the overload."""
RETRIES_MAX: Final = 0.75
"""For each request that was answered."""


@dataclass(eq=False)
class Caller:
    """Writes numbered batches one after the other, each until it is answered."""

    _cluster: SimulatedCluster
    _routing: routing.Routing
    _random: Random
    _counts: Counter[str]
    _session: int
    is_stopping: bool = False
    _written: int = 0
    _fields: dict[str, Any] = field(default_factory=dict)
    _call: routing.RoutedCall | None = None
    _latest: SimulatedCall | None = None
    """The latest sending of the present request: its outcome decides what to do next."""

    @property
    def is_busy(self) -> bool:
        """Whether a request is under way."""
        return self._call is not None

    @property
    def _now_ms(self) -> float:
        return self._cluster.scheduler.now_us / 1_000

    def start(self) -> None:
        """Write batches until told to stop."""
        if not self.is_stopping:
            self.write(self._random.choice(OPERATIONS))

    def write(self, count: int) -> None:
        """Write a batch with this number of operations."""
        ops = [
            {"op": "set", "key": f"key-{place}", "value": "v", "seq": seq}
            for place, seq in enumerate(range(self._written + 1, self._written + count + 1))
        ]
        self._fields = {"session": self._session, "ack": self._written, "ops": ops}
        deadline_ms = self._now_ms + DEADLINE_MS
        self._call = call = routing.RoutedCall(self._routing, routing.Kind.ONCE, deadline_ms)
        self._latest = None
        call.begin(self._fields)
        self._next_step(call)

    def _next_step(self, call: routing.RoutedCall) -> None:
        if call is not self._call:
            return
        step = call.next_step(self._now_ms)
        if isinstance(step, routing.Pause):
            self._after(step.until_ms, lambda: self._next_step(call))
            return
        endpoint = step.endpoint
        hosts = self._cluster.hosts
        node = next(name for name in hosts if hosts[name].member.client_endpoint == endpoint)
        if self._latest is not None:
            self._counts["retries"] += 1
        elif node != self._cluster.leader():
            self._counts["misdirected"] += 1
        sent = self._cluster.request(node, "batch", timeout_ms=step.timeout_ms, **self._fields)
        self._latest = sent
        sent.on_answer = lambda _: self._settle(call, sent, outcome_of(sent.replies[0]), endpoint)

        def on_timeout() -> None:
            if not sent.done:
                self._settle(call, sent, routing.NoAnswer(), endpoint)

        self._after(step.answer_by_ms, on_timeout)

    def _settle(
        self, call: routing.RoutedCall, sent: SimulatedCall, outcome: routing.Outcome, endpoint: str
    ) -> None:
        if call is not self._call:
            return
        try:
            is_done = call.settle(self._now_ms, outcome, endpoint)
        except RequestError as error:
            raise AssertionError(self._cluster.explain(f"a batch failed: {error}")) from error
        if is_done:
            call.end()
            self._call = None
            self._written += len(self._fields["ops"])
            self._counts.update(answered=1, written=len(self._fields["ops"]))
            self.start()
        elif sent is self._latest:
            self._next_step(call)

    def _after(self, until_ms: float, action: Callable[[], None]) -> None:
        wait_us = round((until_ms - self._now_ms) * 1_000) + 1
        self._cluster.scheduler.after(max(1, wait_us), action)


def _callers(
    cluster: SimulatedCluster, clients: Iterable[int], counts: Counter[str], timeout_ms: int = 0
) -> Iterator[Caller]:
    """Yield callers. A client's callers share their view of the nodes, as in ``AsyncClient``.

    Args:
        cluster: the cluster that they write to.
        clients: the numbers of their clients, which determine their requests.
        counts: counts written operations, answered requests, retries, and requests that were sent
            to a follower first.
        timeout_ms: when to repeat a request; 0: they learn it.
    """
    endpoints = tuple(host.member.client_endpoint for host in cluster.hosts.values())
    fixed = RoutingLimits(
        silence_ms=timeout_ms, silence_ms_min=timeout_ms, silence_ms_max=timeout_ms
    )
    for number in clients:
        random = Random(f"{cluster.seed}/overload/{number}")
        shared = routing.Routing(endpoints, fixed if timeout_ms else RoutingLimits(), random=random)
        for _ in range(CALLERS):
            session = cluster.ask(cluster.names[0], "session_open", ttl_ms=600_000)["session"]
            yield Caller(cluster, shared, random, counts, session)


class Window:
    """What the clients achieved in one period."""

    def __init__(self, cluster: SimulatedCluster, counts: Counter[str]) -> None:
        self.leader = _leadership(cluster)
        before = counts.copy()
        cluster.run_ms(WINDOW_MS)
        self.counts = counts - before
        self.leader_stayed = self.leader is not None and self.leader == _leadership(cluster)


def _leadership(cluster: SimulatedCluster) -> tuple[str, int] | None:
    """Return the leader and its term."""
    name = cluster.leader()
    return None if name is None else (name, cluster.process(name).server.raft.current_term)


def check_overload(cluster: SimulatedCluster) -> None:
    """Overload a cluster for a while.

    Raises:
        AssertionError: one of the rules above was broken.
    """
    cluster.elect()
    _check_large_request(cluster)
    profile = cluster.profile
    counts: Counter[str] = Counter()
    clients = range(PERMANENT_CLIENTS + profile.overload_clients)
    permanent = list(_callers(cluster, clients[:PERMANENT_CLIENTS], counts))
    temporary = list(
        _callers(cluster, clients[PERMANENT_CLIENTS:], counts, profile.overload_timeout_ms)
    )
    for caller in permanent:
        caller.start()
    Window(cluster, counts)  # the clients find the leader
    usual = Window(cluster, counts)
    for caller in temporary:
        caller.start()
    windows = [Window(cluster, counts) for _ in range(OVERLOAD_WINDOWS)]
    for caller in temporary:
        caller.is_stopping = True
    _check_throughput(cluster, usual, windows)
    _check_leader_is_asked(cluster, usual, windows)
    if profile.overload_timeout_ms == 0:
        _check_retries(cluster, windows[LEARNING_WINDOWS:])
    _check_recovery(cluster, usual, counts)
    for caller in permanent:
        caller.is_stopping = True
    cluster.run_until(lambda: not any(caller.is_busy for caller in (*permanent, *temporary)))


def _check_large_request(cluster: SimulatedCluster) -> None:
    counts: Counter[str] = Counter()
    caller, *_ = _callers(cluster, [PERMANENT_CLIENTS + cluster.profile.overload_clients], counts)
    caller.is_stopping = True
    for count in (1, LARGE_OPERATIONS):  # the first finds the leader
        caller.write(count)
        cluster.run_until(lambda: not caller.is_busy)
    assert counts["retries"] == 0, cluster.explain(
        f"an idle cluster is sent a large request once: it was sent {counts['retries']} more times"
    )


def _check_throughput(cluster: SimulatedCluster, usual: Window, windows: list[Window]) -> None:
    before = usual.counts["written"]
    written = [window.counts["written"] for window in windows]
    assert sum(written) >= UNDER_OVERLOAD_MIN * before * len(written), cluster.explain(
        f"more load leaves at least half of the throughput: in {WINDOW_MS} ms {before} writes "
        f"before, then {written}"
    )


def _check_leader_is_asked(cluster: SimulatedCluster, usual: Window, windows: list[Window]) -> None:
    for window in windows:
        if not window.leader_stayed or window.leader != usual.leader:
            return
        misdirected = window.counts["misdirected"]
        assert misdirected == 0, cluster.explain(
            f"new requests are sent to the leader while it stays: {misdirected} were not"
        )


def _check_retries(cluster: SimulatedCluster, windows: list[Window]) -> None:
    answered = sum(window.counts["answered"] for window in windows)
    retries = sum(window.counts["retries"] for window in windows)
    assert retries <= RETRIES_MAX * answered, cluster.explain(
        f"clients learn how long answers take: {answered} requests were answered under lasting "
        f"load, and {retries} sent again"
    )


def _check_recovery(cluster: SimulatedCluster, usual: Window, counts: Counter[str]) -> None:
    before = usual.counts["written"]
    written = []
    for _ in range(RECOVERY_WINDOWS):
        window = Window(cluster, counts)
        written.append(window.counts["written"])
        if written[-1] >= AFTER_OVERLOAD_MIN * before and window.leader_stayed:
            return
    raise AssertionError(
        cluster.explain(
            f"a cluster recovers once the load ends: in {WINDOW_MS} ms {before} writes before, "
            f"then {written}"
        )
    )
