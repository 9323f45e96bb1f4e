"""On a full disk, reads and elections continue, and writes resume when there is space."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT


@pytest.mark.processes
def test_cluster_handles_a_full_file_system(tmp_path: Path) -> None:
    own_mounts = ["unshare", "--map-root-user", "--mount"]
    probe = subprocess.run([*own_mounts, "mount", "-t", "tmpfs", "none", tmp_path], check=False)
    if probe.returncode:
        pytest.skip("needs a kernel with user namespaces")
    done = subprocess.run(
        [*own_mounts, sys.executable, "-m", "tests.system.cluster.full_disk", tmp_path],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
