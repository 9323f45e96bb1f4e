"""A planned stop waits for worthwhile snapshots, but none of them can prevent it."""

import itertools
from types import SimpleNamespace

import pytest

from orchestrator import progress
from orchestrator.admin.cluster import PAUSED
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle import final_snapshots, process_control, stop
from raftcache.common.system.unix_sockets import accepts_connections
from tests.support.shell import cluster_in

SKIPPED = {"ok": True, "skipped": True}
TAKEN = {"ok": True}
UNFINISHED = {"ok": False, "error": "timeout"}
WARNING = "warning: the next start of n1 may be slow: "


class ScriptedProber:
    """Each request for a snapshot takes a second, and gets the next reply."""

    def __init__(self, replies, step_bytes):
        self._replies = iter(replies)
        self._step_bytes = step_bytes
        self.requests = self.taken = 0

    def ask(self, names, _request, _seconds):
        reply = next(self._replies)
        self.requests += 1
        self.taken += reply == TAKEN
        return dict.fromkeys(names, reply)

    def statuses(self, names, _seconds):
        written = {"step": "writing", "bytes": self.requests * self._step_bytes}
        return {
            name: {"snapshot_index": self.taken, "snapshot_progress": written} for name in names
        }

    def close(self):
        pass


@pytest.fixture
def take(paths, monkeypatch):
    def run(replies, *, step_bytes=1, ends_after=1_000, is_paused=False):
        prober, notes = ScriptedProber(replies, step_bytes), []
        state = new_state(Spec(), 3, 7400)
        if is_paused:
            state.node("n1").wanted = PAUSED
        monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: prober.requests))
        monkeypatch.setattr(final_snapshots, "Prober", lambda _: prober)
        monkeypatch.setattr(
            final_snapshots, "accepts_connections", lambda _: prober.requests < ends_after
        )
        final_snapshots.take_final_snapshots(paths, state, ["n1", "gateway"], notes.append)
        return prober.requests, notes

    return run


@pytest.mark.parametrize("reply", [SKIPPED, None])
def test_a_small_or_silent_node_is_asked_once(take, reply):
    assert take([reply]) == (1, [])


def test_a_paused_node_is_not_asked(take):
    assert take([], is_paused=True) == (0, [])


def test_the_wait_ends_with_the_node(take):
    assert take([UNFINISHED], ends_after=1) == (1, [])


def test_a_slow_snapshot_is_awaited_with_progress(take):
    requests, notes = take([UNFINISHED] * 60 + [None, TAKEN, SKIPPED])

    assert requests == 63
    assert len(notes) == 31
    assert all(note.startswith("n1 writes a snapshot") for note in notes)


def test_a_failed_snapshot_is_a_warning(take):
    full = {"ok": False, "error": "conflict", "message": "the disk is full"}

    assert take([UNFINISHED, full]) == (2, [WARNING + "the disk is full"])


def test_a_stalled_snapshot_is_given_up(take):
    requests, notes = take(itertools.repeat(UNFINISHED), step_bytes=0)

    assert requests == 21
    assert notes[-1] == WARNING + "its snapshot is not ready after 20 s without progress"


def test_endless_writes_cause_two_snapshots(take):
    requests, _ = take(itertools.cycle([UNFINISHED, TAKEN]))

    assert requests == 4


@pytest.mark.processes
def test_only_planned_stops_that_keep_the_data_wait_for_snapshots(tmp_path, monkeypatch):
    asked = []

    def ask(paths, state, names, notify):
        asked.extend(name for name in names if accepts_connections(paths.admin_socket(name)))
        assert not final_snapshots.take_final_snapshots(paths, state, names, notify)
        return True

    def asked_by(action, *arguments, **options):
        cluster.up()
        asked.clear()
        action(*arguments, **options)
        return asked

    for module in (stop, process_control):
        monkeypatch.setattr(module, "take_final_snapshots", ask)
    with cluster_in(tmp_path, "nodes: 1\nbase_port: auto\n"):
        cluster = Cluster.at(tmp_path / "cluster.yaml")

        assert asked_by(cluster.restart, "n1") == ["n1"]
        assert asked_by(cluster.restart, "n1", rolling=True) == ["n1"]
        assert asked_by(cluster.stop, "n1") == ["n1"]
        assert asked_by(cluster.kill, "n1") == []
        assert asked_by(cluster.down) == ["n1"]
        assert asked_by(stop.stop_cluster, cluster.paths, at_once=True) == []
        assert asked_by(cluster.down, wipe=True) == []
