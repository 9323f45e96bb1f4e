"""A gateway learns from the nodes which databases hold jobs."""

import pytest

from raftcache.gateway.redis.commands.job_databases import JobDatabases
from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway, command
from tests.support.waiting import wait_until


def configure(node, *prefixes):
    node.values["cache"] = {"never_evict": prefixes}
    write_settings(node)


def test_one_node_is_enough_until_it_is_removed():
    databases = JobDatabases(["redis/3/"])
    assert databases.numbers == {3}

    databases.learn("a", ["redis/15/", "other/"])
    databases.learn("b", [])
    assert (databases.numbers, databases.prefixes) == ({15}, (b"redis/15/",))

    databases.keep_only(["b"])
    databases.learn("b", [])
    assert not databases.numbers


@pytest.mark.processes
def test_never_evict_is_learned_without_a_leader_and_reported_once_all_nodes_have_it(
    tmp_path, monkeypatch
):
    told = []
    monkeypatch.setattr(JobDatabases, "learn", lambda _self, _endpoint, own: told.append(own))
    with Nodes(tmp_path, 2, durability="memory") as nodes:
        first, second = nodes.by_name.values()
        configure(first, "redis/15/")
        first.start()
        with RedisGateway(nodes.endpoints) as gateway, gateway.wire() as wire:
            wait_until(lambda: ["redis/15/"] in told)
            second.start()
            wait_until(lambda: [] in told)
            wire.ask("SELECT", 15)
            wait_until(lambda: b"volatile-lru" in wire.ask("CONFIG", "GET", "maxmemory-policy"))

            configure(second, "redis/15/")

            wait_until(lambda: b"noeviction" in wire.ask("CONFIG", "GET", "maxmemory-policy"))
            assert b"maxmemory_policy:noeviction" in wire.ask("INFO")
            wire.ask("SELECT", 1)
            assert b"maxmemory_policy:volatile-lru" in wire.ask("INFO")


@pytest.mark.slow
@pytest.mark.processes
def test_commands_wait_at_a_gateway_that_starts_before_all_nodes(tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        configure(nodes["n1"], "redis/15/")
        gateway = RedisGateway(nodes.endpoints, timeout_ms=4_000, never_evict=["redis/15/"])
        with gateway, gateway.wire() as worker, gateway.wire() as other:
            worker.ask("SELECT", 15)
            worker.send(command("GET", "a"))
            assert other.ask("GET", "a").startswith(b"-UNAVAILABLE")

            nodes.start()

            assert worker.read() == b"$-1\r\n"
