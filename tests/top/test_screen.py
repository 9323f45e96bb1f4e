"""What `top` shows, at any size of the terminal."""

from collections import deque
from typing import Any

import pytest

from orchestrator.admin.observe.view import ClusterView, NodeView
from orchestrator.cli.top.rates import NodeRates, quantile, rates
from orchestrator.cli.top.screen import Screen

BUCKETS = 16


def node(name: str, sets: int, *, pid: int = 1, slow: int = 0, **changes: Any) -> NodeView:
    counts = [sets - slow, *[0] * (BUCKETS - 2), slow]
    metrics = {
        "requests": [["set", "ok", sets], ["set", "forwarded", 99], ["status", "ok", 1_000]],
        "latency": {"counts": counts, "sum_seconds": 1.0},
        "process": {"cpu_seconds": sets / 100},
    }
    fields: dict[str, Any] = {
        "name": name,
        "state": "ready",
        "role": "follower",
        "term": 3,
        "commit": 50,
        "applied": 50,
        "client": "",
        "pid": pid,
        "resident_bytes": 2**25,
        "supervisor": "RUNNING",
        "status": {"metrics": metrics, "sizes": {"keys": 7}, "alarms": []},
    }
    return NodeView(**{**fields, **changes})


def view(*nodes: NodeView) -> ClusterView:
    return ClusterView(
        cluster="demo",
        nodes=[*nodes],
        leader="n1",
        term=3,
        quorum=2,
        supervisor_running=True,
    )


def test_rates_are_the_difference_of_two_replies() -> None:
    before = view(node("n1", 100), node("n2", 100), node("n3", 100))
    after = view(node("n1", 300, slow=2), node("n2", 0, pid=2), node("n3", 0, status=None))

    found = rates(before, after, 2.0)

    assert [*found] == ["n1"], "a node that was restarted counts from zero"
    assert (found["n1"].operations, found["n1"].cpu) == (100.0, 1.0)
    assert sum(found["n1"].durations) == 200


def test_quantiles_are_upper_bounds() -> None:
    durations = [98, 0, 1, *[0] * (BUCKETS - 4), 1]

    assert quantile(durations, 0.5) == 0.0001
    assert quantile(durations, 0.99) == 0.0005
    assert quantile(durations, 1.0) == float("inf")
    assert quantile([0] * BUCKETS, 0.5) is None


@pytest.mark.parametrize("height", [1, 5, 12, 40])
@pytest.mark.parametrize("width", [10, 80, 200])
def test_the_screen_fits_any_terminal(width: int, height: int) -> None:
    screen = Screen(
        view=view(
            node("n1", 5, role="leader"), node("n2", 5, state="killed", status=None, pid=None)
        ),
        rates={"n1": NodeRates(1234.0, 0.5, (5, *[0] * (BUCKETS - 1)))},
        history=deque([1.0, 0.0, 3.0]),
        chosen="n2",
        events=[f"event {number}" for number in range(100)],
    )

    lines = screen.lines(width, height)

    assert len(lines) <= height
    assert all(len(line.text) <= width for line in lines)
    text = "\n".join(line.text for line in lines)
    if (width, height) == (80, 40):
        assert "n1 leads in term 3" in text
        assert "1,234 operations/s" in text
        assert "> n2" in text
        assert "event 99" in text
        assert "event 0\n" not in text
        assert "k kill" in text
