"""Identifies the code of a node or a gateway, also between commits with the same version number.

Rendered Kubernetes manifests import this module from the image, so it must not move.
"""

import os
import zlib
from functools import cache
from io import FileIO
from pathlib import Path
from typing import Final

from raftcache.version import __version__

PACKAGE: Final = Path(__file__).resolve().parents[1]
_SUFFIXES: Final = (".py", ".lua", ".js", ".css", ".html", ".svg")
"""The file types in the checksum. Bytecode and editor backups are excluded."""


def build_in(package: Path = PACKAGE) -> str:
    """Return the version and a checksum of the present code, as in ``2.0.0+5d41402a``.

    The checksum covers only file names and contents, so it is the same for a clone and for its
    wheel, on any host.
    """
    checksum = 0  # hashlib would load OpenSSL into each node.
    top = str(package)
    for folder, folders, files in os.walk(top):
        folders[:] = sorted(name for name in folders if name != "__pycache__")
        for name in sorted(name for name in files if name.endswith(_SUFFIXES) and name[0] != "."):
            try:
                with FileIO(f"{folder}/{name}") as file:  # pathlib would double the time.
                    data = file.readall()
            except OSError:  # An upgrade has just removed it.
                continue
            title = os.fsencode(f"{folder.removeprefix(top)}/{name} {len(data)} ")
            checksum = zlib.crc32(title + data, checksum)
    return f"{__version__}+{checksum:08x}"


@cache
def running_build() -> str:
    """Return the build of this process. Call it at the start: the files may be replaced later."""
    return build_in()
