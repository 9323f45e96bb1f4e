"""While the recording is paused, a load continues on other keys."""

from contextlib import ExitStack

import pytest

from orchestrator.verification.chaos.load.near_load import NearLoad
from orchestrator.verification.chaos.load.recording import DiscardingRecorder, HistoryRecorder
from orchestrator.verification.chaos.load.workload import Workload
from orchestrator.verification.chaos.scenario import Load
from raftcache import Client
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.slow


def test_the_load_keeps_its_mix_and_its_near_caches(monkeypatch):
    load = Load(clients=1, keys=1, near_cache_ms=60_000, prefix="play/")
    recorder = HistoryRecorder()
    recorder.pause()
    kinds = set()
    add = DiscardingRecorder._add

    def note_kind(self, number, operation):
        kinds.add(operation.op)
        add(self, number, operation)

    monkeypatch.setattr(DiscardingRecorder, "_add", note_kind)
    with serving(MemoryStore()) as nodes, ExitStack() as stack:
        endpoints = [nodes[0].endpoint]
        client = stack.enter_context(Client(endpoints, timeout=BOUND_S))
        near = NearLoad(load, endpoints, seed=1, began_s=0, is_paused=lambda: True)
        for part in (Workload(load, endpoints, recorder, seed=1), near):
            stack.callback(part.stop)
            part.start()

        wait_until(lambda: kinds == {"get", "set", "incr"} and recorder.unrecorded_ms)
        wait_until(lambda: client.count("play/unrecorded/near/"))

        assert all(key.startswith(b"play/unrecorded/") for key in client.keys("play/"))
    assert (recorder.operations, near.verdict().reads) == ([], 0)
