"""Nodes that no `bin/cluster up` has started, and a folder without a cluster."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.nodes import Nodes, let_join, write_settings
from tests.support.shell import run_here

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    """Three nodes that take administration on their sockets for clients."""
    with Nodes(tmp_path) as nodes:
        for node in nodes:
            node.values["client_role"] = "admin"
            write_settings(node)
        let_join(nodes)
        nodes.start()
        yield nodes


@pytest.fixture
def run(nodes: Nodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run a command for these nodes, of which it knows the first two."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", ",".join(nodes.endpoints[:2]))
    return run_here
