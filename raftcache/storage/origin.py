"""Records whether a standalone cluster started empty, from a snapshot, or from a node's folder.

This *origin* is encoded in the cluster id, because every member knows the id from the start, even
if it runs an earlier release. The id consists of 16 random hex digits, 8 digits for the origin, and
an 8-digit checksum. Ids from earlier releases are entirely random, so they fail the checksum.
"""

from contextlib import closing
from hashlib import sha256
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from raftcache.errors import StorageError
from raftcache.raft.types import Index

from .advice import STANDALONE
from .directory import usable
from .files import OS_FILES, join
from .identity import read_identity
from .snapshot_file import SnapshotReader

EMPTY: Final = "00000000"
"""The origin of a cluster that began without data."""
_DIGITS: Final = len(EMPTY)


class RestoreSource(NamedTuple):
    """Identifies a snapshot or a node's data folder, regardless of its path and host."""

    origin: str
    """The origin digits in the id of a cluster that is restored from this source."""
    cluster_id: str
    """The id of the cluster that wrote the data."""
    last_index: Index = 0
    """A lower bound for the last log index in the data."""
    store_rev: int = 0
    """A lower bound for the revision of the data."""


def read_source(path: str) -> RestoreSource:
    """Identify what ``--restore`` names, without reading its data.

    Raises:
        RaftCacheError: the source is missing or damaged.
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
    """Return the origin of a cluster, or None if its id does not record an origin."""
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
