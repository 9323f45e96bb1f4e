"""The way back to the previous release, as the manual describes it."""

import pytest

from raftcache import Client
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

from .releases import PREVIOUS_RELEASE, check_out

pytestmark = pytest.mark.processes

YAML = "nodes: 1\nbase_port: auto\n"


def test_a_backup_of_nodes_of_the_last_release_has_no_deleted_data_and_restores_there(tmp_path):
    check_out(PREVIOUS_RELEASE, tmp_path)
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


def test_the_last_release_continues_without_a_restore(tmp_path):
    check_out(PREVIOUS_RELEASE, tmp_path)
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
