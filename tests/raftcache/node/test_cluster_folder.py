"""A local node follows its cluster's folder to another disk."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftcache.node.cluster_folder import ClusterFolder
from raftcache.raft.configuration import Configuration
from raftcache.storage.identity import Identity, encode_identity

OWN = Identity(
    cluster_id="a" * 32, node_id="n1", incarnation=1, configuration=Configuration(voters=("n1#1",))
)


@pytest.mark.parametrize("found", [OWN, replace(OWN, cluster_id="b" * 32)])
def test_only_a_copy_of_its_own_folder_is_followed(tmp_path, monkeypatch, found):
    for name in ("state/run", "copy/run", "copy/n1"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "copy/n1/identity").write_bytes(encode_identity(found))
    monkeypatch.chdir(tmp_path / "state/run")
    folder = ClusterFolder("../n1", OWN)

    shutil.rmtree(tmp_path / "state")
    assert not folder.follow()
    (tmp_path / "state").symlink_to(tmp_path / "copy")

    assert folder.follow() == Path("../n1/identity").exists() == (found is OWN)
