"""Invalid frames, bytes and connections at the ports of a real node."""

import random
import socket
import struct
from contextlib import ExitStack, suppress
from itertools import product

import msgspec
import pytest
import zmq

from raftcache.limits import FRAME_BYTES_MAX
from raftcache.protocol.peer import PeerFrame, encode_peer_frame
from tests.support.nodes import ANSWER_MS, Reply, exchange
from tests.support.waiting import BOUND_S, wait_until

from .target import KEY, LIMITS, VALUE, Target

pytestmark = pytest.mark.processes

pack = msgspec.msgpack.encode
unpack = msgspec.msgpack.decode

REQUEST_BYTES = LIMITS["request_bytes"]
PING = pack({"op": "ping"})
SILENT_CONNECTIONS = 300
UNREAD_REQUESTS = 30_000
BOTH = pytest.mark.parametrize("target", ["leader", "follower"], indirect=True)


@pytest.mark.parametrize("count", [0, 2, 15, 16, 17, 1000])
def test_behind_the_delimiter_is_exactly_one_frame(target: Target, count: int) -> None:
    reply = unpack(target.send(b"", *[PING] * count))

    assert (reply["ok"], reply["error"]) == (False, "bad_request")
    assert "exactly one" in reply["message"]


@pytest.mark.parametrize("count", [1, 2, 16, 17, 1000])
def test_dealer_without_delimiter_gets_a_bad_request_error(target: Target, count: int) -> None:
    reply = unpack(target.send(*[PING] * count))

    assert (reply["ok"], reply["error"]) == (False, "bad_request")
    assert "delimiter" in reply["message"]


def test_two_hundred_thousand_frames_in_one_message_are_one_bad_request(
    target: Target,
) -> None:
    """ZeroMQ limits the size of frames, not their number. A node keeps the first sixteen."""
    reply = unpack(target.send(b"", *[b"x"] * 200_000))

    assert (reply["ok"], reply["error"]) == (False, "bad_request")


def test_an_envelope_comes_back_as_it_was(target: Target) -> None:
    """The frames before the delimiter belong to the client. REQ_CORRELATE puts a number there."""
    envelope = [b"\x00\x01", b"anything", bytes(1000)]
    with target.dealer() as dealer:
        dealer.send_multipart([*envelope, b"", PING])
        assert dealer.poll(ANSWER_MS)

        assert dealer.recv_multipart()[:-1] == [*envelope, b""]


def test_a_req_socket_that_correlates_gets_its_own_answer_after_a_timeout(
    target: Target,
) -> None:
    with target.dealer(zmq.REQ) as req:
        req.setsockopt(zmq.REQ_RELAXED, 1)
        req.setsockopt(zmq.REQ_CORRELATE, 1)
        req.send(pack({"op": "get", "key": KEY, "id": "given up"}))
        req.send(pack({"op": "get", "key": KEY, "id": "asked again"}))
        assert req.poll(ANSWER_MS)

        reply = unpack(req.recv())

    assert (reply["id"], reply["value"]) == ("asked again", VALUE.encode())


@pytest.mark.parametrize("json_", [False, True], ids=["messagepack", "json"])
@pytest.mark.parametrize("size", [REQUEST_BYTES + 1, 16 * REQUEST_BYTES])
def test_request_over_the_limit_is_too_large(target: Target, size: int, *, json_: bool) -> None:
    encode = msgspec.json.encode if json_ else pack
    fields = {"op": "set", "id": 7, "key": KEY}
    overhead = len(encode(fields | {"value": "x" * size})) - size
    frame = encode(fields | {"value": "x" * (size - overhead)})
    assert len(frame) == size

    answer = target.send(b"", frame)

    reply = msgspec.json.decode(answer) if json_ else unpack(answer)
    assert (reply["ok"], reply["error"], reply["id"]) == (False, "too_large", 7)
    assert str(REQUEST_BYTES) in reply["message"]


def test_a_frame_far_over_the_limit_ends_its_connection_and_no_other(target: Target) -> None:
    with target.dealer() as good, target.dealer() as bad:
        _assert_answered(good)
        with bad.get_monitor_socket(int(zmq.Event.DISCONNECTED)) as monitor:
            bad.setsockopt(zmq.RECONNECT_IVL, -1)
            bad.send_multipart([b"", b"x" * (FRAME_BYTES_MAX + 1)])

            assert monitor.poll(ANSWER_MS), "the connection was not closed"
            bad.disable_monitor()
        _assert_answered(good)


@pytest.mark.parametrize("with_delimiter", [False, True], ids=["bare", "behind a delimiter"])
def test_a_peer_frame_on_the_clients_port_is_a_bad_request(
    target: Target, *, with_delimiter: bool
) -> None:
    """This happens if a node of another cluster had this address before."""
    frame = _peer_frame(target, target.nodes.cluster_id)

    reply = unpack(target.send(*([b""] if with_delimiter else []), frame))

    assert (reply["ok"], reply["error"]) == (False, "bad_request")


@BOTH
def test_invalid_frames_on_the_peer_port_are_dropped_and_counted(target: Target) -> None:
    # On a busy host there may be an election without any cause, but not each time.
    wait_until(lambda: _leaves_role_and_term(target), "frames that change nothing")


def _leaves_role_and_term(target: Target) -> bool:
    """Send invalid frames to the peer port; return whether role and term are unchanged."""
    generator = random.Random(1)
    own = target.nodes.cluster_id
    malformed = [b"", b"\xc1", b"{}", PING, b"\x91" * 10_000, b"\xdd\xff\xff\xff\xff"]
    malformed += [generator.randbytes(generator.randrange(200)) for _ in range(200)]
    good = _peer_frame(target, own)
    malformed += [good[:length] for length in range(len(good))]
    messages = [[frame] for frame in malformed]
    messages += [[b"", PING], [b""] * 1000, [good, good]]
    strangers = [
        _peer_frame(target, "f" * 32),
        _peer_frame(target, own, source="n9#1"),
        _peer_frame(target, own, source="n2#0"),
        _peer_frame(target, own, target_id="n9#1"),
    ]
    messages += [[frame] for frame in strangers]
    before = _status(target)
    with target.nodes.dealer(target.peer_endpoint) as dealer:
        for frames in messages:
            dealer.send_multipart(frames)

        def dropped() -> int:
            then: dict[str, int] = before["dropped"]
            now: dict[str, int] = _status(target)["dropped"]
            return sum(now.values()) - sum(then.values())

        # Three messages of many frames are dropped by the socket, before anything is counted.
        wait_until(lambda: dropped() >= len(messages) - 3, "all of it was read")
        assert dealer.poll(BOUND_S * 1_000)
        assert b"port for peers" in dealer.recv_multipart()[-1], "the request of a client"
        assert dealer.poll(0) == 0, "a stranger gets no answer"
    after = _status(target)
    assert {"malformed", "other_cluster", "other_target", "stranger"} <= set(after["dropped"])
    return bool((after["term"], after["role"]) == (before["term"], before["role"]))


@BOTH
def test_client_that_never_reads_does_not_block_others(target: Target) -> None:
    request = pack({"op": "get", "key": KEY, "timeout_ms": 60_000})
    with target.dealer() as unread:
        unread.setsockopt(zmq.SNDHWM, 0)
        unread.setsockopt(zmq.RCVHWM, 1)
        unread.disconnect(target.endpoint)
        unread.connect(target.endpoint)
        for number in range(UNREAD_REQUESTS):
            unread.send_multipart([b"", request])
            if number % 10_000 == 0:
                target.assert_answers()

        target.assert_answers()


NO_HANDSHAKE = [
    bytes.fromhex("16030100c8010000c40303") + bytes(200),  # TLS
    b"\x00" * 100_000,
    b"\xff" * 100_000,
    random.Random(2).randbytes(100_000),
    b"\xff\x00\x00\x00\x00\x00\x00\x00\x01\x7f\x03",  # half a greeting
]


def test_connections_without_a_handshake_are_closed_and_block_no_client(target: Target) -> None:
    """All are open at once, because some last until the timeout of the handshake."""
    cases = list(product(["client", "peer", "events"], NO_HANDSHAKE))
    with ExitStack() as stack:
        connections = []
        for port, sent in cases + [("client", b"")] * SILENT_CONNECTIONS:
            connection = socket.create_connection(target.address(port), timeout=BOUND_S)
            connections.append(stack.enter_context(connection))
            _send_until_closed(connection, sent)

        target.assert_answers()

        for connection in connections:
            _read_to_end(connection)


def test_http_request_on_the_client_port_does_not_block_others(target: Target) -> None:
    """To libzmq this looks like a peer of ZMTP 1.0, which has no handshake that could time out."""
    with socket.create_connection(target.address(), timeout=BOUND_S) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n" * 100)

        target.assert_answers()


@pytest.mark.parametrize(
    "after_handshake",
    [
        pytest.param(b"\x02" + struct.pack(">Q", 2**63), id="a frame of 2^63 bytes"),
        pytest.param(b"\x02" + struct.pack(">Q", 2**40), id="a frame of a TiB"),
        pytest.param(b"\x06" + struct.pack(">Q", 2**62), id="a command of 2^62 bytes"),
    ],
)
def test_a_protocol_error_after_the_handshake_closes_the_connection(
    target: Target, after_handshake: bytes
) -> None:
    with socket.create_connection(target.address(), timeout=BOUND_S) as connection:
        _greet(connection)
        _send_until_closed(connection, after_handshake)

        _read_to_end(connection)


@pytest.mark.parametrize(
    "delimiter",
    [
        pytest.param(b"\x04\x05\x04JUNK\x01\x00", id="after an unknown command"),
        pytest.param(b"\xf9\x00", id="with reserved flags"),
    ],
)
def test_unknown_commands_and_flags_are_ignored(target: Target, delimiter: bytes) -> None:
    request = pack({"op": "ping"})
    with socket.create_connection(target.address(), timeout=BOUND_S) as connection:
        _greet(connection)
        connection.sendall(delimiter + bytes([0, len(request)]) + request)

        assert _read_exactly(connection, 2) == b"\x01\x00"  # the delimiter of a reply


def test_unfinished_multipart_message_does_not_block_others(target: Target) -> None:
    with socket.create_connection(target.address(), timeout=BOUND_S) as connection:
        _greet(connection)
        connection.sendall(b"\x01\x00" + b"\x01\x05hello" * 1000)  # each says: more follows
        target.assert_answers()


@pytest.mark.parametrize("kind", [zmq.SUB, zmq.PUSH, zmq.PULL, zmq.PAIR, zmq.REP])
def test_a_socket_of_a_wrong_type_gets_nothing(target: Target, kind: int) -> None:
    with target.nodes.dealer(target.endpoint, kind) as stranger, target.dealer() as good:
        if kind == zmq.SUB:
            stranger.setsockopt(zmq.SUBSCRIBE, b"")

        _assert_answered(good)
        assert stranger.poll(0) == 0


def test_clients_that_leave_before_their_reply_do_not_block_others(target: Target) -> None:
    request = pack({"op": "incr", "key": "left"})
    for _ in range(300):
        with target.dealer() as dealer:
            dealer.send_multipart([b"", request], zmq.DONTWAIT)

    target.assert_answers()


def _peer_frame(target: Target, cluster_id: str, *, source: str = "", target_id: str = "") -> bytes:
    other = next(name for name in target.nodes.by_name if name != target.name)
    frame = PeerFrame(
        cluster_id, source or f"{other}#1", target_id or f"{target.name}#1", [], [], []
    )
    return encode_peer_frame(frame)


def _status(target: Target) -> Reply:
    status = target.nodes.status(target.name, timeout_ms=ANSWER_MS)
    assert status is not None
    return status


def _assert_answered(dealer: "zmq.Socket[bytes]") -> None:
    def answer() -> Reply | None:
        reply = exchange(dealer, op="get", key=KEY)
        return reply if reply["ok"] else None  # there may be an election

    assert wait_until(answer, "a read is answered")["value"] == VALUE.encode()


def _greet(connection: socket.socket) -> None:
    """Do the handshake of a DEALER, by hand (ZMTP 3.0, NULL)."""
    connection.sendall(b"\xff" + bytes(8) + b"\x7f\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32))
    _read_exactly(connection, 64)
    ready = b"\x05READY" + b"\x0bSocket-Type" + struct.pack(">I", 6) + b"DEALER"
    connection.sendall(b"\x04" + bytes([len(ready)]) + ready)
    _, length = _read_exactly(connection, 2)
    _read_exactly(connection, length)


def _read_exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        more = connection.recv(count - len(data))
        assert more, "the connection ended during the handshake"
        data += more
    return data


def _send_until_closed(connection: socket.socket, data: bytes) -> None:
    with suppress(ConnectionResetError, BrokenPipeError):
        connection.sendall(data)


def _read_to_end(connection: socket.socket) -> None:
    """Read until the node has closed the connection."""
    with suppress(ConnectionResetError):
        while connection.recv(65_536):
            pass
