"""Which nodes may be killed when they outlast the time for a stop."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from orchestrator.hosting import last_copy
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.last_copy import LastCopies, Loss, OnlyCopy
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from raftcache.alarms import log_deleted
from raftcache.common.formats.incidents import UNUSABLE_DATA
from raftcache.status import SnapshotProgress, Status
from tests.support.views import Replies

SAVING = Loss(log_deleted(["identity"], ""))
FAILING = Loss(log_deleted(["identity"], "the disk is full"), cannot_store=True)


@pytest.fixture
def state(paths):
    spec = Spec(segment_bytes=4096)
    state = new_state(spec, 3, 7400)
    bootstrap_nodes(paths, state, spec)
    return state


@pytest.fixture
def is_killed(paths, state, monkeypatch):
    """Stop n1, which ends by itself after the nodes have reported all these alarms."""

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


def test_a_node_that_tries_again_is_not_killed(is_killed):
    assert not is_killed(*[{"n1": FAILING._replace(snapshot_progress=Mock(SnapshotProgress))}] * 3)


@pytest.mark.parametrize("file", ["log", "identity"])
def test_a_damaged_or_foreign_folder_is_no_sound_copy(is_killed, paths, file):
    path = paths.log("n3") if file == "log" else paths.data("n3") / file
    path.write_text(f"2026-01-01 00:00:00,000 ERROR {UNUSABLE_DATA}: a checksum is wrong\n")

    with pytest.raises(OnlyCopy) as caught:
        is_killed({"n1": SAVING}, {"n1": FAILING})

    assert caught.value.hint.endswith("bin/cluster kill n1   gives up that data")


def test_without_its_socket_supervisord_is_to_be_killed(is_killed, state):
    state.supervisor = Mock(pid=123)

    with pytest.raises(OnlyCopy) as caught:
        is_killed(*[{"n1": FAILING, "n2": FAILING}] * 2)

    assert caught.value.hint.endswith("kill -9 123   gives up that data")


@pytest.mark.parametrize(
    ("status", "facts", "expected"),
    [
        ({}, {"locked"}, None),
        ({}, set(), "answers"),
        ({}, {"locked", "no log"}, "answers"),
        ({}, {"memory"}, None),
        ({"alarms": [SAVING.reason]}, {"locked"}, "answers"),
        ({"role": "joining"}, set(), None),
        ({"role": "removed"}, set(), None),
        ({"cluster_id": "other"}, set(), None),
        (None, {"listens"}, "silent"),
        (None, set(), None),
    ],
)
def test_which_nodes_have_data_that_their_folder_lacks(
    paths, state, monkeypatch, status, facts, expected
):
    monkeypatch.setattr(last_copy, "is_in_use", lambda _: "locked" in facts)
    monkeypatch.setattr(last_copy, "accepts_connections", lambda _: "listens" in facts)
    state.durability = "memory" if "memory" in facts else "fsync"
    if "no log" in facts:
        (paths.data("n1") / "wal-00000001.seg").unlink()
    reported = None if status is None else Status.of({"cluster_id": state.cluster_id} | status)

    loss = LastCopies(paths, state, ["n1"])._loss_of("n1", reported)

    assert (loss and ("silent" if loss.is_silent else "answers")) == expected


@pytest.mark.parametrize("is_stored", [True, False])
def test_a_node_is_asked_to_save_until_it_succeeds_or_fails(paths, state, monkeypatch, is_stored):
    prober = Replies(None, {"error": "timeout"}, {"error": None if is_stored else "no_space"})
    losses = [{"n1": SAVING}] * 3 + [{} if is_stored else {"n1": FAILING}]
    monkeypatch.setattr(last_copy, "Prober", lambda _: prober)

    def find_losses(_, seconds):
        assert seconds > 0, "no node could answer"
        return losses.pop(0) | {"n2": FAILING}

    monkeypatch.setattr(LastCopies, "_find_losses", find_losses)

    with nullcontext() if is_stored else pytest.raises(OnlyCopy, match="nothing was stopped"):
        LastCopies(paths, state, ["n1"]).save()

    assert [request["op"] for request in prober.requests] == ["snapshot"] * 3
    assert prober.requests[0]["timeout_ms"] < 1_000 * last_copy.ASK_SECONDS


def test_only_a_change_extends_the_wait(is_killed, monkeypatch):
    deadline = Mock(has_passed=False)
    monkeypatch.setattr(last_copy, "Deadline", lambda *_: deadline)

    is_killed(*[{"n1": SAVING}] * 10, {"n1": SAVING._replace(snapshot_progress=Mock())})

    assert deadline.on_progress.call_count == 3  # The first report, the signal, and the change.
