"""The limit on the bytes that are received from clients at once."""

import zmq

from raftcache.transport.client_socket import ClientSocket
from raftcache.transport.socket_options import Socket

from .peers import BOUND_MS


def test_receive_stops_at_the_byte_limit(context: zmq.Context[Socket]) -> None:
    listener = ClientSocket(context, "tcp://127.0.0.1:*", frame_bytes_max=1000, connections_max=9)
    client = context.socket(zmq.DEALER)
    endpoint = listener.router.getsockopt(zmq.LAST_ENDPOINT)
    assert isinstance(endpoint, bytes)
    client.connect(endpoint.rstrip(b"\0").decode())
    for number in range(9):
        client.send_multipart([b"", b"%d" % number * 100])
    taken: list[int] = []
    while sum(taken) < 9:
        assert listener.router.poll(BOUND_MS), "no request came"
        taken.append(len(listener.receive(1_000, 250)))
        if taken[-1] == 3:
            assert listener._poller.poll(0) == {listener.router}

    assert max(taken) <= 3
    client.close()
    listener.close()
