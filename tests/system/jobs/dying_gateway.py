"""A gateway that is killed when a node's reply contains ``FATAL``, before it can answer."""

import signal
import sys

from raftcache.client.connections.asyncio.connection import AsyncConnection
from raftcache.common.system.parent_watch import ParentWatch
from raftcache.gateway.main import main

FATAL = b"the fatal value"


def take(connection, frame, original=AsyncConnection._take):
    if FATAL in bytes(frame):
        signal.raise_signal(signal.SIGKILL)
    original(connection, frame)


if __name__ == "__main__":
    AsyncConnection._take = take
    sys.exit(main(sys.argv[1:], ParentWatch()))
