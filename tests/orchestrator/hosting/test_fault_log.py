"""Each change of the fault list is a line in the logs of the nodes that it concerns."""

import pytest

from orchestrator.admin.faults import DiskFault, FaultList, LinkFault, ProcessFault
from orchestrator.hosting.folder.fault_log import log_changes, log_fault
from orchestrator.hosting.folder.logs import LogFollower, last_lines_with_crashes
from orchestrator.hosting.folder.paths import Paths
from raftcache.common.formats.incidents import STAMP_LENGTH
from raftcache.common.text.names import CLIENTS
from raftcache.monitoring.health.links import cuts_between
from raftcache.protocol.fault_rules import DiskRule, FaultRule

NONE = FaultList(nodes=("n1", "n2", "n3"))
SLOW = FaultRule(peer="", direction="out", delay_ms=50)


def between(one, other, **fields):
    return LinkFault(action="link", pairs=cuts_between([[one], other]), **fields)


ISOLATED = NONE.with_link_fault(between("n1", ["n2", "n3"]))
SLOWED = NONE.with_link_fault(between("n1", ["n2"], rule=SLOW))
FULL = NONE.with_disk_fault(DiskFault(rule=DiskRule(full=True), names=("n1",)))
PAUSED = NONE.with_process_fault(ProcessFault("paused", ("n1",)))


@pytest.fixture
def paths(tmp_path):
    made = Paths(tmp_path, None)
    made.logs.mkdir()
    return made


def messages(paths, name="n1"):
    return [line[STAMP_LENGTH + 1 :] for line in last_lines_with_crashes(paths, [name], 9)[name]]


@pytest.mark.parametrize(
    ("before", "after", "lines"),
    [
        (NONE, ISOLATED, ["WARNING n1 is cut off from n2 and n3"]),
        (ISOLATED, NONE, ["INFO all links are healed"]),
        (NONE, SLOWED, ["WARNING n1 <-> n2: 50 ms late"]),
        (ISOLATED, SLOWED, ["INFO healed: n1 <-> n3", "WARNING n1 <-> n2: 50 ms late"]),
        (
            NONE,
            NONE.with_link_fault(between("n1", [CLIENTS])),
            ["WARNING clients <-> n1: all lost"],
        ),
        (NONE, FULL, ["WARNING n1 has a disk fault: full"]),
        (FULL, NONE, ["INFO n1 has a healthy disk again"]),
        (PAUSED, NONE, ["INFO n1 was resumed by a command"]),
        (PAUSED, PAUSED.with_process_fault(ProcessFault("killed", ("n1",))), []),
        (ISOLATED, ISOLATED, []),
    ],
)
def test_a_change_is_logged(paths, before, after, lines):
    log_changes(paths, before, after)

    assert messages(paths) == lines


def test_only_the_nodes_of_a_fault_show_its_line(paths):
    follower = LogFollower(paths)

    log_changes(paths, NONE, SLOWED)

    assert [len(messages(paths, name)) for name in NONE.nodes] == [1, 1, 0]
    assert [name for name, _ in follower.new_lines(["n2", "n3"])] == ["n2"]


def test_a_log_that_cannot_be_written_prevents_no_fault(paths):
    paths.supervisor_log.mkdir()

    log_fault(paths, "paused", ["n1"], "was paused by a command")

    assert messages(paths) == []


def test_the_first_fault_after_the_logs_were_deleted_is_logged(paths):
    paths.logs.rmdir()

    log_fault(paths, "paused", ["n1"], "was paused by a command")

    assert messages(paths) == ["WARNING n1 was paused by a command"]
