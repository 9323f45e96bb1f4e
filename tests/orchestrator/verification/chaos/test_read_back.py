"""The final reads of a run are concurrent, and report their progress."""

import threading
from contextlib import nullcontext
from itertools import pairwise
from types import SimpleNamespace

import pytest

from orchestrator.verification.chaos.load import workload
from orchestrator.verification.chaos.load.recording import HistoryRecorder, RecordingClient
from orchestrator.verification.chaos.load.workload import READERS, Workload, read_back
from orchestrator.verification.chaos.scenario import Load
from raftcache.errors import Unreachable

KEYS = [f"key{number}" for number in range(3 * READERS)]
BOUND_S = 30


@pytest.fixture
def read_with(monkeypatch):
    """Return a function that reads ``KEYS`` back with a given read, and returns the operations."""
    monkeypatch.setattr(workload, "NOTIFY_SECONDS", 0.01)

    def run(get_record, say=lambda _: None):
        recorder = HistoryRecorder()
        for key in KEYS:
            RecordingClient("c1", SimpleNamespace(get_record=lambda _: None), recorder).get(key)
        client = nullcontext(SimpleNamespace(get_record=get_record))
        monkeypatch.setattr(workload, "Client", lambda *_, **__: client)
        read_back([], recorder, 1, say=say)
        return recorder.operations[len(KEYS) :]

    return run


def test_each_key_is_read_once_by_clients_that_do_one_read_at_a_time(read_with):
    together = threading.Barrier(READERS, timeout=BOUND_S)

    def get_record(key):
        together.wait()
        if key == KEYS[0]:
            raise Unreachable("a failed read ends no reader")

    reads = read_with(get_record)

    assert sorted(read.key for read in reads) == sorted(KEYS)
    for earlier, later in pairwise(sorted(reads, key=lambda read: (read.client, read.call_ns))):
        assert earlier.client != later.client or earlier.return_ns <= later.call_ns


def test_slow_reads_show_their_progress(read_with):
    shown = threading.Event()

    def get_record(key):
        assert key != KEYS[5] or shown.wait(BOUND_S)

    read_with(get_record, lambda text: text == "95 of 96 keys are read" and shown.set())


def test_an_interruption_waits_for_no_read_and_begins_no_other(read_with):
    interrupted, threads = threading.Event(), []

    def get_record(_key):
        threads.append(threading.current_thread())
        interrupted.wait(BOUND_S)

    def interrupt(_text):
        if len(threads) == READERS:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        read_with(get_record, interrupt)
    assert all(thread.is_alive() for thread in threads)
    interrupted.set()
    for thread in threads:
        thread.join()

    assert len(threads) == READERS


def test_a_read_that_cannot_be_recorded_ends_the_run(read_with):
    with pytest.raises(ZeroDivisionError):
        read_with(lambda _: 1 / 0)


def test_collections_are_read_concurrently_too(monkeypatch):
    together = threading.Barrier(READERS, timeout=BOUND_S)

    def send(_command):
        together.wait()
        return []

    connection = SimpleNamespace(send=send, close=lambda: None)
    monkeypatch.setattr(workload, "RedisConnection", lambda *_, **__: connection)
    recorder = HistoryRecorder()
    load = Load(protocol="redis", keys=READERS, mix={"hash": 1, "list": 1})

    Workload(load, ["gateway"], recorder, seed=1).read_collections(1, lambda _: None)

    assert len({read.key for read in recorder.operations}) == 2 * READERS
