"""What ``raftcache node`` checks and writes before it becomes the node."""

import json
import os
from unittest.mock import Mock

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.standalone.launch import become_node
from orchestrator.hosting.standalone.options import read_options
from tests.support.nodes import Nodes


@pytest.fixture
def launch(tmp_path, monkeypatch):
    """Return a function that prepares a start, and returns the settings of the node."""
    monkeypatch.setattr(os, "execve", Mock())
    monkeypatch.setattr(os, "umask", Mock())

    def launch(**flags):
        monkeypatch.chdir(tmp_path)
        become_node(read_options({"data": "data", "name": "n1", **flags}, {}, None), print)
        return json.loads((tmp_path / "data/run/settings.json").read_text())["node"]

    return launch


def create_state(tmp_path):
    """Give the folder the state of a node n1."""
    with Nodes(tmp_path, count=1) as nodes:
        (tmp_path / "data").mkdir(exist_ok=True)
        nodes["n1"].directory.rename(tmp_path / "data" / "state")


def test_only_its_user_can_use_the_folder_and_the_admin_socket(launch, tmp_path):
    launch()

    assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("data", "data/run")] == [
        0o700
    ] * 2
    os.umask.assert_called_once_with(0o077)


@pytest.mark.parametrize(
    ("flags", "hint"), [({"name": "n2"}, "--name n1"), ({"cluster": "b"}, "--cluster a")]
)
def test_a_node_with_data_keeps_its_name_and_its_cluster(launch, tmp_path, flags, hint):
    launch(**flags)
    launch(cluster="a")  # Without data, both may still change.
    create_state(tmp_path)

    with pytest.raises(BadConfiguration) as caught:
        launch(**{"cluster": "a", **flags})

    assert caught.value.hint.startswith(hint)
    assert launch(cluster="a")["cluster"] == "a"


def test_data_without_earlier_settings_is_accepted_for_any_cluster(launch, tmp_path):
    create_state(tmp_path)

    assert launch(cluster="b")["cluster"] == "b"


def test_a_folder_is_only_read_for_a_restore_while_the_node_has_no_data(launch, tmp_path):
    (tmp_path / "empty").mkdir()
    with pytest.raises(BadConfiguration, match="has no data of a node"):
        launch(restore="empty")

    create_state(tmp_path)

    assert launch(restore="empty")["discovery"]["restore"] == str(tmp_path / "empty")
