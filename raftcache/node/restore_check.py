"""Raises an alarm if a node was started with ``--restore`` but its data has a different origin.

A service manager passes the same options at every start, so there is no alarm if the existing data
came from the requested restore. There is also no alarm if the origin can't be determined.
"""

import logging

from raftcache.alarms import not_restored
from raftcache.errors import RaftCacheError
from raftcache.storage.identity import Identity
from raftcache.storage.origin import EMPTY, RestoreSource, origin_of, read_source
from raftcache.storage.restore import REVISION_GAP

from .context import NodeContext

_log = logging.getLogger("raftcache.node")


class RestoreCheck:
    """Compares the origin of a node's data with the snapshot or data folder at ``path``."""

    def __init__(self, path: str, identity: Identity) -> None:
        self.alarms: list[str] = []
        self._path = path
        self._identity = identity
        self._is_done = False
        self._source: RestoreSource | None = None
        """None if the source can't be read. It may have been deleted after the restore."""
        try:
            self._source = read_source(path)
        except RaftCacheError as error:
            _log.info("the data of this node can't be compared with %s: %s", path, error)

    def update(self, node: NodeContext) -> None:
        """Run the check until it is conclusive. A node that has just joined has no data yet."""
        if self._is_done:
            return
        if self._has_other_data(node):
            self.alarms.append(not_restored(self._path))
        self._is_done = bool(self.alarms) or node.store.last_applied > 0

    def _has_other_data(self, node: NodeContext) -> bool:
        source = self._source
        cluster_id = self._identity.cluster_id
        origin = origin_of(cluster_id)
        if origin is not None:
            return origin == EMPTY if source is None else origin != source.origin
        if self._began_empty(node):
            return True
        if source is None:
            return False
        # A restored cluster has a new id, and its log index and revision are at least as high as in
        # the source.
        applied = node.store.last_applied
        store_rev = node.store.store_rev
        is_older = applied > 0 and (applied < source.last_index or store_rev < source.store_rev)
        return is_older or cluster_id == source.cluster_id

    def _began_empty(self, node: NodeContext) -> bool:
        """Return whether a cluster of an earlier release is known to have begun without data.

        The log of a restored cluster starts with a snapshot instead of entry 1. A restored cluster
        also starts with a single member, unless it was created by `snapshot restore`. In that case,
        its revision is at least ``REVISION_GAP``.
        """
        log = node.raft.state.log
        identity = self._identity
        if log.entries and log.entries[0].index == 1:
            return True
        began_together = not identity.configuration_index and len(identity.configuration.voters) > 1
        return (
            began_together and node.store.last_applied > 0 and node.store.store_rev < REVISION_GAP
        )
