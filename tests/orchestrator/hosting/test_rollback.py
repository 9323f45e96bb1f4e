"""Which nodes get their previous settings back after a failed start. No process is started."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from orchestrator.admin.cluster import KILLED, STOPPED, UP
from orchestrator.admin.observe.view import ProcessView, view_of
from orchestrator.errors import Unfinished
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle import process_control
from orchestrator.hosting.readiness import READY_SECONDS_MAX


@pytest.mark.parametrize(
    ("wanted", "has_process", "seconds", "is_restarted"),
    [
        (UP, True, READY_SECONDS_MAX, True),
        (UP, True, READY_SECONDS_MAX - 1, False),
        (UP, False, READY_SECONDS_MAX - 1, True),
        (STOPPED, False, READY_SECONDS_MAX, False),
        (KILLED, False, READY_SECONDS_MAX, False),
    ],
)
def test_a_node_is_rolled_back_unless_it_was_stopped_or_had_too_little_time(
    paths, monkeypatch, wanted, has_process, seconds, is_restarted
):
    state = new_state(Spec(), 1, 7400)
    state.node("n1").wanted = wanted
    view = view_of(
        state,
        {},
        {"n1": ProcessView("silent" if has_process else "crashed")},
        supervisor_running=True,
    )
    operation, restart = Mock(state=state, view=view, has_process=lambda _: has_process), Mock()
    monkeypatch.setattr(process_control, "_begin", lambda *_: nullcontext(operation))
    monkeypatch.setattr(process_control, "_restart_step", restart)
    monkeypatch.setattr(process_control, "await_started", Mock())

    with (
        pytest.raises(Unfinished) as raised,
        process_control.rolling_back(paths, {"n1": Spec()}, None, seconds, print),
    ):
        raise Unfinished("n1 does not answer")

    assert restart.called == ("previous settings" in raised.value.message) == is_restarted
