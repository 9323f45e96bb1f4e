"""What `up` reports when too many voters have lost their data."""

import pytest

from orchestrator.admin.observe.view import ClusterView
from orchestrator.errors import TryAgain
from orchestrator.hosting import readiness
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state
from tests.support.views import node, view_of

LOST = {"alarms": ["data_is_gone: n1, n3 lost their state"], "last_index": 0}
HAS_DATA = {"alarms": [], "last_index": 5}


def view(**statuses: dict[str, object] | None) -> ClusterView:
    """Return the nodes with these status replies. None: it did not answer in time."""
    nodes = [
        node(name, state="behind" if status else "silent", status=status)
        for name, status in statuses.items()
    ]
    return view_of(*nodes, leader=None, term=None)


def hint_after(views: list[ClusterView], paths: Paths, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return the hint of `up` when the cluster looks like this, one view after the other."""
    monkeypatch.setattr(readiness, "observe", lambda *_: views.pop(0))
    state = new_state(Spec(), 3, 7400)
    with pytest.raises(TryAgain, match="n1, n3 lost their state") as caught:
        readiness.await_ready(paths, state, seconds=60, names=["n1", "n2", "n3"])
    assert not views
    return caught.value.hint


def test_a_slow_node_with_data_is_waited_for(paths: Paths, monkeypatch: pytest.MonkeyPatch) -> None:
    views = [view(n1=LOST, n2=None, n3=LOST), view(n1=LOST, n2=HAS_DATA, n3=LOST)]

    assert "--from n2 --offline" in hint_after(views, paths, monkeypatch)


def test_no_node_is_named_if_none_has_data(paths: Paths, monkeypatch: pytest.MonkeyPatch) -> None:
    assert hint_after([view(n1=LOST, n2=LOST, n3=LOST)], paths, monkeypatch) == ""
