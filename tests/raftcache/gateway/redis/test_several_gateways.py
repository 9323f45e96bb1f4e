"""Gateways of one cluster behave like one server."""

import hashlib
import socket
from itertools import cycle

import pytest
import redis

from raftcache import Client
from raftcache.client.requests.routing import RoutedCall
from raftcache.common.formats import redis_state
from raftcache.gateway.redis.backend import nodes as asking
from raftcache.gateway.redis.scripts import cache as sources
from raftcache.gateway.redis.scripts import state_exchange
from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import Store
from tests.support.lua import needs_lua, require_lua
from tests.support.memory_node import MemoryNode
from tests.support.nodes import Nodes
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import BOUND_S, wait_until

SCRIPT = "return redis.call('exists', 'a') + 7"
DIGEST = hashlib.sha1(SCRIPT.encode(), usedforsecurity=False).hexdigest()
NAMES = [b"", *(b"key%d" % number for number in range(7)), b"z" * 1_000]


@pytest.fixture
def connect(request, shared_lua_processes):
    """Return a function that starts a gateway, and returns a client of it."""

    def start(endpoints, **settings):
        gateway = RedisGateway(endpoints, **settings).__enter__()
        request.addfinalizer(gateway.stop)
        client = redis.from_url(gateway.redis_url, socket_timeout=BOUND_S)
        request.addfinalizer(client.close)
        return client

    return start


@pytest.fixture
def node():
    with MemoryNode() as running:
        yield running


def plainly(client, cursor):
    return client.scan(cursor, count=2)


def in_transaction(client, cursor):
    return client.pipeline().scan(cursor, count=2).execute()[0]


def in_script(client, cursor):
    require_lua()
    cursor, names = client.eval("return redis.call('scan', ARGV[1], 'count', 2)", 0, cursor)
    return int(cursor), names


def scan_in_turns(clients, step=plainly, cursor=0):
    found = []
    for client in cycle(clients):
        cursor, names = step(client, cursor)
        found += names
        assert 0 <= cursor < 10**14
        if not cursor:
            break
    return found


@pytest.mark.parametrize("step", [plainly, in_transaction, in_script])
def test_any_gateway_continues_a_scan(node, connect, step):
    clients = [connect([node.endpoint]) for _ in range(2)]
    clients[0].mset(dict.fromkeys(NAMES, 1))

    assert scan_in_turns(clients, step) == NAMES


@pytest.mark.slow
@pytest.mark.parametrize("load", [("SCRIPT", "LOAD", SCRIPT), ("EVAL", SCRIPT, 0)])
def test_scripts_are_loaded_and_flushed_for_all_gateways(node, connect, load):
    first, second = (connect([node.endpoint]) for _ in range(2))

    for loads, flushes in [(first, first), (first, second), (second, first)]:
        loads.execute_command(*load)
        for client in (first, second):
            assert client.script_exists(DIGEST.upper(), "0" * 40, b"\xff" * 40) == [1, 0, 0]
            assert client.evalsha(DIGEST, 0) == 7
        flushes.script_flush()
        for client in (first, second):
            with pytest.raises(redis.exceptions.NoScriptError):
                client.evalsha(DIGEST, 0)


def test_a_script_with_another_digest_is_not_run(node, connect):
    node.edit = lambda request, reply: (
        reply | {"value": b"return 666"} if request["op"] == "redis_script" else reply
    )

    with pytest.raises(redis.exceptions.NoScriptError):
        connect([node.endpoint]).evalsha(DIGEST, 0)


@pytest.mark.slow
@needs_lua
def test_sharing_writes_nothing_and_needs_only_the_role_read(node, connect):
    connect([node.endpoint]).mset(dict.fromkeys(NAMES, 1))
    server = node.store.server
    server.client_role, server._role_of = None, lambda *_: "read"
    first, second = (connect([node.endpoint]) for _ in range(2))
    with Client([node.endpoint], timeout=BOUND_S) as native:
        before = native.status()["store_rev"]

        assert scan_in_turns([first, second]) == NAMES
        assert second.evalsha(first.script_load(SCRIPT), 0) == 7
        with pytest.raises(redis.ResponseError, match="may only read"):
            first.script_flush()

        assert native.status()["store_rev"] == before


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", [("SCAN", 0, "COUNT", 1), ("SCRIPT", "LOAD", SCRIPT), ("INFO",)]
)
def test_a_dead_node_is_not_asked_again_for_each_command(connect, monkeypatch, command):
    monkeypatch.setattr(asking, "SKIP_SECONDS", 10 * BOUND_S)
    # So the first INFO waits until the connection has failed, however late that is noticed.
    monkeypatch.setattr(asking, "GRACE_SECONDS", BOUND_S)
    monkeypatch.setattr(state_exchange, "PAUSE_SECONDS", BOUND_S)
    attempts = []
    send_to = RoutedCall.send_to

    def count(call, endpoint, now_ms):
        attempts.append(call.pinned)
        return send_to(call, endpoint, now_ms)

    monkeypatch.setattr(RoutedCall, "send_to", count)
    with MemoryNode() as living, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        dead = f"tcp://127.0.0.1:{closed.getsockname()[1]}"
        client = connect([living.endpoint], seeds=(dead,))
        client.mset(dict.fromkeys(NAMES, 1))
        client.info()
        attempts.clear()

        for _ in range(20):
            client.execute_command(*command)

    assert attempts.count(living.endpoint) >= 20
    assert dead not in attempts


@pytest.mark.slow
@needs_lua
def test_eval_displaces_no_loaded_script(node, connect, monkeypatch):
    monkeypatch.setattr(redis_state, "BYTES_MAX", 100)
    first = connect([node.endpoint])
    first.eval(SCRIPT, 0)
    first.script_load(SCRIPT)
    first.eval(SCRIPT, 0)

    assert [first.eval(f"return {number}", 0) for number in range(30)] == list(range(30))

    assert node.ask("redis_script", name=DIGEST)["value"] == SCRIPT.encode()
    assert [client.evalsha(DIGEST, 0) for client in (first, connect([node.endpoint]))] == [7, 7]


@pytest.mark.slow
@pytest.mark.parametrize("generation", [2**53 - 2, 2**53 - 1, 2**63 - 1])
@needs_lua
def test_scripts_are_flushed_after_the_highest_generation(node, connect, generation):
    node.ask("redis_script_flush", generation=generation)
    client = connect([node.endpoint])

    for _ in range(3):
        assert client.evalsha(client.script_load(SCRIPT), 0) == 7
        assert client.script_flush()
        assert node.ask("redis_script", name=DIGEST)["value"] is None


def restart(node):
    """Let a node forget its scripts and cursors."""
    operations = node.store.server.operations
    node.in_thread(lambda: setattr(operations, "_redis", redis_state.RedisState().operations))


def names_at(node):
    return {name for _, name, _ in node.ask("redis_list")["entries"]}


def has_fetched(gateway, count):
    return len(gateway._gateway._redis._state.nodes.state.entries()) == count


@pytest.mark.slow
@pytest.mark.parametrize("flushes", [0, 1])
@needs_lua
def test_unused_scripts_and_cursors_outlast_all_gateways_and_nodes(node, monkeypatch, flushes):
    monkeypatch.setattr(state_exchange, "PAUSE_SECONDS", 0.02)
    with RedisGateway([node.endpoint]) as gateway, redis.from_url(gateway.redis_url) as client:
        client.mset(dict.fromkeys(NAMES, 1))
        for _ in range(flushes):
            client.script_load("return 'flushed'")
            client.script_flush()
        client.script_load(SCRIPT)
        cursor, names = plainly(client, 0)
    generation = node.ask("redis_list")["generation"]

    for _ in range(2):
        with RedisGateway([node.endpoint]) as gateway:
            wait_until(lambda: has_fetched(gateway, 2))
            restart(node)
            wait_until(lambda: names_at(node) == {DIGEST, str(cursor)})

    assert node.ask("redis_list")["generation"] == generation
    with RedisGateway([node.endpoint]) as gateway, redis.from_url(gateway.redis_url) as client:
        assert client.evalsha(DIGEST, 0) == 7
        assert names + scan_in_turns([client], cursor=cursor) == NAMES


def test_a_listed_script_with_another_digest_is_not_kept(node):
    node.ask("redis_script", name=DIGEST, value=b"return 666", loaded=True)
    node.ask("redis_cursor", name="7", value=b"key")

    with RedisGateway([node.endpoint]) as gateway, gateway.wire() as wire:
        wait_until(lambda: has_fetched(gateway, 1))

        assert wire.ask("EVALSHA", DIGEST, 0).startswith(b"-NOSCRIPT")


def test_a_gateway_restores_a_new_node_before_it_stops(node, monkeypatch):
    monkeypatch.setattr(state_exchange, "PAUSE_SECONDS", BOUND_S)
    monkeypatch.setattr(state_exchange, "FINISH_SECONDS", BOUND_S)
    with RedisGateway([node.endpoint]) as gateway, gateway.wire() as wire:
        wire.ask("SCRIPT", "LOAD", SCRIPT)
        restart(node)

    assert names_at(node) == {DIGEST}


@pytest.mark.slow
def test_a_node_that_has_missed_a_flush_does_not_bring_its_scripts_back(node, connect):
    with MemoryNode() as other:
        node.ask("redis_script", name=DIGEST, value=SCRIPT.encode(), loaded=True)
        other.ask("redis_script_flush", generation=5)

        client = connect([node.endpoint], seeds=(other.endpoint,))

        wait_until(lambda: node.ask("redis_list")["generation"] == 5)
        assert client.script_exists(DIGEST) == [False]
        assert names_at(node) == names_at(other) == set()


@pytest.mark.processes
@pytest.mark.slow
@needs_lua
def test_scripts_and_cursors_survive_the_loss_of_nodes(tmp_path, connect, monkeypatch):
    monkeypatch.setattr(sources, "RENEWAL_SECONDS", 0)
    with Nodes(tmp_path) as nodes:
        nodes.start()
        leader = nodes.wait_ready()
        first, second = (connect(nodes.endpoints) for _ in range(2))
        first.mset(dict.fromkeys(NAMES, 1))
        first.script_load(SCRIPT)
        cursor, names = plainly(first, 0)

        nodes[leader].kill()
        assert names + scan_in_turns([second, first], cursor=cursor) == NAMES
        assert second.evalsha(DIGEST, 0) == 7

        nodes.kill()
        nodes.start()
        third = connect(nodes.endpoints)
        wait_until(lambda: first.evalsha(DIGEST, 0) == 7 and third.script_exists(DIGEST)[0])


@pytest.mark.parametrize("check", [["PING"], ["ROLE"], ["INFO"], ["INFO", "replication"]])
@pytest.mark.slow
def test_health_checks_fail_exactly_while_there_is_no_majority(check):
    errors = []
    store = Store(lambda _: refusal(errors[0]) if errors else None)
    with (
        FakeNode(store) as node,
        RedisGateway([node.endpoint], timeout_ms=500, ready_timeout_ms=200) as gateway,
        gateway.wire() as wire,
    ):
        wait_until(lambda: not wire.ask(*check).startswith(b"-"))
        wire.ask("GET", "a")

        errors.append("no_leader")
        wait_until(lambda: wire.ask(*check).startswith(b"-UNAVAILABLE"))
        assert wire.ask("ECHO", "up") == b"$2\r\nup\r\n"

        errors.clear()
        wait_until(lambda: not wire.ask(*check).startswith(b"-"))
