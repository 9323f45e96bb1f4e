"""The entry point for pytest: it loads the fixtures of ``testing`` where the package is installed.

Without the extra `cluster`, or with a pytest that is too old, the fixtures only say what to
install, so that pytest still runs the tests that need no cluster.
"""

import pytest

from raftcache.common.system.cluster_support import CAN_RUN_CLUSTER

from .errors import UnsupportedSystem
from .extra import MissingPackage, require_extra
from .fixture_options import add_marker, add_options


def _obstacle() -> str:
    """Return why the fixtures can't be loaded; empty if they can."""
    if not hasattr(pytest, "StashKey"):
        return "this needs pytest 7 or newer: pip install --upgrade pytest"
    try:
        require_extra()
    except MissingPackage as missing:
        error = missing if CAN_RUN_CLUSTER else UnsupportedSystem()
        return f"{error.message}: {error.hint}"
    return ""


if _reason := _obstacle():

    def _explain() -> None:
        """Start a cluster: install 'raftcache[cluster,testing]' first."""
        pytest.fail(f"this fixture starts a cluster: {_reason}", pytrace=False)

    _fixture = pytest.fixture(scope="session")(_explain)
    raft_cluster = raft_cluster_session = raft_cluster_factory = _fixture
    pytest_addoption = add_options
    pytest_configure = add_marker
else:
    pytest_plugins = [f"{__package__}.testing"]
