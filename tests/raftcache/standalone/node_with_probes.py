"""A node with an HTTP port. Run this module with the argument ``SETTINGS.json``.

The address for HTTP is in the variable ``PROBES``.
"""

import os
import sys
from pathlib import Path

import msgspec

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.node.main import main
from raftcache.standalone.probe_server import ProbeServer

if __name__ == "__main__":
    parent = ParentWatch()
    settings = msgspec.json.decode(Path(sys.argv[1]).read_bytes())
    server = ProbeServer(os.environ["PROBES"], settings["admin_endpoint"], lambda: True)
    server.start()
    code = main(sys.argv[1:], parent)
    server.close()
    sys.exit(code)
