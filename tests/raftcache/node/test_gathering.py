"""The order of the loop's input and output, and the batching of requests under load."""

from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

import pytest
import zmq

from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.common.system.parent_watch import ParentWatch
from raftcache.metrics import Counters
from raftcache.node import loop as loops
from raftcache.node.file_worker import Worker
from raftcache.node.interfaces import ADMIN_SOCKET, CLIENT_SOCKET, Effects
from raftcache.node.loop import Loop, Resources, Sockets, Waker
from raftcache.node.messages.outbox import Outgoing
from raftcache.node.requests.router import CROWD
from raftcache.node.scheduler import Scheduler, Task
from raftcache.storage.memory import MemoryLog
from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.event_socket import Publisher
from raftcache.transport.peer_sockets import PeerSockets
from raftcache.transport.socket_options import Socket
from tests.support.simulated_nodes import elected

TURNS_MAX = 2_000
"""Each waits for a tick of 10 ms at most."""


@pytest.mark.parametrize("op", ["set", "get"])
def test_leader_is_crowded_while_many_requests_wait_for_a_majority(op: str) -> None:
    cluster, leader, followers = elected()
    cluster.network.blocks = lambda _source, target, _data: target in followers
    fields: dict[str, Any] = {"value": b"v"} if op == "set" else {}

    crowded = []
    for number in range(CROWD):
        crowded.append(_is_crowded(cluster, leader))
        cluster.request(leader, op, key=b"%d" % number, timeout_ms=10_000, **fields)
        cluster.run_ms(1)
    assert crowded == [False] * CROWD
    assert _is_crowded(cluster, leader)

    cluster.network.blocks = lambda _source, _target, _data: False
    cluster.run_until(lambda: not _is_crowded(cluster, leader), within_ms=5_000)


def _is_crowded(cluster: SimulatedCluster, name: str) -> bool:
    return cluster.process(name).server.router.is_crowded


class _Driven:
    """Records what the loop delivers, and reports whether the node is crowded."""

    tick_ms = 10
    client_count = 0
    longest_turn_ms = 0.0
    key_count = 0
    now_ms = 0
    is_finished = False
    slow_clients = frozenset()
    may_stop = True

    def __init__(self) -> None:
        self.is_crowded = False
        self.counters = Counters()
        self.taken: list[tuple[int, bytes]] = []
        self.scheduler = Scheduler(self.tick_ms)
        self.is_over: Callable[[], bool] = lambda: False
        self.stop: Callable[[], None] = lambda: None

    def on_client(self, socket: int, frames: list[bytes]) -> None:
        self.taken.append((socket, frames[-1]))

    def start(self, now_ms: int) -> None:
        self.scheduler.start(now_ms)

    def on_ticks_passed(self) -> None:
        self.scheduler.wake_at_tick(Task.TICK)

    def propose_and_replicate(self) -> None:
        self.scheduler.run(Task)

    def apply_and_reply(self) -> Effects:
        if self.is_over():
            self.stop()
        return Effects([], [], is_crowded=self.is_crowded)

    def finish_stop(self) -> Effects:
        return Effects([], [], is_crowded=self.is_crowded)

    def __getattr__(self, name: str) -> Callable[..., None]:
        assert name.startswith(("on_", "begin_stop")), name
        return lambda *_args: None


class _NoParent(ParentWatch):
    """A parent process that never ends."""

    def __init__(self) -> None:
        pass

    def check(self) -> None:
        pass


class _Bench:
    """A loop with real sockets that drives a :class:`_Driven`."""

    def __init__(self, context: zmq.Context[Socket]) -> None:
        waker = Waker()
        self.driven = _Driven()
        self.worker = Worker(waker.wake)
        self.log = MemoryLog(waker.wake)
        names = count()

        def clients() -> ClientSocket:
            endpoint = f"inproc://gathering-{id(self)}-{next(names)}"
            return ClientSocket(context, endpoint, frame_bytes_max=1_000, connections_max=10)

        peers = PeerSockets(context, "tcp://127.0.0.1:*", frame_bytes_max=1_000, connections_max=10)
        publisher = Publisher(context, "tcp://127.0.0.1:*", connections_max=10)
        self.sockets = Sockets(peers, clients(), clients(), publisher)
        resources = Resources(self.sockets, waker, self.worker, _NoParent())
        self.loop = Loop(self.driven, self.log, resources)
        self.asking = {
            CLIENT_SOCKET: self._connected(context, self.sockets.clients),
            ADMIN_SOCKET: self._connected(context, self.sockets.admin),
        }

    @staticmethod
    def _connected(context: zmq.Context[Socket], to: ClientSocket) -> Socket:
        endpoint = to.router.getsockopt(zmq.LAST_ENDPOINT)
        assert isinstance(endpoint, bytes)
        dealer: Socket = context.socket(zmq.DEALER)
        dealer.connect(endpoint.rstrip(b"\0").decode())
        return dealer

    def run_until(self, is_over: Callable[[], bool]) -> None:
        left = iter(range(TURNS_MAX))
        self.driven.is_over = lambda: is_over() or next(left, None) is None
        self.driven.stop = lambda: setattr(self.loop, "stop_requested", True)
        self.loop.stop_requested = False
        self.loop.run()
        assert is_over(), "it never came"


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Iterator[_Bench]:
    """Return a loop that delays client requests for as long as the node is crowded."""
    monkeypatch.setattr(loops, "GATHER_MS", 10**15)
    context: zmq.Context[Socket] = zmq.Context()
    made = _Bench(context)
    yield made
    made.worker.close()
    context.destroy(linger=0)


def test_client_requests_stay_in_the_socket_while_the_node_is_crowded(bench: _Bench) -> None:
    driven, asking = bench.driven, bench.asking
    driven.is_crowded = True
    bench.run_until(lambda: driven.scheduler.ticks >= 1)
    asking[CLIENT_SOCKET].send(b"one")
    asking[CLIENT_SOCKET].send(b"two")
    asking[ADMIN_SOCKET].send(b"status")
    ticks = driven.scheduler.ticks
    bench.run_until(lambda: driven.scheduler.ticks >= ticks + 10)
    assert driven.taken == [(ADMIN_SOCKET, b"status")]

    driven.is_crowded = False
    bench.run_until(lambda: len(driven.taken) >= 3)
    assert driven.taken[1:] == [(CLIENT_SOCKET, b"one"), (CLIENT_SOCKET, b"two")]


def test_crowded_node_delays_client_requests_only_briefly(
    bench: _Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    driven = bench.driven
    driven.is_crowded = True
    monkeypatch.setattr(loops, "GATHER_MS", 3)
    for number in range(20):
        bench.asking[CLIENT_SOCKET].send(b"%d" % number)
        bench.run_until(lambda: bool(driven.taken) and driven.taken[-1][1] == b"%d" % number)  # noqa: B023 - called at once

    assert [body for _, body in driven.taken] == [b"%d" % number for number in range(20)]


def test_log_write_starts_after_peer_sends_and_before_client_replies(
    bench: _Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A commit waits for the peers, so they get the entries first (thesis §10.2.1)."""
    order: list[str] = []
    sockets = bench.sockets

    def send(peer: str, _frame: bytes, **_options: bool) -> bool:
        order.append(peer)
        return True

    monkeypatch.setattr(sockets.peers, "send", send)
    monkeypatch.setattr(sockets.clients, "send", lambda *_reply: order.append("client"))
    monkeypatch.setattr(bench.log, "begin", lambda: order.append("log"))
    frames = [Outgoing("n2#1", b"entries", []), Outgoing("n3#1", b"entries", [])]

    bench.loop.carry_out(Effects([(CLIENT_SOCKET, [b"client"], b"done")], frames))

    assert order == ["n2#1", "n3#1", "log", "client"]
