"""Tells whether this system can run a cluster. Windows can only run clients."""

import sys
from typing import Final

CAN_RUN_CLUSTER: Final = sys.platform != "win32"
ADVICE_FOR_WINDOWS: Final = (
    "run the cluster in WSL, and set RAFTCACHE_ENDPOINTS for Python programs on Windows;"
    " for Redis and HTTP clients, you can also run it in a container (docs/start/install.md)"
)
