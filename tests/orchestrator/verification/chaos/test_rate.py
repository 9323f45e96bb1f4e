"""A run says when its clients did not reach the planned rate."""

from types import SimpleNamespace

import pytest

from orchestrator.verification.chaos.load.workload import Workload


@pytest.mark.parametrize(
    ("rate", "performed", "expected"),
    [(100, [400, 400], ""), (100, [400, 390], "79 of 100 operations/s"), (None, [0, 0], "")],
)
def test_a_rate_below_four_fifths_is_a_shortfall(rate, performed, expected):
    load = Workload(SimpleNamespace(clients=2, rate=rate), [], None, seed=1)
    load._performed = performed

    assert load.shortfall(10) == expected
