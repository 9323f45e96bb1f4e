"""Keyspace notifications at a gateway that was upgraded before its node."""

from contextlib import ExitStack

import msgspec
import pytest

from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import read_identity
from tests.support.nodes import Nodes
from tests.support.notifications import event, received, subscribe
from tests.support.redis_cluster import OK, run
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

from .releases import check_out

pytestmark = pytest.mark.processes

RELEASE = "0.4.0"
OLD_NODE = """
import runpy, shutil, sys
import msgspec
source, directory, identity = sys.argv[1:4]
del sys.argv[1:4]
sys.path.insert(0, source)
from raftcache.storage.directory import bootstrap
from raftcache.storage.identity import Identity
shutil.rmtree(directory)  # It has a newer format.
bootstrap(directory, msgspec.json.decode(identity, type=Identity))
runpy.run_module("raftcache.node", run_name="__main__")
"""


def start_old_node(nodes, release, source):
    check_out(release, source)
    directory = str(nodes["n1"].directory)
    identity = msgspec.json.encode(read_identity(OS_FILES, directory)).decode()
    nodes["n1"].start(["-c", OLD_NODE, str(source), directory, identity])
    nodes.wait_ready()


def test_an_older_node_closes_only_subscribers_of_notifications(tmp_path, caplog):
    with Nodes(tmp_path, 1) as nodes, ExitStack() as stack:
        start_old_node(nodes, RELEASE, tmp_path / "old")
        gateway = stack.enter_context(RedisGateway(nodes.endpoints))
        writer, general, early, late = [stack.enter_context(gateway.wire()) for _ in range(4)]
        wait_until(lambda: writer.ask("PUBLISH", "news", "unheard") == b":0\r\n")
        general.ask("SUBSCRIBE", "news")

        early.send(b"SUBSCRIBE __keyevent@0__:set\r\n")
        assert b"message" not in early.read_to_end()
        assert "upgrade all nodes" in caplog.text
        writer.ask("PUBLISH", "news", "heard")
        assert general.read().endswith(b"\r\nheard\r\n")

        nodes.kill()
        nodes.start()
        late.ask("SUBSCRIBE", "__keyevent@0__:set")
        writer.ask("SET", "upgraded", 1)
        assert late.read().endswith(b"\r\nupgraded\r\n")


def test_flags_work_with_a_node_of_0_5_0_and_survive_its_upgrade(tmp_path):
    with Nodes(tmp_path, 1) as nodes, ExitStack() as stack:
        start_old_node(nodes, "0.5.0", tmp_path / "old")
        gateway = stack.enter_context(RedisGateway(nodes.endpoints))
        writer, subscriber = [stack.enter_context(gateway.wire()) for _ in range(2)]
        wait_until(lambda: writer.ask("HSET", "a", "f", 1) == b":1\r\n")
        assert writer.ask("CONFIG", "SET", "notify-keyspace-events", "Eh") == OK
        subscribe(subscriber)

        run(writer, "SET text 1; HSET a f 2; HDEL a f")
        assert received(subscriber) == [event("changed", "a")] * 2

        nodes.kill()
        nodes.start()
        run(writer, "HSET a f 1")  # This ends the poll that has begun at the old node.
        assert subscriber.read() == event("changed", "a")
        run(writer, "RPUSH list 1; HSET b f 1")
        assert received(subscriber) == [event("changed", "b")]
