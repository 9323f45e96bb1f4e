"""Follows the folder of a local cluster to another disk.

A local node reaches its directory from its working directory, so the cluster's folder can be
renamed. A move to another disk deletes the working directory, and a link leads to its copy.
"""

import os
from contextlib import suppress

from raftcache.errors import StorageError
from raftcache.storage.directory import check_owner
from raftcache.storage.files import OS_FILES, join
from raftcache.storage.identity import Identity


class ClusterFolder:
    """The working directory of a node whose ``directory`` is a relative path."""

    def __init__(self, directory: str, identity: Identity) -> None:
        self._directory = directory
        self._owner = (identity.cluster_id, identity.node_id, identity.incarnation)
        self._paths: set[str] = set()
        """Where the working directory has been."""
        self.follow()

    def follow(self) -> bool:
        """Replace a deleted working directory by its copy; return False if there is none."""
        with suppress(OSError):
            self._paths.add(os.getcwd())  # noqa: PTH109 - paths are strings here
            return True
        for path in self._paths:
            with suppress(OSError, StorageError):
                check_owner(OS_FILES, join(path, self._directory), *self._owner)
                os.chdir(path)
                return True
        return False
