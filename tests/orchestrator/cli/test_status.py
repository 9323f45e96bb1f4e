"""What `status` says of the keys and the load."""

import json
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from orchestrator.admin.observe.view import ClusterView
from orchestrator.cli.tables import cache_in_short
from raftcache.client import Client
from tests.support.shell import Shell


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    made = Shell(tmp_path, "base_port: auto\nnodes: 1\n")
    yield made
    made.end()


@pytest.mark.processes
def test_status_shows_the_keys_and_watch_the_load(shell: Shell) -> None:
    up = shell.document("up")
    assert "cache: 0 keys, 0B of 512MiB\n" in shell("status")[1]
    assert shell("set", "a", "b")[0] == 0
    assert "cache: 1 key, " in shell("status")[1]
    assert shell.document("status")["keys"] == 1

    with (
        Client([node["client"] for node in up["nodes"]], timeout=60.0) as cache,
        shell.running("status", "--watch", "--json") as watch,
    ):
        assert watch.stdout is not None
        for line in watch.stdout:
            cache.incr("n")
            seen = json.loads(line)
            if seen["operations_per_second"] and seen["connections"] == 1:
                break
        assert seen["keys"] == 2
        assert seen["time"]

    with shell.running("status", "--watch") as watch:
        assert watch.stdout is not None
        assert any("0 operations/s   0 client connections" in line for line in watch.stdout)


def view_of(*nodes: dict[str, Any] | None) -> ClusterView:
    found = [SimpleNamespace(status=status) for status in nodes]
    return cast("ClusterView", SimpleNamespace(nodes=found))


def test_a_node_that_joins_knows_no_limit() -> None:
    joining = {"sizes": {"keys": 0, "bytes": 0}}
    member = {"sizes": {"keys": 2, "bytes": 200, "bytes_max": 1 << 20}}

    assert cache_in_short(view_of(None)) == ""
    assert cache_in_short(view_of(joining)) == "cache: 0 keys, 0B"
    assert cache_in_short(view_of(joining, member)) == "cache: 2 keys, 200B of 1MiB"
