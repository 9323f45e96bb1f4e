"""A node starts with the state that its disk holds."""

import pytest

from tests.support.simulated_nodes import elected


@pytest.mark.feature("failover")
def test_a_node_keeps_its_term_and_vote_through_a_power_failure() -> None:
    """Otherwise it could vote twice in one term (§5.2)."""
    cluster, leader, _ = elected()
    before = cluster.process(leader).server.raft.state.hard_state
    assert before.voted_for is not None

    cluster.kill(leader, power=True)
    restarted = cluster.start(leader)

    assert restarted.server.raft.state.hard_state == before
