"""What the report of a chaos run knows about its faults."""

import pytest

from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.reporting.html_report import faults_of_report

ALL = ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    ("action", "targets", "cuts_off", "ends"),
    [
        ("kill", ["n1"], False, True),
        ("kill", ["n2"], False, False),
        ("partition", ALL, True, True),
        ("partition", ALL, False, False),
        ("transfer", ["n2"], False, True),
        ("heal", ALL, False, False),
    ],
)
def test_a_fault_ends_the_leadership_only_if_it_hits_the_leader(action, targets, cuts_off, ends):
    fault = Fault(
        number=1, line=1, action=action, selector="", planned_ms=0, at_ms=0,
        targets=targets, cuts_off_leader=cuts_off, leader="n1", term=1,
    )  # fmt: skip

    assert [one.ends_leadership for one in faults_of_report([fault], 1)] == [ends]


@pytest.mark.parametrize("is_redundant", [False, True])
def test_a_step_that_has_changed_nothing_is_harmless(is_redundant):
    fault = Fault(
        number=1, line=1, action="kill", selector="", planned_ms=0, at_ms=0,
        targets=["n2"], is_redundant=is_redundant, leader="n1", term=1,
    )  # fmt: skip

    assert [one.is_harmless for one in faults_of_report([fault], 1)] == [is_redundant]
