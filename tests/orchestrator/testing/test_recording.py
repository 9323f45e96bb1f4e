"""Recording clients, around a client that may lose writes."""

from pathlib import Path

import pytest

from orchestrator.testing.recording import Recording, RecordingClient, Text, assert_linearizable
from orchestrator.verification.checker.history import Arguments, Result, read_history
from raftcache.client import Conflict, OutcomeUnknown, Record, Written


class Dictionary:
    """A cache of one process; ``forgets`` makes it lose what it has acknowledged."""

    def __init__(self, *, forgets: bool = False) -> None:
        self.forgets = forgets
        self.store: dict[Text, Record] = {}
        self.revision = 0

    def get_record(self, key: Text) -> Record | None:
        return self.store.get(key)

    def write(self, key, value, *, if_mod_rev=None, **_):
        before = self.store.get(key)
        if before and if_mod_rev not in {None, before.mod_rev}:
            raise Conflict("not so", mod_rev=before.mod_rev, value=before.value)
        self.revision += 1
        data = value.encode() if isinstance(value, str) else value
        if not self.forgets:
            self.store[key] = Record(data, self.revision, self.revision, 1)
        return Written(self.revision, created=before is None)

    def delete(self, key, **_):
        return self.store.pop(key, None) is not None

    def incr(self, key: Text, by: int = 1) -> int:
        raise OutcomeUnknown(f"no answer came to {by} more for {key!r}")


@pytest.fixture
def recording() -> Recording:
    return Recording()


def test_correct_history_is_recorded_and_linearizable(recording: Recording, tmp_path: Path) -> None:
    client = RecordingClient("c1", Dictionary(), recording)
    assert client.get("a") is None
    assert client.set("a", "1") == 1
    assert client.get("a") == b"1"
    with pytest.raises(Conflict):
        client.set("a", "2", if_mod_rev=0)
    assert client.delete("a")
    with pytest.raises(OutcomeUnknown):
        client.incr(b"\xff")

    history = recording.history()

    assert_linearizable(history, tmp_path / "history")
    assert [o.outcome for o in history.operations] == ["ok"] * 3 + ["failed", "ok", "unknown"]
    assert recording.keys == ["a", b"\xff"]
    assert not (tmp_path / "history").exists()


def test_a_lost_write_fails_the_test_and_leaves_the_history(
    recording: Recording, tmp_path: Path
) -> None:
    client = RecordingClient("c1", Dictionary(forgets=True), recording)
    client.set("a", "1")
    client.get("a")

    with pytest.raises(AssertionError, match="not linearizable") as caught:
        assert_linearizable(recording.history(), tmp_path / "history")

    assert str(tmp_path / "history") in str(caught.value)
    assert read_history(tmp_path / "history") == recording.history()


def test_history_is_refused_while_an_operation_is_in_flight(recording: Recording) -> None:
    """The missing operation could be the write that explains a read."""
    with pytest.raises(AssertionError, match=r"a call in progress .c1: set 'a'.: join the threads"):
        recording.record("c1", "set", "a", Arguments(), recording.history, lambda _: Result())


def test_empty_history_is_refused(recording: Recording) -> None:
    with pytest.raises(AssertionError, match=r"nothing was recorded.*recording_client"):
        recording.history()


def test_unrecordable_method_raises_attribute_error(recording: Recording) -> None:
    client = RecordingClient("c1", Dictionary(), recording)

    with pytest.raises(AttributeError, match=r"no `expire`: .* raft_cluster.client"):
        client.expire("a", 1.0)
