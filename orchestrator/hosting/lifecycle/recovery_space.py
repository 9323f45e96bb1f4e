"""Checks that the cache and the disks have room for a recovery. Each node may have its own disk."""

import gc
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from raftcache.storage.files import OS_FILES
from raftcache.storage.salvage import Salvage

from ...admin.snapshots import saving
from ...display import from_here
from ...progress import ProgressNotes
from ...units import format_size
from ..config.spec import SEGMENTS_PER_NODE, Spec
from ..folder.data_folders import data_files
from ..folder.offline_export import replay
from ..folder.paths import Paths
from ..folder.seed import size_warnings
from ..folder.state import ClusterState


def missing_space(paths: Paths, state: ClusterState, spec: Spec, snapshot_bytes: int) -> str:
    """Describe a disk that is too full for the remaining steps; empty if there is none."""
    needed: Counter[int] = Counter()
    places: dict[int, Path] = {}

    def add(folder: Path, size: int) -> None:
        existing = next(path for path in (folder, *folder.parents) if path.exists())
        device = existing.stat().st_dev
        places.setdefault(device, existing)
        needed[device] += size

    add(paths.nodes, 0 if paths.recovery_snapshot.exists() else snapshot_bytes)
    for node in state.nodes:
        folder = paths.data(node.name)
        present_bytes = sum(file.stat().st_size for file in data_files(folder))
        add(folder, -present_bytes)
        if not (paths.recovery_snapshot.parent / node.name).exists():
            add(paths.nodes, present_bytes)  # The old files move there.
        if node.voter:
            add(folder, snapshot_bytes + SEGMENTS_PER_NODE * spec.segment_bytes)
    for device, size in needed.items():
        if (free := OS_FILES.free_bytes(str(places[device]))) < size:
            return (
                f"the recovery needs {format_size(size)} on the disk of "
                f"{from_here(places[device])}, but only {format_size(free)} are free"
            )
    return ""


def warn_of_size(found: Salvage, spec: Spec, notify: Callable[[str], None]) -> None:
    """Warn if the data exceeds the cache, which may have been lowered since it was written."""
    with saving():
        machine = replay(found.snapshot, found.log.entries, ProgressNotes(notify))
    for warning in size_warnings(spec, machine.keyspace):
        notify(f"warning: {warning}")
    del machine
    gc.collect()  # The keyspace has cycles, and the next steps need its memory.
