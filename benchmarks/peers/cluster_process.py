"""A cluster of three nodes: ``cluster_process.py DURABILITY``. PYTHONPATH selects the version.

It prints the leader's client endpoint and the nodes' process ids as one line of JSON, and stops the
cluster when its input ends.
"""

import json
import sys
from importlib import import_module
from typing import Any


def main() -> None:
    """Run the cluster until the input ends."""
    temporary: Any
    try:
        temporary = import_module("orchestrator.hosting.temporary").TemporaryCluster
    except ModuleNotFoundError:  # older commits
        temporary = import_module("orchestrator.throwaway").Throwaway

    with temporary(shape=f"storage: {{durability: {sys.argv[1]}}}\n") as cluster:
        cluster.up()
        view = cluster.cluster.wait("ready")
        [leader] = [node.client for node in view.nodes if node.name == view.leader]
        print(json.dumps([leader, [node.pid for node in view.nodes]]), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
