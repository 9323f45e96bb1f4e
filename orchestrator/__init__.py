"""Starts, observes, tests and stops a cluster of node processes on this host.

    from raftcache_orchestrator import Cluster, temporary_cluster

A wheel installs this folder as ``raftcache_orchestrator``, so its modules import each other
relatively, and compute the names of modules that they run. Packages that take long to import
(ZeroMQ, PyYAML, psutil, the storage) are imported only where they are needed, to keep the command
line fast.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftcache.protocol.fault_rules import FaultRule

    from .admin.observe.failover import Failover
    from .admin.observe.view import ClusterView, NodeView
    from .errors import (
        BadConfiguration,
        CheckFailed,
        NoCluster,
        NoMajority,
        NoQuorum,
        OrchestratorError,
        TryAgain,
        UsageError,
    )
    from .hosting.cluster import Cluster
    from .hosting.lifecycle.start import StartResult
    from .hosting.lifecycle.stop import Leftovers, StopResult
    from .hosting.temporary import temporary_cluster

__all__ = [
    "BadConfiguration",
    "CheckFailed",
    "Cluster",
    "ClusterView",
    "Failover",
    "FaultRule",
    "Leftovers",
    "NoCluster",
    "NoMajority",
    "NoQuorum",
    "NodeView",
    "OrchestratorError",
    "StartResult",
    "StopResult",
    "TryAgain",
    "UsageError",
    "temporary_cluster",
]
_MODULES = {
    "Cluster": ".hosting.cluster",
    "ClusterView": ".admin.observe.view",
    "Failover": ".admin.observe.failover",
    "FaultRule": "raftcache.protocol.fault_rules",
    "Leftovers": ".hosting.lifecycle.stop",
    "NodeView": ".admin.observe.view",
    "StartResult": ".hosting.lifecycle.start",
    "StopResult": ".hosting.lifecycle.stop",
    "temporary_cluster": ".hosting.temporary",
}
"""The module of each name that is not in ``errors``."""

if not TYPE_CHECKING:  # or type checkers would accept any name

    def __getattr__(name: str) -> object:
        """Import a public name on first use."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name in _MODULES:
            import_module(".extra", __name__).require_for_import(name)
        return getattr(import_module(_MODULES.get(name, ".errors"), __name__), name)

    def __dir__() -> list[str]:
        """Let a REPL complete the public names."""
        return __all__
