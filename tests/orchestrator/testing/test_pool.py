"""The pool tries again if another program takes a port while a cluster starts."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from orchestrator.errors import EXIT_CONFIGURATION, BadConfiguration, PortInUse
from orchestrator.hosting import readiness
from orchestrator.hosting.folder.paths import Paths
from orchestrator.testing.pool import Pool, Shape


def make_after(error: Exception) -> object:
    """Ask a pool for a cluster whose first start fails."""
    return Pool.make(Mock(_make=Mock(side_effect=[error, "cluster"])), Shape())


def test_a_port_that_was_taken_before_the_start_is_avoided() -> None:
    assert make_after(PortInUse("port 7401 is in use")) == "cluster"


def test_a_port_that_was_taken_just_before_a_node_listens_is_avoided(tmp_path) -> None:
    paths = Mock(Paths, log=lambda name: tmp_path / name)
    (tmp_path / "n1").write_text("n1: Address already in use\n")
    view = SimpleNamespace(supervisor_running=True, alarms=[], faults={}, leader=None)
    failed = {"n1": readiness.StartFailure("it refused to start", EXIT_CONFIGURATION)}

    assert make_after(readiness._explain(paths, view, ["n1"], failed, 1.0)) == "cluster"


def test_wrong_settings_are_not_tried_again() -> None:
    with pytest.raises(BadConfiguration, match="unknown key"):
        make_after(BadConfiguration("unknown key"))
