"""A node that is overloaded by copies of requests answers few of them."""

from contextlib import ExitStack

import msgspec
import pytest

from tests.support.nodes import ANSWER_MS, Nodes, exchange, receive_reply

pytestmark = pytest.mark.processes

CLIENTS, COPIES = 40, 100
WRITES = 100


def test_copies_of_a_batch_are_dropped_under_overload(tmp_path):
    with Nodes(tmp_path, count=1) as nodes, ExitStack() as stack:
        nodes.start()
        dealers = [
            stack.enter_context(nodes.dealer(nodes["n1"].client_endpoint)) for _ in range(CLIENTS)
        ]

        sessions = [
            exchange(dealer, op="session_open", ttl_ms=600_000)["session"] for dealer in dealers
        ]
        nodes["n1"].pause()
        for dealer, session in zip(dealers, sessions, strict=True):
            request = msgspec.msgpack.encode(batch(session, 0))
            for _ in range(COPIES):
                dealer.send_multipart([b"", request])
            dealer.send_multipart([b"", msgspec.msgpack.encode(batch(session, WRITES))])
        nodes["n1"].resume()

        answered = 0
        for dealer in dealers:
            while (reply := receive_reply(dealer))["id"] == 0:
                assert reply["ok"], reply
                answered += 1
            assert reply["ok"], reply

    assert CLIENTS <= answered < CLIENTS * COPIES / 2


def batch(session, written):
    """Return the batch that follows this many writes."""
    ops = [
        {"op": "incr", "key": f"{session} {place}", "seq": written + place + 1}
        for place in range(WRITES)
    ]
    fields = {"session": session, "ack": written, "timeout_ms": ANSWER_MS}
    return {"op": "batch", "id": written, **fields, "ops": ops}
