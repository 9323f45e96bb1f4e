"""The messages of the fixture for a failed test."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from orchestrator.errors import OrchestratorError, UsageError
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.lifecycle import process_control
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.testing import RaftCluster, RecordingClient
from orchestrator.testing.recording import Recording


def cluster_of(folder: Path, **methods: Any) -> RaftCluster:
    """Return a `RaftCluster` without processes."""
    paths = Paths(folder, None)
    endpoints = {"n1": "tcp://127.0.0.1:7401"}
    inner = SimpleNamespace(paths=paths, options={})
    site = SimpleNamespace(cluster=inner, folder=folder, endpoints=endpoints)
    cluster = RaftCluster(cast("TemporaryCluster", site), folder)
    vars(cluster).update(methods)
    return cluster


def test_error_is_shown_with_its_hint(tmp_path: Path, monkeypatch) -> None:

    def kill(*_: str, **_options: object) -> None:
        raise UsageError("no node is called 'n9'", hint="there are n1, n2")

    monkeypatch.setattr(process_control, "kill", kill)

    with pytest.raises(UsageError) as caught:
        cluster_of(tmp_path).kill("n9")
    assert caught.exconly().endswith("no node is called 'n9'\nthere are n1, n2")
    assert caught.value.__suppress_context__
    assert caught.traceback[-1].ishidden(caught)


def test_report_of_a_leaderless_cluster_names_no_term(tmp_path: Path) -> None:
    nodes = [SimpleNamespace(name="n1", state="killed")]
    view = SimpleNamespace(nodes=nodes, leader=None, term=None)

    assert cluster_of(tmp_path, status=lambda: view).report() == "now: n1 killed; nobody leads"


def test_report_is_empty_if_the_cluster_is_unreachable(tmp_path: Path) -> None:
    def status() -> None:
        raise OrchestratorError("it is gone")

    assert cluster_of(tmp_path, status=status).report() == ""


def test_fixtures_have_descriptive_reprs(tmp_path: Path) -> None:
    cluster = cluster_of(tmp_path)
    client = RecordingClient("c1", object(), Recording())

    assert repr(cluster) == f"<RaftCluster of n1 in {tmp_path}>"
    assert repr(client).startswith("<RecordingClient c1 of <")
