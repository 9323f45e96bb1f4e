"""Loads a saved snapshot as the first data of a new cluster."""

from collections import Counter
from contextlib import closing
from pathlib import Path

from raftcache.errors import RaftCacheError
from raftcache.settings import LimitSettings
from raftcache.storage.files import OS_FILES
from raftcache.storage.restore import RestoredSnapshot
from raftcache.storage.snapshot_file import SnapshotReader
from raftcache.store.state.keyspace import Keyspace

from ...admin.data.capacity import OTHER_KEYS, excess_warnings
from ...admin.snapshots import Contents, contents_of
from ...errors import BadConfiguration
from ...progress import ProgressNotes
from .paths import describe_non_file


class Seed(RestoredSnapshot):
    """The data with which a new cluster begins."""

    def size_warnings(self, settings: LimitSettings) -> list[str]:
        """Return a warning if the data exceeds the cache."""
        return size_warnings(settings, self._keyspace)


def size_warnings(settings: LimitSettings, keyspace: Keyspace) -> list[str]:
    """Return a warning if a keyspace exceeds the cache of a cluster with these settings."""
    return excess_warnings(settings, Counter({OTHER_KEYS: keyspace.data_bytes}))


def load_seed(source: Path, notes: ProgressNotes, *, keep_ttl: bool) -> tuple[Seed, Contents]:
    """Read and check a saved file."""
    if not source.is_file():
        raise BadConfiguration(f"{source}: {describe_non_file(source)}")
    try:
        with closing(SnapshotReader(OS_FILES, str(source.absolute()), cluster_id=None)) as reader:
            seed = Seed(reader, keep_ttl=keep_ttl, on_progress=notes.share)
            return seed, contents_of(reader)
    except RaftCacheError as error:
        raise BadConfiguration(str(error), nothing_was="restored or deleted") from error
