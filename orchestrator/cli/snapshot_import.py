"""Converts a snapshot for `import`, which is how its keys reach a cluster in memory.

A temporary node restores the snapshot, so that queues and collections are read as by `export`.
"""

import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import IO

from ..admin.data.exporter import Exporter
from ..admin.data.files import json_lines
from ..errors import BadConfiguration, UsageError
from ..hosting.access import LocalAccess
from ..hosting.lifecycle.snapshots import restore_snapshot
from ..hosting.temporary import TemporaryCluster
from ..progress import ProgressNotes

_SETTINGS = "cache: {max_bytes: 64TiB}\nstorage: {durability: os}\n"
"""The node must evict nothing."""


@contextmanager
def open_as_export(snapshot: Path, seconds: float, notes: ProgressNotes) -> Iterator[IO[bytes]]:
    """Yield a temporary file with the keys as JSON Lines. ``seconds`` limits each request.

    Raises:
        UsageError: the snapshot can't be restored.
    """
    with tempfile.TemporaryFile() as file:
        with TemporaryCluster(1, shape=_SETTINGS) as temporary:
            paths = temporary.cluster.paths
            try:
                restore_snapshot(paths, snapshot, notify=notes.say)
            except BadConfiguration as error:
                raise UsageError(error.message, hint="nothing was imported") from error
            temporary.up()
            with closing(LocalAccess(paths).client(seconds)) as client:
                file.writelines(map(json_lines.encode, Exporter(client, b"", notes).pages()))
        yield file
