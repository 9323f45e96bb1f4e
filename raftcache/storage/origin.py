"""Says what a cluster of standalone nodes began with: nothing, a snapshot, or the folder of a node.

The id of the cluster records that, because every member knows the id from its first moment, also
one of an earlier release. It consists of 16 random digits, 8 for the origin, and 8 that check the
others. The ids of earlier releases are wholly random, so the check fails for them.
"""

from contextlib import closing
from hashlib import sha256
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from ..errors import StorageError
from ..raft.types import Index
from .advice import STANDALONE
from .directory import usable
from .files import OS_FILES, join
from .identity import read_identity
from .snapshot_file import SnapshotReader

EMPTY: Final = "00000000"
"""The origin of a cluster that began without data."""
_DIGITS: Final = len(EMPTY)


class RestoreSource(NamedTuple):
    """A snapshot, or the folder of a node. It is the same under any path and on any host."""

    origin: str
    """What the id of a cluster that is restored from it says."""
    cluster_id: str
    """The cluster whose data it has."""
    last_index: Index = 0
    """Its data includes this entry at least."""
    store_rev: int = 0
    """Its data has reached this revision at least."""


def read_source(path: str) -> RestoreSource:
    """Identify what ``--restore`` names, without reading its data.

    Raises:
        RaftCacheError: it is missing or damaged.
    """
    with usable(path):
        if Path(path).is_dir():
            return _read_folder(path)
    with closing(SnapshotReader(OS_FILES, path, cluster_id=None)) as reader:
        index = reader.meta.last_included_index
        store_rev = reader.meta.store_rev
        origin = _digest(f"snapshot {reader.cluster_id} {index} {store_rev}")
        return RestoreSource(origin, reader.cluster_id, index, store_rev)


def draw_cluster_id(random: Random, origin: str) -> str:
    """Return the id of a new cluster with this origin."""
    start = f"{random.getrandbits(64):016x}{origin}"
    return start + _digest(start)


def origin_of(cluster_id: str) -> str | None:
    """Return the origin of a cluster; None if its id does not record one."""
    start, check = cluster_id[:-_DIGITS], cluster_id[-_DIGITS:]
    return start[-_DIGITS:] if check == _digest(start) else None


def _read_folder(folder: str) -> RestoreSource:
    identity = read_identity(OS_FILES, join(folder, STANDALONE))
    if identity is None:
        raise StorageError(f"{folder} has no data of a node")
    origin = _digest(f"folder {identity.cluster_id} {identity.node_id} {identity.incarnation}")
    return RestoreSource(origin, identity.cluster_id, identity.configuration_index)


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:_DIGITS]
