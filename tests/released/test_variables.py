"""The RAFTCACHE_* variables that the releases set for each child process."""

import os
import shlex
from pathlib import Path

import pytest

from .situations import ask

pytestmark = pytest.mark.processes

SET_FOR = {
    "lock": {"RAFTCACHE_ENDPOINTS", "RAFTCACHE_FENCE_KEY", "RAFTCACHE_FENCE_CREATE_REV"},
    "run": {"RAFTCACHE_ENDPOINTS"},
    "n1": {"RAFTCACHE_RUN_ID"},
    "gateway": {"RAFTCACHE_RUN_ID"},
    "supervisord": {"RAFTCACHE_RUN_ID"},
}


def variables(lines):
    return dict(line.split("=", 1) for line in lines if line.startswith("RAFTCACHE_"))


def test_environment_variables_for_child_programs_match_the_release(folder, monkeypatch):
    for name in [name for name in os.environ if name.startswith("RAFTCACHE_")]:
        monkeypatch.delenv(name)
    (folder / "cluster.yaml").write_text("nodes: 1\nbase_port: auto\ngateway: {http: auto}\n")
    up = ask("up")
    endpoints = ",".join(up.documents[0]["endpoints"])
    found = {}
    for verb in ("lock job", "run --nodes 1"):
        ask(f"{verb} -- sh -c {shlex.quote('env > environment')}")
        found[verb.split()[0]] = variables((folder / "environment").read_text().splitlines())
    for process in ask("ps").documents[0]["processes"]:
        environ = Path(f"/proc/{process['pid']}/environ").read_text()
        found[process["name"]] = variables(environ.split("\0"))

    assert {who: names - found[who].keys() for who, names in SET_FOR.items()} == {
        who: set() for who in SET_FOR
    }
    assert found["lock"]["RAFTCACHE_ENDPOINTS"] == endpoints
    assert found["lock"]["RAFTCACHE_FENCE_KEY"].startswith("lock/job/")
    assert int(found["lock"]["RAFTCACHE_FENCE_CREATE_REV"]) > 0
    assert found["run"]["RAFTCACHE_ENDPOINTS"].startswith("tcp://127.0.0.1:")
    assert found["run"]["RAFTCACHE_ENDPOINTS"] != endpoints
    assert ask("env").documents[0]["environment"] == {"RAFTCACHE_ENDPOINTS": endpoints}
