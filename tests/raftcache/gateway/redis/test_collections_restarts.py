"""Replies to random commands match Redis, with deep trees and across snapshots and restarts."""

import pytest

from raftcache import Client
from raftcache.store.collections import pages, tree
from tests.support.effort import scaled
from tests.support.nodes import Nodes
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S

from .comparison import Comparison
from .random_collections import FORMS_BY_TYPE, RandomCollections

ROUNDS = 4
SMALL_NODE = """
import runpy
from raftcache.store.collections import pages, tree
pages.PAGE_ITEMS_MAX, tree.CHILDREN_MAX = {}, {}
runpy.run_module("raftcache.node", run_name="__main__")
"""
"""A program that runs a node. It takes the maximum items per page and children per tree node."""


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize(("items", "children"), [(3, 2), (6, 3)])
@pytest.mark.parametrize("seed", range(scaled(1)))
def test_deep_trees_get_the_replies_of_redis_across_restarts(
    real_redis, tmp_path, monkeypatch, seed, items, children
):
    # Use the same limits in this process, which runs the gateway.
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", items)
    monkeypatch.setattr(tree, "CHILDREN_MAX", children)
    program = ["-c", SMALL_NODE.format(items, children)]
    commands = RandomCollections(f"{seed} {items}", list(FORMS_BY_TYPE), others=0.02, scripted=0.2)

    def start():
        nodes["n1"].start(program)
        nodes.wait_ready()

    with Nodes(tmp_path, 1) as nodes:
        start()
        with Client(nodes.endpoints, timeout=BOUND_S) as client:
            client.session()  # Wait until the node accepts the newest command version.
        with (
            RedisGateway(nodes.endpoints) as gateway,
            Comparison(gateway.redis_port, real_redis, 2 + children % 2, commands) as comparison,
        ):
            for _ in range(ROUNDS):
                comparison.run(40, pipeline=20)
                assert nodes.ask_at(nodes["n1"].values["admin_endpoint"], "snapshot")["ok"]
                comparison.run(20, pipeline=20)  # These writes are replayed from the log.
                comparison.end_transactions()
                nodes["n1"].kill()
                start()
                comparison.send(commands.read_all())
        nodes.assert_no_defects()
