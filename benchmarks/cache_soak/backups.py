"""Takes a backup as an operator does, and checks its content."""

import subprocess
import sys
from collections.abc import Mapping
from contextlib import closing
from itertools import chain
from pathlib import Path

from orchestrator.hosting.cluster import Cluster
from raftcache.errors import RaftCacheError
from raftcache.operations import HELD_PREFIX, REDIS_PREFIXES
from raftcache.storage.restore import load_machine
from raftcache.storage.snapshot_export import read_export
from raftcache.store.machine import StateMachine

from .expected import version_of

_ROOT = Path(__file__).resolve().parents[2]


def save(cluster: Cluster, file: Path) -> str | None:
    """Run `snapshot save`. Return an error message if it fails."""
    command = [sys.executable, "-m", "orchestrator.cli", "snapshot", "save", str(file), "--force"]
    command += ["--file", str(cluster.paths.file)]
    done = subprocess.run(command, cwd=_ROOT, capture_output=True, text=True, check=False)
    return f"a backup failed: {done.stderr.strip()}" if done.returncode else None


def check(file: Path, counters: Mapping[str, int]) -> str | None:
    """Restore a backup in memory. Return an error message if its content is wrong.

    ``counters`` are the values that were acknowledged before it was requested.
    """
    try:
        store = _restore(file)
    except RaftCacheError as error:
        return f"a backup can't be restored: {error}"
    for key, acknowledged in counters.items():
        if (found := int(_string_in(store, key.encode()) or 0)) < acknowledged:
            return f"a backup lacks acknowledged writes: {key} is {found}, not {acknowledged}"
    for name in chain.from_iterable(store.keyspace.key_lists(timed=True)):
        if name.startswith((*REDIS_PREFIXES, HELD_PREFIX)):  # A delivered pop has a deadline.
            continue
        if (value := _string_in(store, name)) is None or version_of(value) is None:
            return f"a backup has a damaged value of {name.decode()}"
    return None


def _string_in(store: StateMachine, key: bytes) -> bytes | None:
    record = store.find(key)
    return record.value if record is not None and isinstance(record.value, bytes) else None


def _restore(file: Path) -> StateMachine:
    with closing(read_export(str(file))) as reader:
        return load_machine(reader, lambda _: None)
