"""A cluster without processes, for the decisions of the orchestrator about stops, plays and sizes.

The fixture ``described`` runs a test with each durability, with and without a learner, and with
each fault of the user. The state, the list of faults and the folders of the nodes are real.
"""

import os
import shutil
from itertools import product

import msgspec
import pytest

from orchestrator.admin.cluster import KILLED, PAUSED, UP
from orchestrator.admin.faults import LinkFault, ProcessFault
from orchestrator.admin.links import rules_for
from orchestrator.admin.observe.probe import Prober
from orchestrator.admin.observe.view import ProcessView, view_of
from orchestrator.hosting import access, last_copy, selection
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.fault_file import FaultFile
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import MEMORY, new_state, save
from orchestrator.hosting.lifecycle import final_snapshots, link_rules, process_faults
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from orchestrator.hosting.lifecycle.planning.inputs import Request
from orchestrator.hosting.lifecycle.planning.planner import make_plan
from orchestrator.hosting.supervision.supervisor import Child, Supervisor
from orchestrator.testing.pool import DURABILITIES
from orchestrator.verification.chaos.play import own_faults
from tests.support.observed import observed

BUILD = "1.0+0"
FAULTS = ("no fault", "paused", "killed", "isolated")
"""What the user has done to n3."""


class DescribedCluster:
    """Three voters, led by n1, and possibly the learner n4."""

    def __init__(self, folder, durability, has_learner, fault):
        self.durability, self.has_learner, self.fault = durability, has_learner, fault
        self.is_in_memory = durability == MEMORY
        self.has_silent_voter = fault in {PAUSED, KILLED}
        self.statuses = {}
        """By node, the fields of its status that differ from those of a ready node."""
        self.snapshot_reply = {"ok": True, "skipped": True}
        self.asked = []
        """The nodes that were asked for a snapshot."""
        self.restored = {}
        """The states that were given to processes when faults ended."""
        self.paths = Paths(folder / ".cluster", None)
        self.paths.make()
        self.spec = Spec(durability=durability, segment_bytes=4096)
        self.state = new_state(self.spec, 3 + has_learner, 7400)
        if not self.is_in_memory:
            bootstrap_nodes(self.paths, self.state, self.spec)
        self.state.bootstrapped = True
        self.state.nodes[-1].voter = not has_learner
        self.names = [node.name for node in self.state.nodes]
        save(self.paths, self.state)
        if self.has_silent_voter:
            self.disturb(fault, "n3")
        elif fault == "isolated":
            self.isolate("n3")

    @property
    def faults(self):
        return FaultFile(self.paths).faults

    def disturb(self, state, name, fault_id=""):
        """Pause or kill a node."""
        fault = ProcessFault(state, (name,), fault_id)
        FaultFile(self.paths).save(self.faults.with_process_fault(fault))
        self.state.node(name).wanted = self.faults.process_state(name)
        save(self.paths, self.state)

    def isolate(self, *names, fault_id=""):
        """Cut the links between these nodes and all other nodes."""
        pairs = frozenset(
            pair
            for pair in product(self.names, repeat=2)
            if (pair[0] in names) != (pair[1] in names)
        )
        fault = LinkFault(action="isolate", pairs=pairs, id=fault_id, is_step=bool(fault_id))
        FaultFile(self.paths).save(self.faults.with_link_fault(fault))

    def lose_folder(self, name):
        """Delete the folder of a node, which then fails to store its data again."""
        shutil.rmtree(self.paths.data(name), ignore_errors=True)
        self.snapshot_reply = {"ok": False, "error": "no_space", "message": "the disk is full"}

    def view(self):
        states = {name: self.faults.process_state(name) for name in self.names}
        processes = {
            name: ProcessView(state, None if state == KILLED else 1, is_volatile=self.is_in_memory)
            for name, state in states.items()
        }
        return view_of(self.state, self._replies(self.names), processes, supervisor_running=True)

    def plan(self, **edits):
        """Return the plan of `up` after these edits of the settings."""
        request = Request(spec=msgspec.structs.replace(self.spec, **edits), build=BUILD)
        return make_plan(request, observed(self.state, self.spec, self.view()))

    def replace_processes(self, monkeypatch):
        """Answer in place of supervisord and the nodes. No socket is opened, no signal is sent."""
        patch = monkeypatch.setattr
        create_prober = Prober.__init__
        patch(Prober, "__init__", lambda prober, *_: create_prober(prober, {}))
        patch(Prober, "statuses", lambda _, names, _seconds: self._replies(names))
        patch(Prober, "ask", lambda _, names, *_rest: self._ask_for_snapshot(names))
        patch(Supervisor, "children", lambda _: self._children())
        patch(Supervisor, "is_running", lambda _: True)
        patch(Supervisor, "await_stopped", lambda _: None)
        for module in (access, selection, own_faults):
            patch(module, "observe", lambda *_: self.view())
        for module in (last_copy, final_snapshots):
            patch(module, "accepts_connections", self._accepts_connections)
        patch(last_copy, "is_listening", lambda _: True)
        patch(last_copy, "is_in_use", lambda folder: folder.exists())
        patch(link_rules, "_running", lambda *_: [])
        patch(process_faults, "_apply_states", self._apply_states)

    def _replies(self, names):
        faults = self.faults
        running = [name for name in names if faults.process_state(name) == UP]
        return {name: self._status(name, faults.link_state()) for name in running}

    def _status(self, name, links):
        return {
            "node": name,
            "cluster_id": self.state.cluster_id,
            "role": "leader" if name == "n1" else "follower",
            "term": 1,
            "leader": {"id": "n1", "client": self.state.node("n1").client},
            "caught_up": (name, "n1") not in links.cuts,
            "build": BUILD,
            "durability": self.durability,
            "faults": msgspec.to_builtins(rules_for(links, name)),
        } | self.statuses.get(name, {})

    def _ask_for_snapshot(self, names):
        self.asked += names
        return dict.fromkeys(names, self.snapshot_reply)

    def _children(self):
        faults = self.faults
        return {
            name: Child(
                name, "STOPPED" if faults.process_state(name) == KILLED else "RUNNING", 1, 0
            )
            for name in self.names
        }

    def _accepts_connections(self, socket):
        alive = [name for name, child in self._children().items() if child.has_process]
        return socket in map(self.paths.admin_socket, alive)

    def _apply_states(self, _paths, states, *, may_start):
        self.restored |= {name: state for name, state in states.items() if may_start}
        return process_faults.Restored(0, states, [], [])


@pytest.fixture(
    params=list(product(DURABILITIES, ("voters", "learner"), FAULTS)),
    ids="-".join,
)
def described(request, tmp_path, monkeypatch):
    durability, members, fault = request.param
    for name in ("fsync", "fdatasync"):  # They would take most of the time.
        monkeypatch.setattr(os, name, lambda _: None, raising=False)
    cluster = DescribedCluster(tmp_path, durability, members == "learner", fault)
    cluster.replace_processes(monkeypatch)
    return cluster
