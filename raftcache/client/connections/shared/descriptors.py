"""Finds out whether the process can open more files, before libzmq tries to open a socket.

libzmq aborts the process if it can't start its threads, and does not report that it has failed to
open a TCP socket.
"""

import errno
import os
from typing import Final

import zmq

from raftcache.common.system.client_sockets import descriptor_limit

FOR_CONTEXT: Final = 16
"""A context takes five. The others are for threads that open files at the same time."""
FOR_CONNECTION: Final = 5
"""A connection takes four, and the lookup of its host one for a moment."""
FEW: Final = 32
"""With fewer free descriptors, other threads may take the last descriptor before libzmq opens a TCP
socket."""
SHORTAGE: Final = (
    "this process has too many open files: close some, or raise the limit with `ulimit -n`"
)


def are_free(count: int) -> bool:
    """Return whether this many file descriptors are unused.

    This opens none, and does not release the interpreter's lock, so that other threads of the
    program do not take them meanwhile.
    """
    limit = descriptor_limit()
    if limit is None:
        return True
    for number in reversed(range(limit)):
        try:
            os.get_inheritable(number)
        except OSError:
            count -= 1
            if count == 0:
                return True
    return False


def require(count: int) -> None:
    """Raise a ``ZMQError`` unless this many file descriptors are unused."""
    if not are_free(count):
        raise zmq.ZMQError(errno.EMFILE)


def reason_of(error: OSError | zmq.ZMQError) -> str:
    """Return why a connection could not be opened."""
    return SHORTAGE if error.errno in (errno.EMFILE, errno.ENFILE) else str(error)
