import pytest

from .network import Network, missing


@pytest.fixture
def network(tmp_path, monkeypatch):
    """Four hosts without nodes."""
    if reason := missing():
        pytest.skip(reason)
    found = Network(tmp_path, 4)
    monkeypatch.setenv("RAFTCACHE_KEY", str(found.client_key))
    try:
        yield found
    finally:
        found.close()


@pytest.fixture
def cluster(network):
    """A cluster of the nodes on the first three hosts, with a leader."""
    for host in network.hosts[:3]:
        host.start()
    network.leader()
    return network
