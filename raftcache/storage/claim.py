"""The claim of an empty directory: a random text under which its node may join a cluster.

It is on disk before anybody hears of it. So a node that is started again, before it has any other
state, is recognised by the other nodes. The claim is deleted when the node's log begins.
"""

import re
from typing import Final

from .directory import lock_directory, usable
from .files import Files, closed_on_error, join, read_file, replace_file

CLAIM_NAME: Final = "claim"
_BYTES_MAX: Final = 64


def take_claim(files: Files, directory: str, new_claim: str, *, is_kept: bool) -> tuple[str, int]:
    """Return the claim of a directory, by default ``new_claim``, and the lock of the directory.

    With ``is_kept`` false the claim is always new. A node whose state is in memory needs that: it
    must never start twice as the same member.

    Raises:
        DirectoryLocked: another process has the directory.
        DiskFailed, StorageError: the file system refused.
    """
    with usable(directory):
        files.make_directory(directory)
        lock = lock_directory(files, directory)
        with closed_on_error(files, lock):
            if not is_kept:
                return new_claim, lock
            if CLAIM_NAME in files.names(directory):
                found = read_file(files, join(directory, CLAIM_NAME), bytes_max=_BYTES_MAX)
                if re.fullmatch(rb"[0-9a-f]{32}", found):
                    return found.decode(), lock
            replace_file(files, directory, CLAIM_NAME, new_claim.encode())
    return new_claim, lock
