"""Converts a snapshot for `import`, which is how its keys reach a cluster in memory.

A temporary node restores the snapshot, so that queues and collections are read as by `export`.
"""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import IO

from ..admin.data.exporter import Exporter
from ..admin.data.files import json_lines
from ..errors import BadConfiguration, UsageError
from ..files import naming_full_temporary_folder
from ..hosting.access import LocalAccess
from ..hosting.lifecycle.snapshots import restore_snapshot
from ..hosting.temporary import TemporaryCluster
from ..progress import ProgressNotes
from .streams import describe_input

_SETTINGS = "authentication: true\ncache: {max_bytes: 64TiB}\nstorage: {durability: os}\n"
"""The node must lock out the other users of this host, and evict nothing."""


@contextmanager
def open_as_export(
    name: str, snapshot: IO[bytes], seconds: float, notes: ProgressNotes
) -> Iterator[IO[bytes]]:
    """Yield a temporary file with the keys of an opened input as JSON Lines.

    ``seconds`` limits each request.

    Raises:
        UsageError: the snapshot can't be restored.
        CheckFailed: the temporary folder is full.
    """
    with naming_full_temporary_folder(), tempfile.TemporaryFile() as file:
        with TemporaryCluster(1, shape=_SETTINGS) as temporary:
            _restore(temporary, name, snapshot, notes)
            temporary.up()
            with closing(LocalAccess(temporary.cluster.paths).client(seconds)) as client:
                pages = Exporter(client, b"", notes, verb="read").pages()
                file.writelines(map(json_lines.encode, pages))
        yield file


def _restore(
    temporary: TemporaryCluster, name: str, snapshot: IO[bytes], notes: ProgressNotes
) -> None:
    path = Path(name)
    if name == "-" or not path.is_file():
        path = temporary.folder / "input"
        with path.open("wb") as copy:
            shutil.copyfileobj(snapshot, copy)
    try:
        restore_snapshot(temporary.cluster.paths, path, notify=notes.say)
    except BadConfiguration as error:
        message = error.reason.replace(str(path), describe_input(name))
        raise UsageError(message, nothing_was="imported") from error
