"""INFO, CONFIG GET and MEMORY USAGE describe the cluster."""

import subprocess

import pytest
import redis

from tests.support.nodes import Nodes
from tests.support.redis_gateway import RedisGateway, require_program
from tests.support.waiting import BOUND_S, wait_until


@pytest.fixture
def client(gateway, wire):
    assert wire.ask("DBSIZE") == b":0\r\n"
    with redis.from_url(gateway.redis_url, socket_timeout=BOUND_S) as connected:
        yield connected


def test_each_database_with_keys_has_a_line(client, wire):
    commands = [["SET", "a", 1], ["SETEX", "b", 9_000, 1], ["SELECT", 10], ["SET", "a", 1]]
    wire.ask_all(commands)

    for found in (client.info("keyspace"), client.pipeline().info("keyspace").execute()[0]):
        assert 8_000_000 < found["db0"].pop("avg_ttl") <= 9_000_000
        assert found == {
            "db0": {"keys": 2, "expires": 1},
            "db10": {"keys": 1, "expires": 0, "avg_ttl": 0},
        }


@pytest.mark.parametrize("seconds", [None, 9_000])
def test_the_usage_of_a_key_is_what_it_adds_to_the_used_memory(client, seconds):
    before = client.info("memory")["used_memory"]

    client.set("name", "v" * 300, ex=seconds)

    added = client.info("memory")["used_memory"] - before
    assert client.memory_usage("name") == client.memory_usage("name", samples=0) == added
    assert client.memory_usage("absent") is None


def test_the_limit_and_the_policy_are_those_of_the_nodes(client):
    memory = client.info("memory")

    assert (memory["maxmemory_human"], memory["maxmemory_policy"]) == ("512.00M", "volatile-lru")
    assert client.config_get("maxmemory*") == {
        "maxmemory": str(512 << 20),
        "maxmemory-policy": "volatile-lru",
    }


@pytest.mark.parametrize("is_refused", [False, True])
def test_info_asks_for_the_whole_status_only_if_a_node_has_no_brief_one(cluster, is_refused):
    if is_refused:
        cluster.refuse(lambda request: request.get("brief"), "unsupported")

    assert b"maxmemory_policy:volatile-lru" in cluster.wire.ask("INFO")
    statuses = [request for request in cluster.node.requests if request["op"] == "status"]
    assert any("brief" not in request for request in statuses) == is_refused


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("MEMORY STATS", b"try MEMORY USAGE key, or INFO memory"),
        ("MEMORY USAGE", b"wrong number of arguments for 'memory|usage'"),
        ("MEMORY USAGE a SAMPLES", b"syntax error"),
        ("MEMORY USAGE a SAMPLES -1", b"syntax error"),
        ("LATENCY DOCTOR", b"metrics for Prometheus"),
        ("LATENCY LATEST", b"metrics for Prometheus"),
    ],
)
def test_errors_say_what_to_use_instead(wire, command, text):
    assert text in wire.ask(*command.split())


def test_redis_cli_finds_the_largest_key(client, gateway):
    client.mset({"small": "v", "large": "v" * 1_000})
    arguments = [require_program("redis-cli"), "-p", str(gateway.redis_port), "--memkeys"]

    output = subprocess.run(arguments, capture_output=True, text=True, check=True).stdout

    assert f"has {client.memory_usage('large')} bytes" in output


@pytest.mark.processes
@pytest.mark.slow
def test_reads_and_expiries_count_once_and_stay_when_a_node_fails(tmp_path):
    def counts():
        found = client.info("stats")
        return [found[name] for name in ("keyspace_hits", "keyspace_misses", "expired_keys")]

    with (
        Nodes(tmp_path) as nodes,
        RedisGateway(nodes.endpoints) as gateway,
        redis.from_url(gateway.redis_url, socket_timeout=BOUND_S) as client,
    ):
        nodes.start()
        leader = nodes.wait_ready()
        client.pipeline().set("a", 1).set("b", 1, px=1).get("a").get("absent").execute()
        wait_until(lambda: counts() == [1, 1, 1])

        nodes[leader].kill()

        assert counts() == [1, 1, 1]
