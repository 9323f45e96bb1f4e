"""A cluster of three nodes: ``cluster_process.py SETTINGS``. PYTHONPATH selects the version.

It prints the leader's client endpoint, the nodes' process ids and the cluster's folder as one line
of JSON, and stops the cluster when its input ends. For each line of input, it prints the URL of the
Redis gateway.
"""

import json
import sys
from contextlib import suppress
from importlib import import_module
from typing import Any


def temporary_cluster() -> Any:
    """Return the class of temporary clusters, wherever this version has it."""
    for module in ("orchestrator.hosting.temporary", "orchestrator.temporary"):
        with suppress(ModuleNotFoundError):
            return import_module(module).TemporaryCluster
    return import_module("orchestrator.throwaway").Throwaway


def main() -> None:
    """Run the cluster until the input ends."""
    temporary = temporary_cluster()
    with temporary(shape=sys.argv[1]) as cluster:
        cluster.up()
        view = cluster.cluster.wait("ready")
        [leader] = [node.client for node in view.nodes if node.name == view.leader]
        pids = [node.pid for node in view.nodes]
        print(json.dumps([leader, pids, str(cluster.folder)]), flush=True)
        for _ in sys.stdin:
            print(cluster.serve_redis(), flush=True)


if __name__ == "__main__":
    main()
