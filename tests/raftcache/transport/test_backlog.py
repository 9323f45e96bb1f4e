"""Replies to slow clients are queued in order, up to a limit."""

from collections import defaultdict
from random import Random

import pytest
import zmq

from raftcache.transport import client_socket
from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.socket_options import NOBLOCK, NOBLOCK_MORE, Socket
from tests.support.effort import scaled
from tests.support.waiting import wait_until

REPLY = b"r" * 64 * 1024


def connected(context: zmq.Context[Socket]) -> tuple[ClientSocket, Socket, list[bytes]]:
    """Return a server socket, a client socket that does not read, and its envelope."""
    server = ClientSocket(context, "tcp://127.0.0.1:*", frame_bytes_max=1 << 20, connections_max=10)
    client = context.socket(zmq.DEALER)
    client.setsockopt(zmq.RCVHWM, 1)
    client.connect(server.router.getsockopt_string(zmq.LAST_ENDPOINT))
    client.send_multipart([b"", b"hello"])
    assert server.router.poll(30_000)
    routing_id, delimiter, _ = server.receive(1)[0]
    return server, client, [routing_id, delimiter]


def test_a_client_that_reads_nothing_costs_a_bounded_amount(context: zmq.Context[Socket]) -> None:
    server, client, envelope = connected(context)

    for _ in range(2_000):
        server.send(envelope, REPLY)

    assert server.backlogs
    assert sum(server._backlog_bytes.values()) <= client_socket.BACKLOG_BYTES_MAX
    assert server.dropped > 0
    client.close(0)
    server.close()


def test_backlog_arrives_in_order_once_the_client_reads(
    context: zmq.Context[Socket],
) -> None:
    server, client, envelope = connected(context)
    count = 0
    while not server.backlogs:
        server.send(envelope, count.to_bytes(4, "big") + REPLY)
        count += 1

    def has_reply():
        server.flush()  # As a node does in each turn: libzmq learns late that there is room again.
        return client.poll(1)

    received: list[int] = []
    while len(received) < count:
        wait_until(has_reply, "what was held back arrives")
        received.append(int.from_bytes(client.recv_multipart()[1][:4], "big"))

    assert received == list(range(count))
    assert not server.backlogs
    assert server.dropped == 0
    client.close(0)
    server.close()


def test_backlog_of_a_disconnected_client_is_dropped(context: zmq.Context[Socket]) -> None:
    server, client, envelope = connected(context)
    while not server.backlogs:
        server.send(envelope, REPLY)

    client.close(0)
    server.router.poll(100)
    for _ in range(1_000):
        server.flush()
        if not server.backlogs:
            break
        server.router.poll(10)

    assert not server.backlogs
    server.close()


QUEUED_MAX = 3
"""Replies that a queue of these tests takes for a client that does not read."""


class Queues:
    """A fake ROUTER with short queues."""

    def __init__(self) -> None:
        self.of: defaultdict[bytes, list[bytes]] = defaultdict(list)
        self.gone: set[bytes] = set()
        self._frames: list[bytes] = []

    def put(self, client: bytes, reply: bytes) -> None:
        """Take a reply, or raise what libzmq does."""
        if client in self.gone:
            raise zmq.ZMQError(zmq.EHOSTUNREACH)
        if len(self.of[client]) >= QUEUED_MAX:
            raise zmq.Again
        self.of[client].append(reply)

    def send(self, frame: bytes, flags: int) -> None:
        """Take a frame of a reply; whether there is room is found out at the first."""
        if not self._frames:
            self.put(frame, b"")
            self.of[frame].pop()
        self._frames.append(frame)
        assert flags == (NOBLOCK_MORE if len(self._frames) < 3 else NOBLOCK)
        if flags == NOBLOCK:
            client, _, reply = self._frames
            self.put(client, reply)
            self._frames = []


class Model:
    """A model of the backlog that recomputes all sizes."""

    def __init__(self) -> None:
        self.queues = Queues()
        self.kept: defaultdict[bytes, list[bytes]] = defaultdict(list)
        self.dropped = 0

    def send(self, client: bytes, reply: bytes) -> None:
        """Queue a reply, keep it behind the others, or drop it."""
        if not self.kept[client] and self.queue(client, reply):
            return
        of_client = sum(map(len, self.kept[client]))
        of_all = sum(len(one) for kept in self.kept.values() for one in kept)
        if of_client >= client_socket.BACKLOG_BYTES_MAX or (
            of_all >= client_socket.BACKLOGS_BYTES_MAX
            and of_client >= client_socket.BACKLOG_BYTES_MIN
        ):
            self.dropped += 1
        else:
            self.kept[client].append(reply)

    def flush(self) -> None:
        """Queue what was kept, as far as there is room."""
        for client, kept in self.kept.items():
            while kept and self.queue(client, kept[0]):
                del kept[0]

    def queue(self, client: bytes, reply: bytes) -> bool:
        """Queue a reply, or drop it if nobody is there; False: there is no room."""
        try:
            self.queues.put(client, reply)
        except zmq.Again:
            return False
        except zmq.ZMQError:
            self.dropped += 1
        return True


def test_backlog_limits_count_only_currently_queued_bytes(
    context: zmq.Context[Socket], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_socket, "BACKLOG_BYTES_MAX", 100)
    monkeypatch.setattr(client_socket, "BACKLOGS_BYTES_MAX", 150)
    monkeypatch.setattr(client_socket, "BACKLOG_BYTES_MIN", 20)
    for seed in range(scaled(20)):
        random, model, queues = Random(seed), Model(), Queues()
        server = ClientSocket(
            context, "tcp://127.0.0.1:*", frame_bytes_max=1000, connections_max=10
        )
        server._send_frame = queues.send
        names = [b"a", b"b", b"c"]
        for number in range(400):
            client, do = random.choice(names), random.random()
            if do < 0.6:
                reply = b"%03d" % number + b"." * random.choice((0, 7, 17, 47, 97, 98))
                server.send([client, b""], reply)
                model.send(client, reply)
            elif do < 0.8:
                count = random.randint(1, QUEUED_MAX)
                for each in (queues, model.queues):
                    del each.of[client][:count]
            elif do < 0.98:
                server.flush()
                model.flush()
            else:
                names[names.index(client)] = b"%d" % number  # Somebody else comes in its place.
                for each in (queues, model.queues):
                    each.gone.add(client)

            assert queues.of == model.queues.of, (seed, number)
            assert server.dropped == model.dropped, (seed, number)
            assert set(server.backlogs) == {name for name, kept in model.kept.items() if kept}
        server.close()


@pytest.mark.parametrize(("seconds", "kept"), [(3_600, {b"stuck", b"other"}), (-3_600, {b"other"})])
def test_a_stuck_client_loses_its_backlog_only_when_all_backlogs_are_full(
    context: zmq.Context[Socket], monkeypatch: pytest.MonkeyPatch, seconds: int, kept: set[bytes]
) -> None:
    monkeypatch.setattr(client_socket, "BACKLOGS_BYTES_MAX", 100)
    monkeypatch.setattr(client_socket, "STUCK_SECONDS", seconds)
    server = ClientSocket(context, "tcp://127.0.0.1:*", frame_bytes_max=1000, connections_max=10)
    server._send_frame = Queues().send
    backlogs = []
    for client, size in ((b"stuck", 99), (b"other", 1)):
        for _ in range(QUEUED_MAX + 1):
            server.send([client, b""], bytes(size))
        server.flush()
        backlogs.append(set(server.backlogs))
    server.close()

    assert backlogs == [{b"stuck"}, kept]
