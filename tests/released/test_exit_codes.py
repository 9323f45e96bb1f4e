"""Exit codes that no state of a cluster leads to: an unknown outcome, and Ctrl-C."""

import os
import signal
import threading

import pytest

from orchestrator.hosting import access
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state, save
from tests.support.fake_node import FakeNode

from .situations import ask


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Create a cluster of one fake node; return a function that sets its script."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(access, "run_in", lambda _folder: "a supervisord")
    (tmp_path / "cluster.yaml").write_text("nodes: 1\n")
    state = new_state(Spec(), 1, 7400)
    state.bootstrapped = True
    script = []

    def answer(node, request):
        if request["op"] == "status":
            return {"cluster_id": state.cluster_id}
        return script[0](node, request)

    with FakeNode(answer) as node:
        state.nodes[0].client = node.endpoint
        paths = Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")
        paths.make()
        save(paths, state)
        yield script.append


@pytest.mark.parametrize("command", ["set a b", "delete a", "incr a"])
def test_unanswered_write_exits_2(cluster, command):
    cluster(lambda node, _request: node.die())

    answer = ask(command)

    assert (answer.exit_code, answer.error) == (2, "unknown")


@pytest.mark.parametrize(
    "command", ["get a --timeout 1h", "keys --timeout 1h", "set a b --timeout 1h", "watch a"]
)
def test_ctrl_c_during_a_request_exits_130(cluster, command):

    def interrupts(_node, _request):
        threading.Timer(0.1, os.kill, (os.getpid(), signal.SIGINT)).start()

    cluster(interrupts)

    assert ask(command).exit_code == 130
