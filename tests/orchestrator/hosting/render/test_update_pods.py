"""update-pods.sh refuses nodes that are too old. The kubelet of the other tests has no `exec`."""

import os
import subprocess

import pytest

from raftcache.common.upgrades import OLDEST_NODE_RELEASE, UPGRADE_PATH
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

KUBECTL = """#!/bin/sh
case $* in
"exec pod/demo-0 -- raftcache --version") echo "raftcache 9.0.0" ;;
"exec pod/demo-1 -- raftcache --version") [ "$RELEASE" ] && echo "raftcache $RELEASE" ;;
*"-o name"*) printf 'pod/demo-0\\npod/demo-1\\n' ;;
"get statefulset"*) echo default 2 1 1 new ;;
"get pods"*) printf 'demo-0 new <none> True\\ndemo-1 new <none> True\\n' ;;
esac
"""


@pytest.mark.parametrize(
    ("release", "code", "error"),
    [
        ("0.10.0", 78, f"demo-1 runs 0.10.0; {UPGRADE_PATH}"),
        ("1.0.99", 78, f"demo-1 runs 1.0.99; {UPGRADE_PATH}"),
        (OLDEST_NODE_RELEASE, 0, ""),
        ("1.10.0", 0, ""),
        ("", 0, "warning: pod/demo-1 did not tell its release, which must be 1.1.0 or later"),
    ],
    ids=["old", "newest refused", "oldest accepted", "later", "unknown"],
)
def test_the_release_of_each_node_is_checked(tmp_path, release, code, error):
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)

    done = subprocess.run(
        [ROOT / "docs/deployment/update-pods.sh", "demo"],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "RELEASE": release},
        capture_output=True,
        text=True,
        timeout=BOUND_S,
        check=False,
    )

    assert (done.returncode, done.stderr.strip()) == (code, error)
    assert ("up to date" in done.stdout) == (code == 0)
