"""The way back to a release, as the manual describes it."""

import pytest

from raftcache import Client
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

from .releases import RELEASES, check_out, decompress, recorded

pytestmark = pytest.mark.processes

YAML = "nodes: 1\nbase_port: auto\n"


@pytest.mark.parametrize("release", RELEASES)
def test_a_release_continues_above_the_revisions_of_the_upgraded_cluster(release, tmp_path):
    check_out(release, tmp_path)
    old = Shell(tmp_path, YAML, root=tmp_path)
    new = Shell(tmp_path, (tmp_path / "cluster.yaml").read_text())  # with the reserved ports
    before_upgrade = decompress(release, "kept.snapshot", tmp_path)
    key, (_, saved_rev) = min(recorded(release, "expected.json")["items"].items())
    try:
        restored = new.document("snapshot", "restore", str(before_upgrade))
        new.document("snapshot", "save", "go-back.snapshot", "--offline")
        old.document("snapshot", "restore", "go-back.snapshot", "--wipe")
        old.document("up")

        with Client.local(tmp_path, timeout=BOUND_S) as cache:
            assert cache.get_record(bytes.fromhex(key)).mod_rev == saved_rev
            assert cache.set("a", "b") >= restored["next_revision"] > 2**50
    finally:
        new.end()


def test_a_backup_of_nodes_of_the_last_release_has_no_deleted_data_and_restores_there(tmp_path):
    check_out(RELEASES[-1], tmp_path)
    old = Shell(tmp_path, YAML, root=tmp_path)
    new = Shell(tmp_path, (tmp_path / "cluster.yaml").read_text())
    try:
        old.document("up")
        with Client.local(tmp_path, timeout=BOUND_S) as cache:
            cache.set("password", "former secret")
            saved_rev = cache.set("password", "new")
            new.document("snapshot", "save", "online")
        old.document("down")
        new.document("snapshot", "save", "offline", "--offline")
        for name in ("online", "offline"):
            assert b"secret" not in (tmp_path / name).read_bytes()
            assert old.document("snapshot", "inspect", name)["revision"] == saved_rev

        old.document("snapshot", "restore", "online", "--wipe")
        old.document("up")

        with Client.local(tmp_path, timeout=BOUND_S) as cache:
            assert cache.get("password") == b"new"
    finally:
        new.end()


@pytest.mark.parametrize("release", ["0.8.0", "0.9.0"])
def test_a_release_with_the_same_format_continues_without_a_restore(release, tmp_path):
    check_out(release, tmp_path)
    old = Shell(tmp_path, YAML, root=tmp_path)
    new = Shell(tmp_path, (tmp_path / "cluster.yaml").read_text())
    try:
        for starts, shell in enumerate((old, new, old), start=1):
            shell.document("up")
            with Client.local(tmp_path, timeout=BOUND_S) as cache:
                assert cache.incr("starts") == starts
            shell.document("down")
    finally:
        new.end()
