"""The Dockerfile, without Docker: what it copies can be installed, and what it starts works."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from raftcache import __version__
from tests.support.container import DOCKERFILE, health_check, instructions
from tests.support.paths import ROOT
from tests.support.standalone_nodes import own_network
from tests.support.waiting import wait_until

pytest_plugins = ["tests.support.installed"]
pytestmark = pytest.mark.processes


def test_the_package_can_be_built_from_what_is_copied(tmp_path):
    for line in instructions("COPY"):
        *sources, target = line.split()
        folder = tmp_path / target.removeprefix("/")
        for name in sources:
            if (ROOT / name).is_dir():
                shutil.copytree(ROOT / name, folder)
            else:
                folder.mkdir(exist_ok=True)
                shutil.copy(ROOT / name, folder)

    subprocess.run(
        [sys.executable, "-m", "build", "--wheel", "--no-isolation", tmp_path / "source"],
        check=True,
        capture_output=True,
    )

    assert list((tmp_path / "source/dist").glob(f"raftcache-{__version__}-*.whl"))
    assert f"raftcache:{__version__} ." in DOCKERFILE


def test_the_command_becomes_healthy_in_a_container_with_a_proxy(programs, tmp_path):
    address = f"{own_network()}.1"

    def adapted(text):
        return text.replace("127.0.0.1", address).replace("/data", str(tmp_path))

    variables = dict(adapted(line).split("=", 1) for line in instructions("ENV"))
    environment = {
        **os.environ,
        **variables,
        "PATH": f"{programs}:{os.environ['PATH']}",
        "RAFTCACHE_NODE_LISTEN": address,
        "http_proxy": f"http://{address}:3128",  # Nothing listens there.
        "no_proxy": "localhost",
    }
    (entrypoint,), (command,) = instructions("ENTRYPOINT"), instructions("CMD")
    check = [adapted(word) for word in health_check()]
    node = subprocess.Popen(json.loads(entrypoint) + json.loads(command), env=environment)
    try:
        wait_until(
            lambda: (
                subprocess.run(
                    check, cwd=tmp_path, env=environment, capture_output=True, check=False
                ).returncode
                == 0
            ),
            "the node is healthy",
            pause_s=0.3,
        )
    finally:
        node.kill()
        node.wait()
