"""The HTTP port in the process of a real node."""

import signal
import socket
from pathlib import Path

import pytest

from tests.support.gateway import Answer, Wire
from tests.support.nodes import Nodes
from tests.support.waiting import wait_until


@pytest.mark.processes
def test_a_node_that_loses_its_majority_is_alive_and_not_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
    monkeypatch.setenv("PROBES", f"127.0.0.1:{port}")

    def ask(path: str) -> Answer:
        with Wire(port) as wire:
            return wire.ask("GET", path)

    with Nodes(tmp_path) as nodes:
        nodes["n1"].start(["-m", "tests.raftcache.standalone.node_with_probes"])
        nodes.start()
        wait_until(lambda: ask("/readyz").status == 200, "n1 is ready")
        assert b'raftcache_up{node="n1"} 1.0' in ask("/metrics").body

        nodes["n2"].kill()
        nodes["n3"].kill()

        wait_until(lambda: ask("/readyz").status == 503, "n1 is not ready")
        assert ask("/livez").status == 200
        nodes["n1"].send(signal.SIGTERM)
        assert nodes["n1"].exit_code() == 0
        nodes.assert_no_defects()
