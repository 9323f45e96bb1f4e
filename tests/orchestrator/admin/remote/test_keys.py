"""Commands for nodes that require a key."""

import json
import shutil
from pathlib import Path

import pytest

from orchestrator.hosting.credentials import CredentialFolder
from tests.support.nodes import Nodes, write_settings
from tests.support.shell import run_here
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


def test_commands_use_a_key_also_while_that_of_the_cluster_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Meanwhile some nodes have the old key and others the new one."""
    monkeypatch.chdir(tmp_path)
    folder = CredentialFolder.create(tmp_path / "keys", ["n1", "n2", "n3"])
    reader = str(folder.add_client("reader", "read"))
    admin = str(tmp_path / "keys" / "client-admin.json")
    with Nodes(tmp_path) as nodes:
        places = ",".join(nodes.endpoints)
        for node in nodes:
            node.values["keys"] = str(folder.path)
            write_settings(node)
        nodes["n1"].start()
        nodes["n2"].start()
        monkeypatch.setenv("RAFTCACHE_KEY", admin)
        monkeypatch.setenv("RAFTCACHE_ENDPOINTS", places)
        wait_until(lambda: run_here("wait", "--for", "caught-up")[0] == 0, "two nodes are ready")
        folder.replace("cluster", proceed=False)
        folder.replace("cluster", proceed=True)
        nodes["n3"].start()

        assert run_here("wait")[0] == 0
        assert run_here("set", "k", "v")[0] == 0
        for name in ("n1", "n3"):
            wait_until(lambda name=name: run_here("transfer", name)[0] == 0, f"{name} leads")
            assert run_here("get", "k")[1] == "v\n"
            assert run_here("snapshot", "save", name)[0] == 0
        assert run_here("lock", "l", "--", "sh", "-c", f'[ "$RAFTCACHE_KEY" = {admin} ]')[0] == 0

        monkeypatch.setenv("RAFTCACHE_KEY", "")
        assert run_here("get", "k", "--key", reader)[1] == "v\n"
        for refused in (
            ["set", "k", "w"],
            ["transfer"],
            ["remove", "n1"],
            ["snapshot", "save", "s"],
        ):
            assert run_here(*refused, "--key", reader)[0] == 64, refused
        code, out, _ = run_here("status", "--json")
        assert code == 69
        assert "require a credential" in json.loads(out)["message"]


def test_status_reports_a_node_that_still_trusts_a_revoked_key(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folder = CredentialFolder.create(tmp_path / "keys", ["n1", "n2", "n3"])
    folder.add_client("web", "write")
    shutil.copytree(folder.path, tmp_path / "copy")

    def status():
        code, out, _ = run_here("status", "--json")
        found = json.loads(out)
        return code, found.get("health"), found.get("trusted_keys_differ")

    with Nodes(tmp_path) as nodes:
        for node in nodes:
            node.values["keys"] = str(tmp_path / ("copy" if node.name == "n3" else "keys"))
            write_settings(node)
            node.start()
        monkeypatch.setenv("RAFTCACHE_KEY", str(folder.path / "client-admin.json"))
        monkeypatch.setenv("RAFTCACHE_ENDPOINTS", ",".join(nodes.endpoints))
        wait_until(lambda: status() == (0, "ok", []), pause_s=0.1)

        folder.revoke("web")

        wait_until(lambda: status() == (1, "degraded", ["n3"]), pause_s=0.1)
        line = "n3: trusted_keys_differ: this node trusts other credentials than n1, n2. Copy the"
        wait_until(lambda: line in run_here("status")[1], "the alarm is printed")
        shutil.copy(folder.path / "trusted.json", tmp_path / "copy")
        wait_until(lambda: status() == (0, "ok", []), "the alarm has ended", pause_s=0.1)
