"""Simulated power cuts at every step of an operation."""

from collections.abc import Callable, Iterator
from random import Random

from tests.support.disks import PowerCut, ScriptedDisk
from tests.support.effort import scaled

SEEDS = range(scaled(5))


def cut_at_every_step(
    work: Callable[[ScriptedDisk], object],
    *,
    new_disk: Callable[[], ScriptedDisk] = ScriptedDisk,
) -> Iterator[ScriptedDisk]:
    """Yield the disk as each possible power cut during ``work`` leaves it."""
    step = 0
    finished = False
    while not finished:
        step += 1
        for seed in (None, *SEEDS):
            disk = new_disk()
            disk.interrupt_at = step
            try:
                work(disk)
            except PowerCut:
                pass
            else:
                finished = True
            if seed is None:
                disk.lose_cache()
            else:
                disk.crash(Random(seed))
            yield disk
