"""What tests do with simulated disks, beyond the faults that the simulator draws."""

from collections import Counter
from collections.abc import Callable

from orchestrator.verification.simulation.world.disk import SimulatedDisk


class PowerCut(Exception):  # noqa: N818 - an event, not an error of anybody's
    """The simulated host lost its power before a call. The test decides what survives."""


class ScriptedDisk(SimulatedDisk):
    """A disk on which a test chooses the moment of a power cut, and what survives it."""

    def __init__(self, capacity_bytes: int | None = None) -> None:
        super().__init__(capacity_bytes)
        self.ignore_syncs = False
        """True: syncs succeed and do nothing."""
        self.interrupt_at: int | None = None
        """Raise ``PowerCut`` instead of this modifying call: 1 is the next one, None for never."""
        self.calls: Counter[str] = Counter()
        """How often each modifying call was made."""

    def lose_cache(self, keep: Callable[[int], bool] = lambda _sector: False) -> None:
        """Cut the power: only synced data survives, and the sectors that ``keep`` selects."""
        self._renames.clear()
        self._lose_sectors(keep)

    def sync(self, handle: int) -> None:
        if self.ignore_syncs:
            self._begin("sync", self._handles[handle][0])
        else:
            super().sync(handle)

    def sync_directory(self, path: str) -> None:
        if self.ignore_syncs:
            self._begin("sync_directory", path)
        else:
            super().sync_directory(path)

    def _lose_sectors(self, keep: Callable[[int], bool]) -> None:
        self.interrupt_at = None
        super()._lose_sectors(keep)

    def _begin(self, call: str, path: str = "") -> None:
        if self.interrupt_at is not None:
            self.interrupt_at -= 1
            if self.interrupt_at <= 0:
                raise PowerCut(f"before {call} {path}")
        self.calls[call] += 1
        super()._begin(call, path)


def open_handles(disk: SimulatedDisk) -> list[str]:
    """Return the paths of all open files."""
    return sorted(path for path, _ in disk._handles.values())


def truncate(disk: SimulatedDisk, path: str, size: int) -> None:
    """Truncate a file in the cache and on the disk."""
    file = disk._file(path)
    del file.cache[size:], file.disk[size:]


def _flip(disk, path):
    data = disk.content(path)
    offset = min(len(data) // 2, 520)
    disk.overwrite(path, offset, bytes([data[offset] ^ 4]))


def _zero(disk, path):
    size = len(disk.content(path))
    offset = min(size // 2, 1_024)
    disk.overwrite(path, offset, bytes(size - offset))


def _truncate(disk, path):
    truncate(disk, path, len(disk.content(path)) // 2)


def _delete(disk, path):
    disk.remove(path)


DAMAGE = {"flip": _flip, "zero": _zero, "truncate": _truncate, "delete": _delete}
"""The ways to damage a file."""
