"""The backup and the restore of containers.md, in an imitation of Docker."""

import pytest

from tests.support.docker import Docker
from tests.support.pages import blocks
from tests.support.paths import ROOT
from tests.support.users import is_root

pytest_plugins = ["tests.support.installed"]
pytestmark = [pytest.mark.processes, is_root]


def follow(docker, words):
    """Run Docker's commands of the block with these words."""
    page = ROOT / "docs/operate/containers.md"
    (text,) = [block.text for block in blocks(page) if words in block.text]
    for line in text.replace("\\\n", " ").splitlines():
        if line.startswith("docker "):
            docker.type(line)
    docker.container.await_log("showing logs")


def test_a_backup_is_saved_and_restored(programs, tmp_path):
    with Docker(tmp_path, programs) as docker:
        follow(docker, "docker run --detach")
        docker.type("docker exec cache raftcache set greeting saved")
        follow(docker, "snapshot save")
        docker.type("docker exec cache raftcache set greeting later")

        follow(docker, "snapshot restore")

        assert docker.type("docker exec cache raftcache get greeting") == "saved\n"
