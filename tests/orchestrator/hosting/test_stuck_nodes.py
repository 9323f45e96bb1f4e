"""Which nodes count as stuck, in virtual time."""

from types import SimpleNamespace

import pytest

from orchestrator import progress
from orchestrator.admin.observe import start_progress
from orchestrator.admin.observe.view import ProcessView, view_of
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle.planning import stuck_nodes
from tests.support.observed import observed

NAMES = ["n1", "n2", "n3"]


def behind(applied, **fields):
    return {"role": "follower", "term": 1, "applied": applied, "commit": applied} | fields


def ready(applied=1000, **fields):
    return behind(applied, caught_up=True, leader={"id": "n1"}, **fields)


def leader(applied=1000, **fields):
    return ready(applied, role="leader", **fields)


@pytest.mark.parametrize(
    ("nodes_at", "seconds", "stuck", "is_serving"),
    [
        (lambda _: [leader(), ready(), ready()], 60, [], True),
        (lambda _: [leader(), ready(), behind(7)], 4, [], True),
        (lambda _: [leader(), ready(), behind(7)], 10, ["n3"], True),
        (lambda now: [leader(), ready(), behind(now)], 60, [], True),
        (lambda _: [leader(), ready(), "silent"], 20, [], True),
        (lambda _: [leader(), ready(), "silent"], 60, ["n3"], True),
        (lambda now: [leader(term=1 + now // 10), ready(), ready()], 10, [], True),
        (lambda _: [behind(7)] * 3, 10, NAMES, False),
        (lambda now: [leader(now, term=now), ready(now), ready(now)], 10, NAMES, False),
        (lambda _: [leader(last_index=1001), ready(), ready()], 10, NAMES, False),
        (lambda now: [behind(now, commit=1000), behind(7), behind(7)], 60, [], False),
        (lambda _: [behind(7), "crashed", "crashed"], 10, ["n2", "n3"], False),
        (lambda now: [behind(7), behind(7), "silent" if now < 20 else behind(7)], 22, [], False),
        (lambda now: [behind(7)] * 3 if now < 9 else [leader(7), ready(7), ready(7)], 9, [], False),
    ],
)
def test_only_nodes_without_progress_are_stuck(paths, nodes_at, seconds, stuck, is_serving):
    state, sleeps = new_state(Spec(), 3, 7400), []

    def observe(*_):
        nodes = dict(zip(NAMES, nodes_at(len(sleeps)), strict=True))
        replies = {name: node for name, node in nodes.items() if isinstance(node, dict)}
        processes = {name: ProcessView(str(node)) for name, node in nodes.items()}
        return view_of(state, replies, processes, supervisor_running=True)

    clock = SimpleNamespace(monotonic=lambda: sum(sleeps), sleep=sleeps.append)
    with pytest.MonkeyPatch.context() as patch:
        for module in (progress, start_progress, stuck_nodes):
            patch.setattr(module, "time", clock)
        patch.setattr(stuck_nodes, "observe_once", observe)
        watch = stuck_nodes.StuckNodes(paths, state, observed(state, Spec()), print)
        for _ in range(seconds):
            watch.look()

    assert (watch.stuck, watch.is_serving) == (stuck, is_serving)
