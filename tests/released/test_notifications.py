"""Keyspace notifications at a gateway that was upgraded before its node."""

from contextlib import ExitStack

import msgspec
import pytest

from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import read_identity
from tests.support.nodes import Nodes
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

from .releases import check_out

pytestmark = pytest.mark.processes

RELEASE = "4d0cbda4"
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


def test_an_older_node_closes_only_subscribers_of_notifications(tmp_path, caplog):
    check_out(RELEASE, tmp_path / "old")
    with Nodes(tmp_path, 1) as nodes, ExitStack() as stack:
        directory = str(nodes["n1"].directory)
        identity = msgspec.json.encode(read_identity(OS_FILES, directory)).decode()
        nodes["n1"].start(["-c", OLD_NODE, str(tmp_path / "old"), directory, identity])
        nodes.wait_ready()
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
