"""Folders of nodes that are mount points, which can't be renamed or removed."""

import errno
import os
from pathlib import Path

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.lifecycle.new_cluster import new_cluster_state
from orchestrator.hosting.lifecycle.stop import delete_data


@pytest.mark.parametrize("volume", ["nodes", "nodes/n1"])
def test_a_wipe_empties_a_volume_and_leaves_it_in_its_place(tmp_path, monkeypatch, volume):
    def refusing(call):
        def refuse(path, *arguments, **options):
            if Path(path).name == Path(volume).name:
                raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
            return call(path, *arguments, **options)

        return refuse

    paths = Paths(tmp_path, None)
    for name in ("n1", "n2"):
        paths.data(name).mkdir(parents=True)
        (paths.data(name) / "identity").touch()
    monkeypatch.setattr(os, "rename", refusing(os.rename))
    monkeypatch.setattr(os, "rmdir", refusing(os.rmdir))

    delete_data(paths)
    delete_data(paths)

    assert set(paths.state.rglob("*")) == {paths.nodes, paths.state / volume}
    assert len(new_cluster_state(paths, Spec(base_port=None), 3).nodes) == 3
