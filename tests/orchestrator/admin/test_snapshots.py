"""Asking a node for a snapshot, and copying it."""

from contextlib import nullcontext
from operator import itemgetter
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import Mock

import pytest

from orchestrator import progress
from orchestrator.admin import snapshots
from orchestrator.admin.snapshots import _check_uncertain
from orchestrator.errors import CheckFailed, NoQuorum, TryAgain, UsageError
from orchestrator.progress import ProgressNotes
from raftcache.storage.snapshot_file import SnapshotFailed
from tests.support import views
from tests.support.fake_node import refusal
from tests.support.views import Replies


class Writing(NamedTuple):
    """The snapshot is not ready yet. None: the node reports no progress."""

    written_bytes: int | None


class TakesSnapshots:
    """In place of a prober: a node that answers with one snapshot after the other."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        self.answers = []
        """For each request the revision of a snapshot, or how far it is."""
        self.messages = []
        monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: self.now))

    def take(self, *answers, seconds=None):
        """Return the revision of the snapshot that is accepted, if at least 7 is wanted."""
        self.answers = list(answers)
        admin = SimpleNamespace(
            prober=lambda _: Replies({"store_rev": 7}), admin_prober=lambda _: self
        )
        notes = ProgressNotes(self.messages.append)
        options = {"linearizable": True, "seconds": seconds, "notes": notes}
        return snapshots.snapshot_of(admin, None, "n1", itemgetter("snapshot_rev"), **options)

    def ask(self, names, fields, _seconds):
        self.last = self.answers.pop(0)
        reply = {"ok": True, "snapshot_rev": self.last}
        if isinstance(self.last, Writing):
            self.now += fields["timeout_ms"] / 1_000
            reply = {"ok": False, "error": "timeout", "message": "too slow"}
        return dict.fromkeys(names, reply)

    def statuses(self, _names, _seconds):
        written = self.last.written_bytes
        return {"n1": {} if written is None else {"snapshot_progress": {"bytes": written}}}

    def close(self):
        """Nothing is open."""


@pytest.fixture
def node(monkeypatch):
    return TakesSnapshots(monkeypatch)


ADVANCING = [Writing(mebibytes * 2**20) for mebibytes in range(1, 1_000)]


def test_save_ignores_a_snapshot_begun_before_the_request(node):
    """It may lack acknowledged writes."""
    assert node.take(6, 7, 8) == 7
    with pytest.raises(TryAgain, match="n1 took 3 snapshots, and none could be copied"):
        node.take(0, 5, 6, 7)


def test_a_save_waits_for_as_long_as_the_snapshot_grows(node):
    assert node.take(*ADVANCING, 7) == 7

    assert node.now > 10 * snapshots.SAVE_SECONDS
    assert node.messages[0] == "n1 writes a snapshot: 1MiB so far"


def test_the_progress_says_when_it_starts_over_with_a_newer_snapshot(node):
    node.take(*ADVANCING[:3], 6, *ADVANCING[:2], 7)

    assert node.messages[0].startswith("n1 writes a snapshot: ")
    assert node.messages[-1].startswith("n1 writes a newer snapshot: ")


@pytest.mark.parametrize("stuck", [ADVANCING[9], Writing(None)])
def test_a_save_ends_after_a_minute_without_progress(node, stuck):
    with pytest.raises(TryAgain, match="not ready after 60 s without progress; nothing was saved"):
        node.take(*ADVANCING[:10], *[stuck] * 100)

    assert node.now == 10 * snapshots.POLL_SECONDS + 60


def test_a_timeout_limits_all_tries_together_in_spite_of_progress(node):
    with pytest.raises(TryAgain, match="not ready after 25 s; nothing was saved"):
        node.take(*ADVANCING[:10], 0, *ADVANCING, seconds=25)

    assert node.now == 25


def snapshot_from(*replies, linearizable=True, open_taken=itemgetter("snapshot_rev"), applied=0):
    prober = Replies(*replies)
    cluster = SimpleNamespace(prober=lambda _: prober, admin_prober=lambda _: prober)
    options = {"linearizable": linearizable, "seconds": None, "notes": ProgressNotes()}
    return snapshots.snapshot_of(cluster, None, "n1", open_taken, applied=applied, **options)


def test_a_snapshot_includes_the_revision_of_a_read_unless_a_node_was_named():
    assert snapshot_from({"store_rev": 7}, {"snapshot_rev": 6}, {"snapshot_rev": 7}) == 7
    assert snapshot_from({"snapshot_rev": 0}, linearizable=False) == 0


def test_a_snapshot_includes_applied_entries_that_took_no_revision():
    """For example `PERSIST`, while an earlier snapshot is being written."""
    taken = [{"snapshot_rev": 7, "index": index} for index in (19, 20)]
    options = {"open_taken": itemgetter("index"), "applied": 20}
    assert snapshot_from({"store_rev": 7}, *taken, **options) == 20


def test_another_snapshot_is_taken_if_the_first_is_deleted_before_it_is_opened():
    open_taken = Mock(side_effect=[SnapshotFailed("deleted"), "opened"])
    taken = [{"snapshot_rev": 1}] * 2
    assert snapshot_from(*taken, linearizable=False, open_taken=open_taken) == "opened"


@pytest.mark.parametrize("linearizable", [False, True])
@pytest.mark.parametrize(
    ("reply", "error"),
    [(None, TryAgain), (refusal("no_leader"), TryAgain), (refusal("forbidden"), UsageError)],
)
def test_nothing_is_saved_if_the_node_refuses_or_is_silent(reply, error, linearizable):
    with pytest.raises(error):
        snapshot_from(reply, linearizable=linearizable)


def download(*replies):
    prober = Replies({"data": b"abc"}, *replies)
    return snapshots.SnapshotDownload(
        "n1", prober, {"path": "file", "bytes": 5, "index": 9}
    ), prober


def test_a_download_repeats_lost_parts_and_joins_them():
    file, prober = download(
        None, refusal("timeout"), refusal("overloaded"), {"data": b"de"}, {"data": b"cd"}
    )

    reads = [file.raw_read(*where) for where in [(0, 1), (1, 3), (4, 9), (5, 1), (2, 1)]]

    assert reads == [b"a", b"bcd", b"e", b"", b"c"]
    assert [request["offset"] for request in prober.requests] == [0, 3, 3, 3, 3, 2]


@pytest.mark.parametrize(
    ("replies", "error"),
    [
        ([None] * snapshots.PART_TRIES_MAX, TryAgain),
        ([{"data": b""}], SnapshotFailed),
        ([refusal("compacted")], SnapshotFailed),
    ],
)
def test_a_download_fails_rather_than_returning_a_part_of_the_file(replies, error):
    with pytest.raises(error):
        download(*replies)[0].raw_read(0, 5)


@pytest.mark.parametrize(("leader", "chosen"), [("n3", "n3"), ("n1", "n3"), (None, None)])
def test_the_snapshot_is_that_of_the_leader_or_else_of_a_node_that_is_ready(leader, chosen):
    gone, behind = views.node("n1", state="unreachable", pid=None), views.node("n2", state="behind")
    view = views.view_of(gone, behind, views.node("n3"), leader=leader)

    with nullcontext() if chosen else pytest.raises(NoQuorum):
        assert snapshots.choose_node(view, None) == chosen
    assert snapshots.choose_node(view, "n2") == "n2"
    with pytest.raises(UsageError):
        snapshots.choose_node(view, "n1")


def test_a_node_without_a_leader_reports_the_entries_that_it_does_not_save():
    messages = []
    _check_uncertain("n1", 1, 1, pytest.fail)
    _check_uncertain("n1", 1, 2, messages.append)
    assert messages[0].startswith("1 log entries of n1 are not saved")
    with pytest.raises(CheckFailed, match="nothing was saved"):
        _check_uncertain("n1", 0, 2, pytest.fail)
