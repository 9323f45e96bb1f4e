"""Runs pytest on a separate test suite that uses the plugin."""

import os
import subprocess
import sys

from tests.support.paths import ROOT

SETTINGS = """[pytest]
addopts = --strict-markers -ra -p no:cacheprovider
filterwarnings = error
raft_cluster_nodes = 1
"""


def run_suite(folder, text, *options, conftest="", **variables):
    (folder / "conftest.py").write_text(f'{conftest}\npytest_plugins = ["orchestrator.testing"]\n')
    (folder / "pytest.ini").write_text(SETTINGS)
    (folder / "test_suite.py").write_text(text)
    return subprocess.run(
        [sys.executable, "-m", "pytest", *options],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(ROOT), **variables},
        capture_output=True,
        text=True,
        check=False,
    )
