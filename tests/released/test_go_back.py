"""The way back to a release, as docs/upgrade.md describes it."""

import pytest

from tests.support.shell import Shell

from .releases import RELEASES, check_out

pytestmark = pytest.mark.processes

YAML = "nodes: 1\nbase_port: auto\n"


@pytest.mark.parametrize("release", RELEASES)
def test_a_release_continues_above_the_revisions_of_the_upgraded_cluster(release, tmp_path):
    check_out(release, tmp_path)
    old, new = Shell(tmp_path, YAML, root=tmp_path), Shell(tmp_path, YAML)
    try:
        old.document("up")
        saved_rev = old.document("set", "greeting", "hello")["mod_rev"]
        old.document("snapshot", "save", "before-upgrade.snapshot")
        old.document("down")

        restored = new.document("snapshot", "restore", "before-upgrade.snapshot", "--wipe")
        new.document("snapshot", "save", "go-back.snapshot", "--offline")
        old.document("snapshot", "restore", "go-back.snapshot", "--wipe")
        old.document("up")

        assert old.document("get", "greeting")["mod_rev"] == saved_rev
        assert old.document("set", "a", "b")["mod_rev"] == restored["next_revision"] > 2**50
    finally:
        new.end()
