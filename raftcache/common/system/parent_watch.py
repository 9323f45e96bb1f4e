"""Ends a server process when its parent dies, because nothing else would stop it.

On Linux, the kernel kills the process. On other systems, the process checks periodically. This
module has no slow imports, so that the protection starts as early as possible.
"""

import ctypes
import os
import signal
import sys

EXIT_ORPHANED = 70

_PR_SET_PDEATHSIG = 1


class ParentWatch:
    """Remembers the parent, and has the kernel kill this process when that parent dies."""

    def __init__(self) -> None:
        self._parent = os.getppid()
        if sys.platform.startswith("linux"):
            ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        self.check()  # The parent may have died before the call to prctl.

    def check(self) -> None:
        """End this process at once if the parent is gone."""
        if os.getppid() != self._parent:
            os._exit(EXIT_ORPHANED)
