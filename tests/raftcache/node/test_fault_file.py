"""A node follows the file with the fault rules of its cluster."""

import random
from types import SimpleNamespace

import msgspec
import pytest

from raftcache.common.formats.fault_file import FAULT_FILE
from raftcache.node.fault_file import CHECK_MS, FaultFile
from raftcache.protocol.fault_rules import FaultRule, StoredRules
from raftcache.transport.fault_injection import LinkFaults

CUT = FaultRule(peer="n2", direction="out", drop=1.0)
SLOW = FaultRule(peer="n3", direction="out", delay_ms=5.0)


@pytest.fixture
def faults():
    return LinkFaults(random.Random(1), lambda: 0)


@pytest.fixture
def file(tmp_path, faults):
    settings = SimpleNamespace(run_id="run", node_id="n1")
    return FaultFile(str(tmp_path / "n1.json"), settings, faults)


def store(folder, run_id="run", **rules):
    (folder / FAULT_FILE).write_bytes(msgspec.json.encode(StoredRules(run_id=run_id, rules=rules)))


def test_node_takes_its_own_rules_at_intervals_or_at_once(tmp_path, file, faults):
    store(tmp_path, n1=[CUT], n2=[SLOW])
    assert (file.renew(0), faults.rules) == (True, (CUT,))

    store(tmp_path, n1=[CUT, SLOW])
    assert (file.renew(CHECK_MS - 1), faults.rules) == (False, (CUT,))
    assert (file.renew(CHECK_MS), faults.rules) == (True, (CUT, SLOW))

    store(tmp_path, n1=[])
    assert (file.renew(CHECK_MS, at_once=True), faults.rules) == (True, ())


def test_rules_of_an_earlier_run_are_ignored(tmp_path, file, faults):
    store(tmp_path, "earlier run", n1=[CUT])

    assert (file.renew(0), faults.rules) == (False, ())


@pytest.mark.parametrize("contents", [None, b"", b'{"run_id": "run", "rules": {"n1": [7]}}'])
def test_missing_or_damaged_file_changes_nothing(tmp_path, file, faults, contents):
    store(tmp_path, n1=[CUT])
    file.renew(0)
    (tmp_path / FAULT_FILE).unlink()
    if contents is not None:
        (tmp_path / FAULT_FILE).write_bytes(contents)

    assert (file.renew(CHECK_MS), faults.rules) == (False, (CUT,))


def test_rules_of_a_request_stay_until_the_file_has_other_rules_for_the_node(
    tmp_path, file, faults
):
    faults.replace([SLOW])
    store(tmp_path, n1=[], n2=[CUT])

    assert (file.renew(0), faults.rules) == (False, (SLOW,))
