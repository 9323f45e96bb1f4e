"""Replies wait in bounded queues, and a client that reads them loses none."""

import pytest

from raftcache.transport.client_socket import BACKLOG_BYTES_MAX
from tests.support.nodes import Nodes, receive_reply, send_request

pytestmark = pytest.mark.processes

VALUE = bytes(1024 * 1024)


def test_pipelined_reads_of_more_than_the_queues_hold_are_all_answered(tmp_path) -> None:
    count = 5 * BACKLOG_BYTES_MAX // len(VALUE)
    with Nodes(tmp_path, count=1) as nodes:
        nodes.start()
        leader = nodes.wait_ready()
        nodes.done(leader, "set", key="key", value=VALUE)
        dealer = nodes.dealer(nodes[leader].client_endpoint)

        for number in range(count):
            send_request(dealer, op="get", key="key", id=number, timeout_ms=60_000)
        replies = (receive_reply(dealer) for _ in range(count))

        assert sorted(reply["id"] for reply in replies) == list(range(count))
