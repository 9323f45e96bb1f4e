"""Runs ``raftcache node`` so that it ends connections to a lost host after a few seconds."""

import os
import sys

from orchestrator.cli import main
from raftcache.common.system import tcp_keepalive
from raftcache.standalone.main import main as run_node

SECONDS = 5

if __name__ == "__main__":
    tcp_keepalive.SILENCE_SECONDS = SECONDS
    # A new program would have the usual limit.
    os.execve = lambda _program, arguments, _environment: os._exit(run_node(arguments[-1:]))
    sys.exit(main())
