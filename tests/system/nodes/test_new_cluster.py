"""A new cluster has all its features as soon as a majority of its members runs."""

import pytest

from raftcache import Client
from raftcache.errors import OverQuota
from raftcache.limits import KEY_BYTES_MAX
from tests.support.nodes import Nodes, write_settings
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

MIB = 1024 * 1024


def test_two_of_three_nodes_serve_locks_times_to_live_sessions_and_the_memory_limit(tmp_path):
    with Nodes(tmp_path) as nodes:
        for name in ("n1", "n2"):
            write_settings(nodes[name], cache={"max_bytes": MIB, "eviction": "none"})
            nodes[name].start()
        with Client(nodes.endpoints, timeout=BOUND_S) as client:
            with client.lock("report"):
                assert not client.lock("report").acquire(timeout=0)

            client.set("token", "secret", ttl=0.1)
            wait_until(lambda: client.get("token") is None, "the key has expired")

            session = nodes.done("n1", "session_open", ttl_ms=60_000)["session"]
            write = {"key": b"n", "session": session, "seq": 1}
            assert [nodes.done(name, "incr", **write)["value"] for name in ("n1", "n2")] == [1, 1]

            client.set("k" * KEY_BYTES_MAX, bytes(MIB * 2 // 3))
            with pytest.raises(OverQuota):
                client.set("more", bytes(MIB * 2 // 3))
        nodes.assert_no_defects()
