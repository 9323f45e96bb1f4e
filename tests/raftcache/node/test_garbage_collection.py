"""Pauses of the process, and scheduling of garbage collection."""

import gc
import subprocess
import sys
from unittest.mock import patch

import pytest

from raftcache.node.garbage_collection import (
    NEW_KEYS_MAX,
    OLD_MS,
    OLD_MS_MAX,
    YOUNG_MS_MAX,
    YOUNG_OBJECTS,
    YOUNG_OBJECTS_MAX,
    GcScheduler,
)
from tests.support.simulated_nodes import elected, elections


@pytest.mark.slow
def test_resumed_follower_reads_heartbeats_before_it_ticks() -> None:
    for pause_ms in (200, 1_000, 10_000):
        cluster, leader, (follower, _) = elected()
        before = elections(cluster)
        cluster.pause(follower)
        cluster.run_ms(pause_ms)

        cluster.resume(follower)
        cluster.run_ms(1_000)

        assert elections(cluster) == before
        assert cluster.leader() == leader


class Heap:
    """A fake garbage collector."""

    def __init__(self) -> None:
        self.young = 0
        self.collected: list[tuple[int, int]] = []
        self.now_ms = 0
        self.exempted: list[int] = []
        self.collector = GcScheduler(0)

    def get_count(self) -> tuple[int]:
        return (self.young,)

    def freeze(self) -> None:
        self.exempted.append(self.now_ms)

    def collect(self, generation: int) -> None:
        self.collected.append((self.now_ms, generation))
        self.young = 0

    def turn(self, now_ms: int, *, idle: bool, young: int = 0, keys: int = 0) -> bool:
        """Let a turn make this many objects; return whether anything was collected."""
        self.now_ms = now_ms
        self.young += young
        before = len(self.collected)
        with patch("raftcache.node.garbage_collection.gc", self):
            self.collector.on_tick(now_ms, idle=idle, keys=keys)
        return len(self.collected) > before


def test_idle_turn_collects_young_garbage() -> None:
    heap = Heap()

    assert not heap.turn(10, idle=True, young=YOUNG_OBJECTS - 1)
    assert not heap.turn(20, idle=False, young=YOUNG_OBJECTS)
    assert heap.turn(30, idle=True)

    assert heap.collected == [(30, 1)]


def test_garbage_collection_under_load_is_forced_by_object_count_or_time() -> None:
    heap = Heap()

    many = [heap.turn(ms, idle=False, young=YOUNG_OBJECTS_MAX // 4) for ms in range(0, 80, 10)]
    late = [heap.turn(ms, idle=False, young=1) for ms in (100, YOUNG_MS_MAX, YOUNG_MS_MAX + 100)]

    assert many == [False, False, False, True] * 2
    assert late == [False, False, True]


def test_many_new_keys_are_collected_once_then_exempted_from_gc() -> None:
    heap = Heap()

    for turn, keys in enumerate((1, 2, 3, 2, 3, 3, 4)):
        heap.turn(turn, idle=False, keys=keys * NEW_KEYS_MAX)

    assert heap.exempted == [0, 1, 2, 4, 6]
    assert heap.collected == [(now_ms, 1) for now_ms in heap.exempted]


def test_old_generation_is_collected_rarely() -> None:
    idle, busy = Heap(), Heap()

    for now_ms in range(0, 2 * OLD_MS_MAX + 1, 60_000):
        idle.turn(now_ms, idle=True)
        busy.turn(now_ms, idle=False)

    assert [at for at, _ in idle.collected] == list(range(OLD_MS, 2 * OLD_MS_MAX + 1, OLD_MS))
    assert busy.collected == [(OLD_MS_MAX, 2), (2 * OLD_MS_MAX, 2)]


def test_control_garbage_collection_disables_automatic_gc() -> None:
    program = (
        "import gc\n"
        "from raftcache.node.garbage_collection import control_garbage_collection\n"
        "control_garbage_collection()\n"
        "assert not gc.isenabled()\n"
        "assert gc.get_freeze_count() > 1000\n"
    )

    subprocess.run(
        [sys.executable, "-c", program], check=True, env={"PYTHONPATH": ":".join(sys.path)}
    )

    assert gc.isenabled(), "in a process of its own"
