"""The options, settings and marker of the pytest plugin.

They are registered even where no cluster can be started, because pytest refuses unknown options.
"""

import pytest

_MARKER = (
    "raft_cluster(nodes=3, durability='os', fresh=False, settings={}): "
    "the kind of cluster that the fixture raft_cluster gives to this test"
)


def add_options(parser: "pytest.Parser") -> None:
    """Add the options of the command line and the settings."""
    parser.getgroup("raftcache").addoption(
        "--raftcache-keep",
        action="store_true",
        help="keep the folders of all clusters (logs, data), and print their paths",
    )
    parser.addini("raft_cluster_nodes", "how many nodes a cluster has by default", default="3")
    parser.addini(
        "raft_cluster_durability",
        "os, memory or fsync: the default durability of a cluster",
        default="os",
    )


def add_marker(config: "pytest.Config") -> None:
    """Register the marker."""
    config.addinivalue_line("markers", _MARKER)
