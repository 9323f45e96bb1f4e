"""The benchmark that counts the work of one operation."""

import sys

import pytest

from benchmarks.commands import cost
from tests.support.paths import ROOT
from tests.support.programs import program

from .scripts import run_benchmark

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


@pytest.mark.processes
def test_the_same_work_has_the_same_count_and_timers_add_nothing():
    program("strace", "system")

    costs = cost.measure("working tree", ROOT, calls=4, strace=True)

    assert len(costs) == 6 * 3
    for (title, role), counted in costs.items():
        if title.endswith("get") and role == "followers":  # The leader has a read lease.
            assert (counted.bytecodes, counted.iterations) == (0, 0)
        else:
            assert min(counted) > 0, (title, role)
    for title, role in (("set", "client"), ("Redis set", "gateway")):
        same = pytest.approx(costs[title, role].bytecodes, rel=0.03)
        assert costs[f"{title}, full cache", role].bytecodes == same
    assert costs["set, full cache", "leader"].bytecodes > costs["set", "leader"].bytecodes


def test_a_ratio_needs_a_count_of_both_versions():
    now = dict.fromkeys([("get", "leader"), ("new", "leader")], cost.Cost(1500, None, 3, 1))
    before = {("get", "leader"): cost.Cost(1000, None, 0.01, 2)}

    assert [" ".join(row.split()) for row in cost.table(now, before).splitlines()[1:]] == [
        "get leader 1,500 / 1,000 = 1.50 - / - = - 3.0 / 0.0 = - 1.0 / 2.0 = 0.50",
        "new leader 1,500 / - = - - / - = - 3.0 / - = - 1.0 / - = -",
    ]


def test_the_command_that_installs_strace_is_named():
    assert "tests/install.sh" in run_benchmark("cost", code=1, env={"PATH": ""}).stderr
