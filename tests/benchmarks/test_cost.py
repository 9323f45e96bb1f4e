"""The benchmark that counts the work of one operation."""

import pytest

from benchmarks.commands import cost
from tests.support.paths import ROOT
from tests.support.programs import program
from tests.support.skips import needs_linux

from .scripts import run_benchmark

pytestmark = needs_linux


@pytest.mark.processes
def test_the_same_work_has_the_same_count_and_timers_count_when_the_clock_advances():
    program("strace", "system")

    costs = cost.measure("working tree", ROOT, calls=5, strace=True)

    assert len(costs) == 9 * 3
    for (title, role), counted in costs.items():
        if title.endswith("get") and role == "followers":  # The leader has a read lease.
            assert (counted.bytecodes, counted.iterations) == (0, 0)
        elif "every" not in title:
            assert min(counted) > 0, (title, role)
    for title, role in (("set", "client"), ("Redis set", "gateway")):
        same = pytest.approx(costs[title, role].bytecodes, rel=0.03)
        assert costs[f"{title}, full cache", role].bytecodes == same
    assert costs["Redis SET NX EX", "gateway"].bytecodes > costs["Redis set", "gateway"].bytecodes
    assert costs["set, full cache", "leader"].bytecodes > costs["set", "leader"].bytecodes
    for role in ("leader", "followers"):
        stopped, busy, light = (costs[f"set{n}", role] for n in ("", " every 2 ms", " every 20 ms"))
        assert stopped.bytecodes < busy.bytecodes < light.bytecodes
        # The 10 ms of five busy calls may lie between two timers.
        assert stopped.iterations <= busy.iterations < light.iterations


def test_a_ratio_needs_a_count_of_both_versions():
    now = dict.fromkeys([("get", "leader"), ("new", "leader")], cost.Cost(1500, None, 3, 1))
    before = {("get", "leader"): cost.Cost(1000, None, 0.01, 2)}

    assert [" ".join(row.split()) for row in cost.table(now, before).splitlines()[1:]] == [
        "get leader 1,500 / 1,000 = 1.50 - / - = - 3.0 / 0.0 = - 1.0 / 2.0 = 0.50",
        "new leader 1,500 / - = - - / - = - 3.0 / - = - 1.0 / - = -",
    ]


def test_the_command_that_installs_strace_is_named():
    assert "tests/install.sh" in run_benchmark("cost", code=1, env={"PATH": ""}).stderr
