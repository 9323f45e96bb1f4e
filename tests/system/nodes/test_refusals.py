"""A node refuses to start with exit code 78, and says why. These checks need no process."""

import resource
import shutil
from unittest.mock import Mock

import pytest

from raftcache.node.main import main
from tests.support.nodes import Nodes, write_settings


@pytest.fixture
def refusal(nodes, caplog, monkeypatch):
    """Return a function that starts n1, and returns the reason for its refusal."""
    monkeypatch.setattr(resource, "setrlimit", lambda *_: None)
    monkeypatch.setattr(
        "raftcache.node.main._serve", lambda *_, **__: pytest.fail("it has started")
    )

    def start():
        assert main([str(nodes["n1"].settings)], Mock()) == 78
        return caplog.messages[-1]

    return start


def content(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.parametrize("owner", ["n2", "another cluster"])
def test_the_directory_of_another_node_is_refused_and_unchanged(nodes, refusal, tmp_path, owner):
    """With the state of another node, it could vote twice in a term."""
    (tmp_path / "other").mkdir()
    with Nodes(tmp_path / "other", count=1) as others:
        theirs = nodes["n2"] if owner == "n2" else others["n1"]
    ours = nodes["n1"].directory
    shutil.rmtree(ours)
    theirs.directory.rename(ours)
    before = content(ours)

    reason = refusal()

    assert str(ours) in reason
    assert ("n2" if owner == "n2" else "cluster") in reason.replace(str(ours), "")
    assert content(ours) == before


@pytest.mark.parametrize("peers", ["no setting", "none", "itself"])
def test_a_removed_directory_is_not_created_again_without_a_peer_to_join(nodes, refusal, peers):
    """An empty node with the same name could vote twice in a term."""
    node = nodes["n1"]
    if peers != "no setting":
        write_settings(node, join={"peers": [node.values["peer_endpoint"]] * (peers == "itself")})
    shutil.rmtree(node.directory)

    assert str(node.directory) in refusal()
    assert not node.directory.exists()


@pytest.mark.parametrize("damage", [b"", b"\x00\xff", b'{"format": 1}', b"[]"])
def test_an_unreadable_settings_file_is_named(nodes, refusal, damage):
    nodes["n1"].settings.write_bytes(damage)

    assert str(nodes["n1"].settings) in refusal()


@pytest.mark.parametrize(("allowed", "is_refused"), [(349, True), (350, False)])
def test_the_file_limit_must_cover_all_clients(nodes, refusal, monkeypatch, allowed, is_refused):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (10, allowed))
    write_settings(nodes["n1"], limits={"clients": 100})
    shutil.rmtree(nodes["n1"].directory)  # This is checked next.

    assert ("100 needs 350 file descriptors" in refusal()) == is_refused
