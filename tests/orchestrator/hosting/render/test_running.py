"""The generated commands, run as processes: paths and addresses are replaced, nothing else."""

import pytest

from orchestrator.cli.commands.render import TARGETS
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.credentials import CredentialFolder
from raftcache.client import Client
from tests.support.standalone_nodes import own_network

from .generated import COMMANDS
from .loopback import Node

pytestmark = pytest.mark.processes

CLUSTER_FILE = b"hosts: [n1.example, n2.example, n3.example]"


@pytest.fixture
def started(tmp_path):
    """Start the nodes of generated files."""
    nodes = []

    def start(target):
        files = TARGETS[target](parse_spec(CLUSTER_FILE).spec)
        commands = COMMANDS[target](files)
        network = own_network()
        addresses = {each.host: f"{network}.{k}" for k, each in enumerate(commands, 1)}
        nodes.extend(Node(command, addresses, tmp_path) for command in commands)
        CredentialFolder.create(tmp_path / "keys", [node.name for node in nodes])
        for node in nodes:
            node.start()
        return nodes

    yield start
    for node in nodes:
        node.kill()


@pytest.mark.parametrize("target", TARGETS)
def test_the_commands_form_a_cluster_with_all_nodes(target, started, tmp_path):
    nodes = started(target)
    endpoints = [node.endpoint for node in nodes]
    key = tmp_path / "keys" / "client-admin.json"

    with Client(endpoints, key=key, timeout=60) as client:
        client.set("greeting", "hello")
        assert {member.id for member in client.members()} == {node.name for node in nodes}
        assert client.get("greeting") == b"hello"
