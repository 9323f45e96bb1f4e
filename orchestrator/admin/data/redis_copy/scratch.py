"""A temporary SQLite database for everything that grows with the number of keys or elements."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager

from ....errors import BadConfiguration


@contextmanager
def scratch_database() -> Iterator[sqlite3.Connection]:
    """Open a database whose file has no name, so that even a killed process leaves nothing."""
    try:
        with closing(sqlite3.connect("")) as database:
            database.execute("PRAGMA journal_mode = OFF")
            database.execute("PRAGMA cache_size = -16384")  # in KiB
            yield database
    except sqlite3.OperationalError as error:
        raise BadConfiguration(
            f"a temporary file can't be written, so the command is incomplete: {error}",
            hint="set TMPDIR to a folder with free space, and run the command again",
        ) from error
