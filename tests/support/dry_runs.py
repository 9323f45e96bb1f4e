"""Checks that `up --dry-run` foretells what `up` does, in whatever state a test has made.

What `up` has done is read from the processes and the state folder, not from its plan.
"""

import json
from typing import NamedTuple

import pytest

from orchestrator.hosting.access import observe_once
from orchestrator.hosting.config.spec import GATEWAY
from orchestrator.hosting.config.table import settings_as_text
from orchestrator.hosting.folder.node_settings import stored_settings
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import load
from orchestrator.hosting.supervision import gateway
from orchestrator.hosting.supervision.supervisor import Supervisor
from raftcache.common.system.process_state import sample
from raftcache.settings import shared_values
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

_EFFECTS = {
    "create": "renew",
    "move": "renew",
    "start": "start",
    "add": "start",
    "start_gateway": "start",
    "restart": "restart",
    "restart_stuck": "restart",
    "restart_gateway": "restart",
    "stop_gateway": "stop",
    "resume": "resume",
}
"""What can be seen of each kind of step."""


class _Facts(NamedTuple):
    cluster_id: str
    pids: dict[str, int]
    paused: set[str]
    settings: dict[tuple[str, str], str]
    """The values by process and setting."""


@pytest.fixture
def checked_dry_runs(monkeypatch):
    """Precede each ``shell.document("up")`` by a dry run, and compare the two."""
    document = Shell.document

    def checked(shell, *arguments, code=0):
        if arguments[0] != "up" or "--dry-run" in arguments or code:
            return document(shell, *arguments, code=code)
        paths = Paths(shell.folder / ".cluster", shell.folder / "cluster.yaml")
        plan = document(shell, *arguments, "--dry-run")
        if plan["may_change"]:
            return document(shell, *arguments)
        before = _observe(paths)
        result = document(shell, *arguments)
        after = _observe(paths)
        _compare_steps(plan, before, after)
        assert _listed(plan["changes"]) == _listed(result["applied"])
        if "--wipe" not in arguments:
            _compare_settings(plan, before, after)
        return result

    monkeypatch.setattr(Shell, "document", checked)


def _observe(paths):
    if (state := load(paths)) is None or not state.bootstrapped:
        return _Facts("", {}, set(), {})
    supervisor = Supervisor(paths)
    children = filter(None, [*supervisor.children().values(), supervisor.gateway()])
    pids = {child.name: child.pid for child in children if child.has_process}
    paused = {name for name, pid in pids.items() if (seen := sample(pid)) and seen.paused}
    settings = {GATEWAY: gateway.stored_settings(paths, state)}
    for node in state.nodes:
        stored = stored_settings(paths, node.name)
        settings[node.name] = settings_as_text(shared_values(stored)) if stored else {}
    for name, status in observe_once(paths, state, BOUND_S).reported.items() if pids else ():
        settings[name] = settings_as_text(status.settings)
    shared = {
        setting: json.dumps(getattr(state, setting)).strip('"')
        for setting in ("cluster", "host", "base_port", "authentication")
    }
    values = {
        (name, setting): value
        for name, own in settings.items()
        for setting, value in (own if own == gateway.NOT_SERVING else own | shared).items()
    }
    return _Facts(state.cluster_id, pids, paused, values)


def _compare_steps(plan, before, after):
    foretold = {
        (effect, name)
        for step in plan["steps"]
        if (effect := _EFFECTS.get(step["action"]))
        for name in step["nodes"] or ["cluster" if effect == "renew" else GATEWAY]
    }
    done = set()
    if before.cluster_id != after.cluster_id:
        done.add(("renew", "cluster"))
        before = before._replace(pids={}, paused=set())
    done |= {("resume", name) for name in before.paused - after.paused}
    done |= {("stop", name) for name in before.pids.keys() - after.pids.keys()}
    for name, _ in after.pids.items() - before.pids.items():
        done.add(("restart" if name in before.pids else "start", name))
    assert foretold == done, (foretold, done)


def _compare_settings(plan, before, after):
    known = before.settings.keys() & after.settings.keys()
    done = {
        key: (before.settings[key], after.settings[key])
        for key in known
        if before.settings[key] != after.settings[key]
    }
    foretold = {key: values for key, values in _listed(plan["changes"]).items() if key in known}
    assert foretold == done, (foretold, done)


def _listed(changes):
    return {
        (name, change["setting"]): (change["previous"], change["value"])
        for change in changes
        for name in change["processes"]
    }
