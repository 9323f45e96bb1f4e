"""Nodes count the operations within batches and transactions."""

import pytest

from tests.support.simulated_nodes import ready

GET, RANGE = {"op": "get", "key": b"a"}, {"op": "range", "prefix": b""}
SET, STAT = {"op": "set", "key": b"a", "value": b"1"}, {"op": "stat", "key": b"a"}


@pytest.mark.parametrize(("op", "field"), [("batch", "ops"), ("txn", "then")])
@pytest.mark.parametrize(
    ("ops", "reads", "writes"),
    [([GET] * 5, 5, 0), ([SET] * 3, 0, 3), ([GET, RANGE, SET], 2, 1), ([STAT, SET], 1, 1)],
)
def test_reads_and_writes_of_batches_and_transactions_are_counted_apart(
    op, field, ops, reads, writes
):
    cluster, leader, (follower, _) = ready()

    assert cluster.ask(leader, op, **{field: ops})["ok"]

    counts = [cluster.ask(node, "status")["metrics"]["batched"] for node in (leader, follower)]
    assert counts == [{"reads": reads, "writes": writes}, {"reads": 0, "writes": 0}]
