"""A start reports its progress, and fails only if no node makes any."""

import itertools
import os
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from orchestrator import progress
from orchestrator.admin import access
from orchestrator.admin.faults import FaultList
from orchestrator.admin.observe import start_progress
from orchestrator.admin.observe.probe import Prober
from orchestrator.admin.observe.start_progress import StartProgress
from orchestrator.admin.observe.view import ClusterView
from orchestrator.errors import TryAgain, Unfinished
from orchestrator.hosting import readiness
from orchestrator.hosting.access import LocalAccess
from orchestrator.hosting.folder.paths import Paths
from raftcache.alarms import log_deleted
from raftcache.node import main
from tests.support.views import node, view_of

SECONDS = 60.0


class Start:
    """A node that starts, with the messages about its progress."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.clock = SimpleNamespace(now=0.0, monotonic=lambda: self.clock.now)
        monkeypatch.setattr(start_progress, "time", self.clock)
        monkeypatch.setattr(progress, "time", self.clock)
        monkeypatch.setattr(start_progress, "age_seconds", lambda _: None)
        paths = Paths(folder / "cluster.yaml", folder)
        self._log = paths.log("n1")
        self._log.parent.mkdir(parents=True)
        self.lines: list[str] = []
        self.deadline = progress.Deadline(None, SECONDS)
        self.progress = StartProgress(
            self.deadline, self.lines.append, LocalAccess(paths).last_log_lines
        )

    def pass_time(self, seconds: float, *, log: str = "", applied: int | None = None) -> bool:
        """Update the progress after some time; return whether the command still waits."""
        if log:
            self._log.write_text(f"2026-11-24 12:00:00,000 INFO {log}\n")
        return self.see(seconds, applying(applied))

    def see(self, seconds: float, view: ClusterView) -> bool:
        """Like `pass_time`, with this view."""
        self.clock.now += seconds
        self.progress.update(view, ["n1"])
        return not self.deadline.has_passed


@pytest.fixture
def start(tmp_path, monkeypatch):
    return Start(tmp_path, monkeypatch)


def applying(applied):
    fields = {"state": "behind", "commit": None if applied is None else 3_000, "applied": applied}
    return view_of(node("n1", **fields), node("n2", **fields), leader=None, term=None, quorum=1)


def test_a_node_may_take_as_long_as_it_makes_progress(start):
    assert all(start.pass_time(50, log=main.RESTORED % per_cent) for per_cent in (10, 20, 90))
    assert all(start.pass_time(50, applied=applied) for applied in (0, 1_000, 2_000))
    assert start.pass_time(50, applied=2_000)
    assert not start.pass_time(50, applied=2_000)
    assert start.lines[0] == "waiting: n1 has restored 10 % of its snapshot"
    assert start.lines[-1] == "waiting: n1 has applied 2,000 of 3,000 log entries"


def test_a_node_that_crashes_again_and_again_makes_no_progress(start):
    attempts = [start.pass_time(25, log=main.RESTORED % per_cent) for per_cent in (10, 40, 10, 40)]

    assert attempts == [True, True, True, True]
    assert not start.pass_time(25, log=main.RESTORED % 10)


def with_snapshot(step, done, *, applied=0):
    """Return a view in which n1 gets a snapshot of 100 MiB from n2."""
    view = applying(applied)
    work = {"step": step, "bytes": done * 2**20, "size_bytes": 100 * 2**20}
    own, leader = ({}, work) if step == "writing" else (work, {})
    peers = [{"id": "n1", "state": "snapshot"}]
    nodes = [
        msgspec.structs.replace(
            view.nodes[0], status={"snapshot_progress": own, "leader": {"id": "n2"}}
        ),
        msgspec.structs.replace(
            view.nodes[1], state="ready", status={"snapshot_progress": leader, "peers": peers}
        ),
    ]
    return msgspec.structs.replace(view, nodes=nodes, leader="n2")


TRANSFER = [
    with_snapshot(step, done) for step in ("writing", "receiving", "loading") for done in (10, 90)
]


def test_each_step_of_a_snapshot_transfer_is_progress(start):
    assert all(start.see(50, view) for view in TRANSFER)
    assert start.lines[::2] == [
        "waiting: n1 waits for a snapshot, of which n2 has written 10MiB",
        "waiting: n1 has received 10 % of a snapshot",
        "waiting: n1 has loaded 10 % of a snapshot",
    ]


def test_a_second_transfer_is_progress_only_if_the_first_was_installed(start):
    assert all(start.see(50, view) for view in [*TRANSFER, applying(1_000), *TRANSFER])

    assert [start.see(50, view) for view in TRANSFER[:2]] == [True, False]


def wait_for_ready(start, views, seconds):
    """Run `wait` on a remote cluster that shows the next view every 20 s; return its messages."""
    views = iter(views)

    def observe(*_):
        start.clock.now += 20
        return next(views)

    prober = SimpleNamespace(close=lambda: None)
    cluster = SimpleNamespace(
        is_remote=True,
        load=dict,
        prober=lambda _: prober,
        observe=observe,
        last_log_lines=lambda _: [],
    )
    access.await_condition(cluster, "ready", seconds, start.lines.append)
    return start.lines


def with_states(view, *states, **fields):
    first = msgspec.structs.replace(view.nodes[0], state=states[0])
    second = msgspec.structs.replace(view.nodes[1], state=states[1], **fields)
    return msgspec.structs.replace(view, nodes=[first, second])


def test_wait_lasts_for_as_long_as_a_node_makes_progress(start):
    views = [*TRANSFER, with_states(TRANSFER[0], "ready", "ready")]

    assert len(wait_for_ready(start, views, None)) == len(TRANSFER)


def test_wait_with_a_timeout_ends_in_spite_of_progress(start):
    with pytest.raises(TryAgain, match="not ready after 70 s: n2 leads"):
        wait_for_ready(start, TRANSFER, 70)


def test_wait_ignores_progress_while_a_node_that_it_needs_is_down(start):
    views = [with_states(view, "behind", "killed", pid=None) for view in TRANSFER]

    with pytest.raises(TryAgain, match="not ready after 30 s without progress"):
        wait_for_ready(start, views, None)


def test_a_short_start_says_nothing(start):
    start.pass_time(1.5, log="n1 listens at tcp://127.0.0.1:7401")

    assert start.lines == []
    start.pass_time(1.5)
    assert start.lines == ["waiting: n1 does not answer"]


@pytest.mark.parametrize(
    ("state", "words"),
    [("starting", "is starting"), ("silent", "does not answer"), ("paused", "is paused")],
)
def test_a_node_without_an_answer_is_only_called_starting_if_it_is(start, state, words):
    start.see(3, with_states(applying(None), state, state))

    assert start.lines == [f"waiting: n1 {words}"]


def test_a_silent_node_is_starting_only_while_its_process_is_new(start, monkeypatch):
    monkeypatch.setattr(start_progress, "age_seconds", lambda _: start.clock.now)

    waits = [start.see(25, view_of(node("n1", state="silent"))) for _ in range(3)]

    assert start.lines[:2] == ["waiting: n1 is starting", "waiting: n1 does not answer"]
    assert waits == [True, True, False]


def test_a_node_that_has_answered_is_no_longer_starting(start, monkeypatch):
    monkeypatch.setattr(start_progress, "age_seconds", lambda _: 5)

    start.pass_time(3, applied=0)
    start.see(3, view_of(node("n1", state="silent")))

    assert start.lines[-1] == "waiting: n1 does not answer"


def test_a_process_is_not_older_than_its_parent():
    assert 0 < start_progress.age_seconds(os.getpid()) <= start_progress.age_seconds(os.getppid())
    assert start_progress.age_seconds(0) is None


def test_a_start_that_a_full_disk_prevents_names_the_disk(tmp_path: Path) -> None:
    view = applying(2_000)
    full = {"alarms": ["no_space: the disk is full"]}
    view.nodes[0] = msgspec.structs.replace(view.nodes[0], status=full)
    paths = Paths(tmp_path / "cluster.yaml", tmp_path)

    error = readiness._explain(paths, view, ["n1"], {}, 60.0)

    assert "n1 is not ready: no leader after 60 s; no_space: the disk is full" in error.message


@pytest.mark.parametrize(("wait_s", "stays_behind"), [(60.0, False), (0.1, True)])
def test_other_nodes_may_hear_of_the_leader_a_little_later(
    tmp_path, monkeypatch, wait_s, stays_behind
):
    view = applying(3_000)
    ready = [msgspec.structs.replace(one, state="ready") for one in view.nodes]
    early = msgspec.structs.replace(view, leader="n1", nodes=[ready[0], view.nodes[1]])
    late = msgspec.structs.replace(early, nodes=ready)
    views = itertools.chain([early, early], itertools.repeat(early if stays_behind else late))
    monkeypatch.setattr(readiness, "observe", lambda *_: next(views))
    monkeypatch.setattr(readiness, "OTHERS_SECONDS", wait_s)
    monkeypatch.setattr(readiness, "prober_of", lambda *_: Prober({}))
    paths = Paths(tmp_path / "cluster.yaml", tmp_path)

    found = readiness.await_ready(paths, None, seconds=SECONDS, names=["n1"])

    assert found is (early if stays_behind else late)


def test_a_node_that_answers_slowly_counts_as_ready(tmp_path, monkeypatch):
    ready = view_of(node("n1", role="leader"))
    silent = view_of(node("n1", state="silent", status=None))
    waits = []

    def observe(paths, state, prober, seconds):
        waits.append(seconds)
        assert sum(waits) < 60
        return ready if seconds >= 0.5 else silent

    clock = SimpleNamespace(monotonic=lambda: sum(waits), sleep=waits.append)
    monkeypatch.setattr(readiness, "time", clock)
    monkeypatch.setattr(readiness, "observe", observe)
    monkeypatch.setattr(readiness, "prober_of", lambda *_: Prober({}))
    paths = Paths(tmp_path / "cluster.yaml", tmp_path)

    assert readiness.await_ready(paths, None, seconds=3600, names=["n1"]) is ready


def await_with_lost_files(folder, monkeypatch, lost, names, behind=()):
    alarms = dict.fromkeys(lost, (log_deleted(["identity"], ""),))
    nodes = [
        node(
            name,
            role=role,
            term=4,
            state="behind" if name in behind else "ready",
            status={"alarms": list(alarms.get(name, ()))},
        )
        for name, role in [("n1", "leader"), ("n2", "follower"), ("n3", "follower")]
    ]
    monkeypatch.setattr(readiness, "observe", lambda *_: view_of(*nodes))
    monkeypatch.setattr(readiness, "LATE_SECONDS", 0)
    monkeypatch.setattr(readiness, "prober_of", lambda *_: Prober({}))
    paths = Paths(folder / "cluster.yaml", folder)
    return readiness.await_ready(paths, None, seconds=3600, names=names)


@pytest.mark.parametrize("lost", [["n1"], ["n1", "n3"], ["n2", "n3"]])
def test_a_leader_is_not_enough_while_writes_wait_for_lost_files(tmp_path, monkeypatch, lost):
    with pytest.raises(Unfinished, match="writes are refused") as refusal:
        await_with_lost_files(tmp_path, monkeypatch, lost, ["n1", "n2", "n3"])

    assert f"restart {','.join(lost)}" in refusal.value.hint


def test_a_follower_that_cannot_catch_up_does_not_hide_lost_files(tmp_path, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: pytest.fail("it keeps waiting"))
    monkeypatch.setattr(readiness, "time", clock)

    with pytest.raises(Unfinished, match="writes are refused") as refusal:
        await_with_lost_files(tmp_path, monkeypatch, ["n1", "n3"], ["n1", "n2", "n3"], ["n2"])

    assert "restart n1,n3" in refusal.value.hint


@pytest.mark.parametrize(("lost", "names"), [(["n3"], ["n1", "n2", "n3"]), (["n1", "n3"], ["n2"])])
def test_lost_files_of_a_minority_or_of_other_nodes_delay_no_start(
    tmp_path, monkeypatch, lost, names
):
    assert await_with_lost_files(tmp_path, monkeypatch, lost, names).leader == "n1"


@pytest.mark.parametrize(
    ("other", "holding"),
    [
        (node("n2"), ["leader", "caught-up", "ready"]),
        (node("n2", state="behind"), ["leader"]),
        (node("n2", state="paused"), ["leader", "caught-up"]),
        (node("n2", state="killed", pid=None), ["leader", "caught-up"]),
    ],
)
def test_the_conditions_of_wait(other, holding):
    conditions, nodes = ["leader", "caught-up", "ready"], [node("n1"), other]
    assert [one for one in conditions if access._holds(one, view_of(*nodes))] == holding
    assert not any(access._holds(one, view_of(*nodes, leader=None)) for one in conditions)


def expiring(applied):
    status = {"requests_wait_for": "expiry", "sizes": {"keys": 9_000 - 1_000 * applied}}
    return view_of(node("n1", state="behind", applied=applied, status=status), node("n2"))


def test_the_removal_of_expired_keys_is_progress_while_it_advances(start):
    waits = [start.see(50, expiring(applied)) for applied in (1, 2, 3, 3, 3)]

    assert waits == [True, True, True, True, False]
    assert start.lines[0] == "waiting: n1 removes expired keys (8,000 still stored)"


def test_a_leader_without_keys_is_not_said_to_remove_any(start):
    start.see(3, expiring(9))

    assert start.lines == ["waiting: n1 takes over as the leader"]


def test_the_start_of_a_follower_waits_for_the_removal_of_expired_keys(tmp_path, monkeypatch):
    done = view_of(node("n1"), node("n2"))
    views = iter([expiring(1), expiring(2), done])
    monkeypatch.setattr(readiness, "observe", lambda *_: next(views))
    monkeypatch.setattr(readiness, "OTHERS_SECONDS", -1)
    monkeypatch.setattr(readiness, "prober_of", lambda *_: Prober({}))
    monkeypatch.setattr(readiness, "find_unrecoverable", lambda *_: None)
    paths = Paths(tmp_path / "cluster.yaml", tmp_path)

    assert readiness.await_ready(paths, None, seconds=SECONDS, names=["n2"]) is done


def test_a_node_that_is_cut_off_gets_the_usual_time_for_its_start(tmp_path, monkeypatch):
    cut = {"faults": [{"peer": "n3", "direction": "out", "drop": 1.0}]}
    others = [node("n1", role="leader", term=4, status=cut), node("n2", status=cut)]
    starting = view_of(*others, node("n3", state="silent"))
    done = view_of(*others, node("n3"))
    views = iter([starting, starting, done])
    monkeypatch.setattr(start_progress, "STALLED_SECONDS", 0)
    monkeypatch.setattr(start_progress, "UPDATE_SECONDS", 0)
    monkeypatch.setattr(readiness, "FaultFile", lambda _: SimpleNamespace(faults=FaultList()))
    monkeypatch.setattr(readiness, "observe", lambda *_: next(views))
    monkeypatch.setattr(readiness, "prober_of", lambda *_: Prober({}))
    monkeypatch.setattr(readiness, "find_unrecoverable", lambda *_: None)
    paths = Paths(tmp_path / "cluster.yaml", tmp_path)

    assert readiness.await_ready(paths, None, seconds=SECONDS, names=["n3"]) is done
