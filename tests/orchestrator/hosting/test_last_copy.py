"""Which nodes may be killed when they outlast the time for a stop."""

import pytest

from orchestrator.hosting import last_copy
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.last_copy import LastCopies, Loss, OnlyCopy
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from raftcache.alarms import log_deleted

SAVING = Loss(log_deleted(["identity"], ""))
FAILING = Loss(log_deleted(["identity"], "the disk is full"))


@pytest.fixture
def is_killed(paths, monkeypatch):
    """Stop n1, which ends by itself after the nodes have reported all these alarms."""
    spec = Spec(segment_bytes=4096)
    state = new_state(spec, 3, 7400)
    bootstrap_nodes(paths, state, spec)

    def stop(*alarms):
        left = list(alarms)
        monkeypatch.setattr(LastCopies, "_find_losses", lambda *_: left.pop(0))
        monkeypatch.setattr(last_copy, "wait_gone", lambda processes, _: processes if left else [])
        return bool(LastCopies(paths, state, ["n1"]).await_saved(["its process"]))

    return stop


def test_a_node_gets_all_the_time_that_it_needs_to_save(is_killed):
    assert not is_killed(*[{"n1": SAVING}, {}] * 100)


def test_a_hung_node_is_killed(is_killed):
    assert is_killed({"n2": SAVING})


def test_a_node_that_cannot_save_is_killed_only_beside_a_sound_majority(is_killed, paths):
    assert is_killed({"n1": SAVING}, {"n1": FAILING})
    with pytest.raises(OnlyCopy, match="the disk is full"):
        is_killed({"n1": SAVING}, {"n1": FAILING, "n2": SAVING})
    (paths.data("n3") / "wal-00000001.seg").unlink()
    with pytest.raises(OnlyCopy):
        is_killed({"n1": SAVING}, {"n1": FAILING})


def test_a_stop_does_not_wait_for_ever_for_a_node_without_progress(is_killed, monkeypatch):
    monkeypatch.setattr(last_copy, "STUCK_SECONDS", -1)

    assert is_killed(*[{"n1": SAVING}] * 2)
    with pytest.raises(OnlyCopy):
        is_killed(*[{"n1": SAVING, "n2": SAVING}] * 2)
