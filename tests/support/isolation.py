"""A pytest plugin: resets the state that Raft Cache keeps for a whole process, after each test."""

import pytest

from raftcache.client.connections.shared import wrong_ports
from raftcache.client.requests import members
from raftcache.integrations import connection, options


@pytest.fixture(autouse=True)
def _reset_process_state():
    yield
    close_shared_connections()
    options.warn_of_ignored.cache_clear()
    members.purpose = ""  # The `gateway` command sets it.
    # The next test may get the same port for another kind of server.
    wrong_ports._asked_ms.clear()
    wrong_ports._found.clear()


def close_shared_connections():
    while connection._shared:
        _key, shared = connection._shared.popitem()
        for client in shared._clients:
            client.close()
