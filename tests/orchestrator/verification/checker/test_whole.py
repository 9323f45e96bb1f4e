"""Histories with transactions, ranges, expiry, sessions and fences."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.verification.checker.check import judge
from orchestrator.verification.checker.history import Header, History
from orchestrator.verification.checker.linearizability import Verdict, check

from .simulated import Load
from .simulated_whole import FAULTS, WholeRecording


@given(
    seed=st.integers(0, 2**32),
    unknown=st.sampled_from([0.0, 0.05, 0.3]),
    clients=st.integers(1, 10),
    operations=st.integers(1, 200),
)
def test_history_of_a_correct_store_is_valid(
    seed: int, unknown: float, clients: int, operations: int
) -> None:
    load = Load(clients=clients, operations=operations, unknown=unknown)

    checked = check(WholeRecording(load, seed).run())

    assert [(one.key, one.verdict) for one in checked.faults] == []
    assert [one.sentence for one in checked.breaches] == []


@pytest.mark.parametrize("fault", FAULTS)
def test_faulty_store_is_detected(fault: str) -> None:
    """Not every history shows the fault."""
    load = Load(clients=4, operations=250, unknown=0.02)
    verdicts = (check(WholeRecording(load, seed, fault).run()).verdict for seed in range(20))

    assert next(one for one in verdicts if one is not Verdict.VALID) is Verdict.INVALID


def test_multi_key_violation_is_explained_in_one_sentence() -> None:
    recorded = WholeRecording(Load(clients=4, operations=250), 1, "a fence of the past").run()

    judgement = judge(History(Header(), tuple(recorded)))

    assert "was done behind a fence of" in judgement.violations[0].sentence
    assert len(judgement.violations[0].contradiction.operations) == 2
