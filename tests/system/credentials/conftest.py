"""A cluster of standalone nodes that requires credentials."""

import pytest

from orchestrator.hosting.credentials import CredentialFolder
from raftcache.client import Client
from tests.support.standalone_nodes import Hosts


class KeyedCluster:
    """Three nodes that read the same folder with credentials."""

    def __init__(self, path, hosts):
        self.path = path
        self.keys = CredentialFolder.create(path / "keys", ["n1", "n2", "n3"])
        self.hosts = hosts.cluster(keys=self.keys.path)
        self.endpoints = [host.endpoint for host in self.hosts]

    def restart_each_node(self):
        for host in self.hosts:
            host.stop()
            host.start(*host.arguments)
            Hosts.wait_ready([host])

    def file(self, name="admin"):
        return self.keys.path / f"client-{name}.json"

    def client(self, name="admin", **options):
        return Client(self.endpoints, key=self.file(name), **{"timeout": 60, **options})


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    path = tmp_path_factory.mktemp("keyed")
    hosts = Hosts(path)
    try:
        yield KeyedCluster(path, hosts)
    finally:
        hosts.kill()
