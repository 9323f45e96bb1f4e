"""Random commands on real clusters, from changing folders and environments.

No node may end unless somebody asked for that, nothing that was acknowledged may be lost, and
nothing may be left behind. `bin/test --full` looks for much longer.
"""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    Bundle,
    RuleBasedStateMachine,
    consumes,
    initialize,
    invariant,
    multiple,
    rule,
)

from orchestrator.hosting.processes.runs import find_runs
from raftcache.common.system.process_state import identify
from tests.support.effort import scaled
from tests.support.folders_in_use import delete_in_use
from tests.support.shell import Shell
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

YAML = "base_port: auto\nchaos: {enabled: true}\nstorage: {durability: os, segment: 256KiB}\n"
NODES = {"n1", "n2", "n3"}
ENVIRONMENTS = (
    {},
    {"XDG_RUNTIME_DIR": ""},
    {"XDG_RUNTIME_DIR": "/nowhere", "HOME": "/nowhere"},
    {"LC_ALL": "C", "LANG": "C"},
    {"PYTHONWARNINGS": "error", "PYTHONDEVMODE": "1"},
    {"RAFTCACHE_RUN_ID": "0123456789abcdef"},
)


class Folder:
    """A folder with a cluster.yaml, and the expected state of its cluster."""

    def __init__(self, path):
        self.path = path
        self.processes = {}
        """Every node that must be running, with its process."""
        self.value = None
        """What `k` must be; None: not known."""

    def __repr__(self):
        return self.path.name


class Commands(RuleBasedStateMachine):
    folders = Bundle("folders")

    @initialize(target=folders)
    def begin(self):
        self.root = Path(tempfile.mkdtemp(prefix="raftcache-commands-"))
        self.all = []
        self.up(self.add("first"), {})
        return self.all[0]

    def add(self, name):
        path = self.root / name
        path.mkdir(exist_ok=True)
        self.all.append(Folder(path))
        return self.all[-1]

    def run(self, folder, *words, environment=None, codes=(0,)):
        with patch.dict(os.environ, environment or {}):
            code, out, err = Shell(folder.path, YAML)(*words)
        assert code in codes, (folder, words, code, out, err)
        return out

    def note(self, folder):
        """Record the running nodes, and check that none has ended by itself."""
        document = Shell(folder.path, YAML).document("ps")
        found = {one["name"]: identify(one["pid"]) for one in document["processes"]}
        found = {name: process for name, process in found.items() if name in NODES}
        assert found.items() >= folder.processes.items(), "a node ended that nobody had ended"
        folder.processes = found

    @rule(folder=folders, environment=st.sampled_from(ENVIRONMENTS))
    def up(self, folder, environment):
        self.run(folder, "up", environment=environment)
        self.note(folder)
        assert folder.processes.keys() == NODES
        if folder.value is not None:
            assert self.run(folder, "get", "k").strip() == folder.value

    @rule(folder=folders, value=st.integers(0, 999), environment=st.sampled_from(ENVIRONMENTS))
    def write(self, folder, value, environment):
        if not folder.processes:
            self.run(folder, "set", "k", str(value), environment=environment, codes=(69,))
        elif len(folder.processes) == len(NODES):
            self.run(folder, "set", "k", str(value), environment=environment)
            folder.value = str(value)

    @rule(
        folder=folders,
        words=st.sampled_from(["status", "ps", "ps --all", "faults", "env", "up --dry-run"]),
        environment=st.sampled_from(ENVIRONMENTS),
    )
    def look(self, folder, words, environment):
        self.run(folder, *words.split(), environment=environment, codes=(0, 1, 69, 78))

    @rule(folder=folders, verb=st.sampled_from(["kill", "stop", "restart"]))
    def end_one(self, folder, verb):
        if len(folder.processes) == len(NODES):
            folder.processes.pop("n2")
            self.run(folder, verb, "n2")
            self.note(folder)

    @rule(folder=folders)
    def freeze(self, folder):
        if len(folder.processes) == len(NODES):
            self.run(folder, "pause", "one-follower")
            self.run(folder, "resume")

    @rule(folder=folders)
    def down(self, folder):
        folder.processes = {}
        self.run(folder, "down", codes=(0, 69))

    @rule(target=folders, folder=folders)
    def copy(self, folder):
        if len(self.all) > 2:
            return multiple()
        made = self.add(f"copy-{len(self.all)}")
        subprocess.run(["cp", "-r", f"{folder.path}/.", made.path], check=False)
        if not folder.processes:
            made.value = folder.value
        return made

    @rule(target=folders, folder=consumes(folders))
    def rename(self, folder):
        folder.path = folder.path.rename(folder.path.with_name(f"{folder.path.name}x"))
        return folder

    @rule(folder=folders, what=st.sampled_from(["cluster.json", "run/supervisor.sock", "lock"]))
    def lose_file(self, folder, what):
        (folder.path / ".cluster" / what).unlink(missing_ok=True)
        if folder.processes and what == "run/supervisor.sock":
            socket = folder.path / ".cluster" / what
            wait_until(socket.exists, "supervisord has made its socket again")

    @rule(folder=folders)
    def lose_state(self, folder):
        if folder.processes:
            delete_in_use(folder.path / ".cluster")
            self.run(folder, "up", codes=(78,))
            self.note(folder)
            folder.processes = {}
            self.run(folder, "down")
        folder.value = None

    @invariant()
    def nodes_run_until_they_are_ended(self):
        for folder in getattr(self, "all", []):
            for name, process in folder.processes.items():
                assert identify(process.pid) == process, f"{name} of {folder} ended by itself"

    def teardown(self):
        for folder in getattr(self, "all", []):
            self.run(folder, "down", codes=(0, 69))
        if hasattr(self, "root"):
            left = [run for run in find_runs() if run.state.is_relative_to(self.root)]
            assert left == []
            shutil.rmtree(self.root)


TestCommands = Commands.TestCase
TestCommands.settings = settings(
    max_examples=min(scaled(2), 10),  # their ports stay reserved until the test ends
    stateful_step_count=min(scaled(10), 50),  # each renaming makes the name longer
    deadline=None,
    phases=(Phase.generate,),
    suppress_health_check=list(HealthCheck),
)
