"""A client that was given one node of a real cluster continues at the others."""

import pytest

from raftcache.client import Client

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes


def test_a_client_of_only_the_leader_survives_its_failure(raft_cluster):
    with Client(raft_cluster.endpoint(raft_cluster.leader), timeout=60) as client:
        watch = client.watch("k", from_rev=client.set("k", "v") + 1)

        raft_cluster.kill_leader()

        client.set("k", "w")
        assert watch.next(60).value == b"w"
