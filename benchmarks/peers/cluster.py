"""A cluster of the working tree, for benchmarks that inspect its nodes or cause faults.

``system.RaftCache`` controls its cluster from another process, so that it can be of any version.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from orchestrator.hosting.temporary import TemporaryCluster

JOB_DATABASE: Final = 15
JOB_SETTINGS: Final = f"storage: {{durability: fsync}}\ncache: {{never_evict: [{JOB_DATABASE}]}}\n"


@contextmanager
def running_cluster(**options: Any) -> Iterator[TemporaryCluster]:
    """Start a cluster with the options of ``TemporaryCluster``, and wait until it is ready."""
    with TemporaryCluster(**options) as cluster:
        cluster.up()
        yield cluster


def redis_port(cluster: TemporaryCluster) -> int:
    """Start the Redis gateway of a cluster, and return its port."""
    return int(cluster.serve_redis().rpartition(":")[2])
