"""Decides how many file descriptors clients may use, and checks that before libzmq opens a socket.

libzmq aborts the process if it can't start its threads, and does not report that it has failed to
open a TCP socket.
"""

import errno
import os
import sys
from typing import Final

import zmq

from raftcache.client.requests.interruptions import raise_if_interruption
from raftcache.common.system.client_sockets import DESCRIPTORS_PER_CONNECTION, descriptor_limit

FOR_CONTEXT: Final = 16
"""A context takes five. The others are for threads that open files at the same time."""
FOR_CONNECTION: Final = DESCRIPTORS_PER_CONNECTION + 1
"""The lookup of the host takes one for a moment."""
FEW: Final = 32
"""With fewer free descriptors, other threads may take the last descriptor before libzmq opens a TCP
socket."""
SHORTAGE: Final = (
    "this process has too many open files: close some, or raise the limit with `ulimit -n`"
)
_RESERVED: Final = 128
"""This part of the limit is not shared out."""
_SHARE_MIN: Final = 2
_USUAL_LIMIT: Final = 1_024
_SAMPLES: Final = 32


def drivers_max() -> int:
    """Return how many threads can call the blocking clients of the process at the same time.

    They get a quarter of the descriptors. During a failover, each needs twice as many.
    """
    limit = descriptor_limit() or sys.maxsize
    return max(_SHARE_MIN, (limit - _RESERVED) // 4 // DESCRIPTORS_PER_CONNECTION)


def have_room() -> bool:
    """Return whether a thread may open a connection, although it could share a connection."""
    return are_free(2 * FEW)


def are_plenty() -> bool:
    """Return whether a transport may have more than two connections.

    Every thread asks this during a failover, when counting hundreds of descriptors would delay all
    calls. A sample is enough, because the system always assigns the lowest unused descriptor.
    """
    count = min(descriptor_limit() or 0, _USUAL_LIMIT) * 2 // 3
    return are_free(count, step=max(1, count // _SAMPLES))


def are_free(count: int, step: int = 1) -> bool:
    """Return whether this many file descriptors are unused.

    This opens none, and does not release the interpreter's lock, so that other threads of the
    program do not take them meanwhile. With ``step``, the result is an estimate: a block of that
    many descriptors counts as unused if its lowest descriptor is unused.
    """
    limit = descriptor_limit()
    if limit is None:
        return True
    for number in range(limit - step, -1, -step):
        try:
            os.get_inheritable(number)
        except OSError as error:
            raise_if_interruption(error)
            count -= step
            if count <= 0:
                return True
    return False


def require(count: int) -> None:
    """Raise a ``ZMQError`` unless this many file descriptors are unused."""
    if not are_free(count):
        raise zmq.ZMQError(errno.EMFILE)


def reason_of(error: OSError | zmq.ZMQError) -> str:
    """Return why a connection could not be opened."""
    return SHORTAGE if error.errno in (errno.EMFILE, errno.ENFILE) else str(error)
