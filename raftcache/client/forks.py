"""Detects forks, so that a child process does not use the connections and session of its parent.

``os.register_at_fork`` is not enough: servers such as uWSGI fork in C and do not run its functions.
So an object remembers the :func:`generation` in which it was created, and compares it before use.
"""

import mmap
from _thread import RLock
from contextlib import AbstractContextManager
from os import getpid
from typing import Final

from raftcache.common.system.fork_page import map_fork_page

from .finalization import unless_finalizing


class _Process:
    """This process, or one from which it was forked.

    The pid alone does not identify it: a worker may get the pid of an ancestor that has ended. So
    there is also a page of memory, which Linux fills with zeros in a child.
    """

    def __init__(self, number: int) -> None:
        self.generation = number
        self.pid = getpid()
        self.page, self.is_page_wiped = map_fork_page()
        self.page[0] = 1
        self.lock = RLock()

    def __getitem__(self, _index: int) -> int:
        """Return what the page would have if it were wiped in a child.

        Forking servers need this where the kernel can't wipe a page, as in some sandboxes.
        """
        return self.generation == generation()


_processes: Final = {0: _Process(0)}
"""By generation."""
_latest = _processes[0]


def generation() -> int:
    """Return a number that is different from that of all processes from which this one descends."""
    global _latest  # noqa: PLW0603 - one per process
    process = _latest
    while not process.page[0] or process.pid != getpid():
        # Of several threads that notice the fork at once, all get the object of the first one.
        number = process.generation + 1
        _latest = process = _processes.setdefault(number, _Process(number))
    return process.generation


def marker() -> mmap.mmap | _Process:
    """Return an object whose item 0 is true only in this process, for the hottest paths.

    On Linux, reading it needs no system call.
    """
    process = _processes[generation()]
    return process.page if process.is_page_wiped else process


def process_lock() -> AbstractContextManager[object]:
    """Return the reentrant lock of this process, for short sections.

    Any other lock stays locked forever in a child if another thread held it during the fork.
    """
    return unless_finalizing(_processes[generation()].lock)


class RenewedAfterFork:
    """An object that also works in a child process. Its methods begin with :meth:`_notice_fork`."""

    def __init__(self) -> None:
        self._renewed_in = generation()

    def _notice_fork(self) -> None:
        """Call :meth:`_after_fork` once in each child process. Other threads wait for it."""
        if self._renewed_in != generation():
            with process_lock():
                if self._renewed_in != generation():
                    self._after_fork()
                    self._renewed_in = generation()

    def _after_fork(self) -> None:
        """Replace connections, threads and locks, without closing those of the parent."""
        raise NotImplementedError
