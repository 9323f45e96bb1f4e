"""A client finds the key of the cluster that a node uses, while its file has two."""

from contextlib import closing
from types import SimpleNamespace

import pytest
import zmq

from orchestrator.hosting.credentials import CredentialFolder
from raftcache.client.client_key import ClientKey
from raftcache.client.connections.blocking.transport import BlockingTransport
from raftcache.client.connections.shared import wrong_ports
from raftcache.client.connections.shared.connection import Connection
from raftcache.common.formats.key_files import read_node_keys
from tests.support.waiting import wait_until


@pytest.fixture
def node(tmp_path, monkeypatch):
    """Listen with the new key of the cluster, which is the second one that clients know."""
    monkeypatch.setattr(wrong_ports, "examine", lambda _address: None)
    folder = CredentialFolder.create(tmp_path, ["n1"])
    folder.replace("cluster", proceed=False)
    folder.replace("cluster", proceed=True)
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        router.curve_server = True
        router.curve_secretkey = read_node_keys(tmp_path, "n1").cluster[0].secret.encode()
        endpoint = f"tcp://127.0.0.1:{router.bind_to_random_port('tcp://127.0.0.1')}"
        key = ClientKey(tmp_path / "client-admin.json")
        yield SimpleNamespace(context=context, endpoint=endpoint, key=key)


def becomes_ready(connection):
    wait_until(lambda: connection.has_ended() or connection.has_work(sending=True))
    return not connection.has_ended()


@pytest.mark.parametrize("count", [1, 2, 3])
def test_the_other_key_is_used_however_many_connections_have_failed_together(node, count):
    def connect():
        return Connection(node.context, node.endpoint, key=node.key)

    for one in [connect() for _ in range(count)]:
        with closing(one):
            wait_until(one.has_ended)
            one.failure()

    with closing(connect()) as later:
        assert becomes_ready(later)


def test_the_other_key_is_used_after_a_handshake_for_which_no_call_has_waited(node):
    """With a distant node, a handshake takes longer than a call waits for it."""
    with closing(BlockingTransport(SimpleNamespace(key=node.key), lambda: True)) as transport:
        first = transport._connection(node.endpoint)
        transport.put_back(first)
        wait_until(first.has_ended)

        with closing(transport._connection(node.endpoint)) as later:
            assert becomes_ready(later)
