"""How calls begin and end faults in the stored list. No process is started."""

from unittest.mock import Mock

import pytest

from orchestrator.admin.faults import DiskFault, LinkFault
from orchestrator.admin.observe.view import ProcessView, view_of
from orchestrator.errors import UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.fault_file import FaultFile, update_faults
from orchestrator.hosting.folder.state import new_state, save
from orchestrator.hosting.lifecycle import (
    link_control,
    process_control,
    process_faults,
)
from orchestrator.hosting.lifecycle.fault_blocks import ScriptFault
from raftcache.protocol.fault_rules import DiskRule


@pytest.fixture(autouse=True)
def state(paths):
    state = new_state(Spec(), 3, 7400)
    state.bootstrapped = True
    save(paths, state)
    return state


def add_faults(paths, name, fault_id=""):
    """Fill the disk of a node, and cut its link to n3."""
    link = LinkFault(action="link", pairs=frozenset({(name, "n3")}), id=fault_id)
    disk = DiskFault(rule=DiskRule(full=True), names=(name,), id=fault_id)
    with update_faults(paths) as file:
        file.save(file.faults.with_link_fault(link).with_disk_fault(disk))


def test_a_block_does_not_bring_healed_faults_back(paths):
    fault = ScriptFault(paths, "link")
    add_faults(paths, "n1")
    add_faults(paths, "n1", fault.id)
    fault.remove_replaced()
    with update_faults(paths) as file:
        file.save(file.faults.healed(["n1"]))

    fault.restore_replaced()

    assert not FaultFile(paths).faults


def test_a_call_keeps_a_fault_that_was_injected_while_it_waited(paths):
    fault = ScriptFault(paths, "link")
    add_faults(paths, "n1")
    add_faults(paths, "n1", fault.id)
    add_faults(paths, "n2", "later")

    fault.remove_replaced()

    assert [link.id for link in FaultFile(paths).faults.links] == [fault.id, "later"]


@pytest.mark.parametrize(("verb", "starts"), [("pause", False), ("kill", True), ("stop", True)])
def test_only_the_end_of_a_kill_or_stop_starts_a_dead_node(paths, monkeypatch, verb, starts):
    supervisor = Mock(children=dict)
    monkeypatch.setattr(process_faults, "Supervisor", lambda _: supervisor)
    monkeypatch.setattr(process_faults, "describe_used_ports", lambda *_: [])
    monkeypatch.setattr(process_control, "await_started", Mock())

    ScriptFault(paths, verb).undo(["n1"])

    assert supervisor.start_program.called == starts


def test_a_heal_with_an_unknown_node_heals_nothing(paths, state, monkeypatch):
    processes = dict.fromkeys(state.voters(), ProcessView("silent"))
    candidates = view_of(state, {}, processes, supervisor_running=True).candidates(state)
    monkeypatch.setattr(link_control, "read_links", lambda *_: Mock(candidates=candidates))
    add_faults(paths, "n1")
    before = FaultFile(paths).faults

    with pytest.raises(UsageError, match="n9"):
        link_control.heal(paths, ["n1,n9"])

    assert FaultFile(paths).faults == before
