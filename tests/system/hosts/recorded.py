"""Clients that work while hosts fail or change; the history must be linearizable."""

from contextlib import contextmanager

from orchestrator.testing.recording import assert_linearizable
from orchestrator.verification.chaos.load.recording import HistoryRecorder
from orchestrator.verification.chaos.load.workload import Workload, read_back
from orchestrator.verification.chaos.scenario import Load
from orchestrator.verification.checker.history import History
from tests.support.waiting import wait_until


@contextmanager
def recorded(cluster, folder):
    """Run clients during the block, and check their history afterwards."""
    endpoints = [host.endpoint for host in cluster.hosts[:3]]
    recorder = HistoryRecorder()
    with working(recorder, endpoints, str(cluster.client_key)):
        yield recorder
    check(recorder, endpoints, str(cluster.client_key), folder)


@contextmanager
def working(recorder, endpoints, key="", value_bytes=12):
    """Run clients during the block. Clients with another ``value_bytes`` write other values."""
    load = Load(clients=4, value_bytes_min=value_bytes, value_bytes_max=value_bytes)
    workload = Workload(load, endpoints, recorder, seed=1, key_file=key)
    workload.start()
    try:
        yield
    finally:
        workload.stop()
    workload.check()


def check(recorder, endpoints, key, folder):
    """Read all keys once more, and check that the history is linearizable."""
    read_back(endpoints, recorder, 60, key)
    assert_linearizable(History(recorder.header, tuple(recorder.operations)), folder / "history")


def wait_for_more(recorder, count=50):
    """Wait for ``count`` more successful operations."""

    def acknowledged():
        return sum(operation.outcome == "ok" for operation in recorder.operations)

    before = acknowledged()
    wait_until(lambda: acknowledged() >= before + count, "the clients go on", pause_s=0.05)
