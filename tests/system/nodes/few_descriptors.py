"""Starts a node with a limit on open files: ``few_descriptors.py COUNT SETTINGS``."""

import resource
import sys

from raftcache.common.system.parent_watch import ParentWatch

if __name__ == "__main__":
    parent = ParentWatch()
    from raftcache.node.main import main

    count = int(sys.argv[1])
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, count))
    sys.exit(main(sys.argv[2:], parent))
