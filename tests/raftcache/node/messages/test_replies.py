"""What a node advises when it gives up on a request."""

import pytest

from tests.support.simulated_nodes import elected, isolate


@pytest.mark.parametrize(
    ("op", "fields", "advice"),
    [
        ("set", {"key": "a", "value": "1"}, "read before you write again"),
        ("session_open", {"ttl_ms": 10_000}, "try again"),
    ],
)
def test_only_a_write_of_keys_leaves_something_to_find_out(op, fields, advice):
    cluster, leader, _ = elected()
    isolate(cluster, leader)

    reply = cluster.ask(leader, op, timeout_ms=100, **fields)

    assert (reply["error"], reply["applied"]) == ("timeout", "unknown")
    assert reply["message"].endswith(advice)
