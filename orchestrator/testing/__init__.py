"""A pytest plugin with the fixture ``raft_cluster``: a real cluster that a test may break.

With the package installed, pytest loads it by itself. In a clone, name it in your conftest.py:

    pytest_plugins = ["orchestrator.testing"]

Fixtures:

- ``raft_cluster``: for one test. Tests share the processes. Faults are healed and data is deleted
  before the next test.
- ``raft_cluster_session``: for the whole session. Nothing is healed or deleted between tests.
- ``raft_cluster_factory``: for fixtures of your own: ``with raft_cluster_factory(nodes=5) as …``.

During a test ``Client.local()`` is a client of its cluster, even if it was created earlier.

``@pytest.mark.raft_cluster(nodes=5, durability="memory")`` configures the cluster of a test.

PYTEST_DONT_REWRITE: conftest.py may import this module before pytest does, and it has no
assertions.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import pytest

from raftcache.client.fixture_client import fixture
from raftcache.common.system.cluster_support import CAN_RUN_CLUSTER

try:
    from ..extra import MissingPackage, require_extra

    require_extra()
except MissingPackage as error:
    raise pytest.UsageError(f"{__name__}: {error.message}: {error.hint}") from error

from ..errors import OrchestratorError, UsageError
from ..fixture_options import add_marker, add_options
from .current import Current
from .unsupported import Unsupported

if TYPE_CHECKING or CAN_RUN_CLUSTER:
    from .cluster import RaftCluster
    from .pool import Pool, Shape, read_shape
    from .recording import RecordingClient
else:
    Pool = RaftCluster = RecordingClient = Shape = Unsupported

__all__ = ["RaftCluster", "RecordingClient"]

_NAMES = ("orchestrator.testing", "raftcache_orchestrator.testing")
"""The names of this module in a clone and as installed. A test suite in a clone may load both."""


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    """Add the plugin's options to the command line of pytest.

    In a clone, the plugin can be loaded under two names. The second copy then unregisters the first
    copy, which has already added the options.
    """
    others = [name for name in _NAMES if name != __name__ and pluginmanager.has_plugin(name)]
    if others:
        pluginmanager.unregister(name=others[0])
        return
    add_options(parser)


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker, and let clients know that tests may have clusters."""
    fixture.is_loaded = True
    add_marker(config)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Record which test runs, for `Client.local()`."""
    names = getattr(item, "fixturenames", ())
    _current.enter(item, is_expected="_raft_cluster_pool" in names)


@pytest.hookimpl(tryfirst=True)
def pytest_fixture_setup() -> None:
    """Record whether the test uses a cluster that another test has started."""
    _current.choose()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call() -> None:
    """Record the cluster again when all fixtures are set up."""
    _current.choose()


@pytest.fixture(scope="session")
def _raft_cluster_pool(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pool]:
    """All clusters of the session. They are stopped at its end."""
    pool = Pool(
        tmp_path_factory.mktemp("raft_cluster"),
        _current,
        keep=pytestconfig.getoption("raftcache_keep", default=False),
    )
    try:
        yield pool
    finally:
        pytestconfig.stash[_KEPT] = pool.kept
        pool.close()


@pytest.fixture
def raft_cluster(request: pytest.FixtureRequest, _raft_cluster_pool: Pool) -> Iterator[RaftCluster]:
    """A real cluster for this test, ready and empty. You may break it."""
    shape = _wanted(request)
    cluster = _started(lambda: _raft_cluster_pool.take(shape))
    try:
        yield cluster
    finally:
        _raft_cluster_pool.give_back(shape, cluster)


@pytest.fixture(scope="session")
def raft_cluster_session(
    pytestconfig: pytest.Config, _raft_cluster_pool: Pool
) -> Iterator[RaftCluster]:
    """A real cluster for all tests. Data and faults remain from test to test."""
    shape = _default(pytestconfig)
    cluster = _started(lambda: _raft_cluster_pool.make(shape))
    yield cluster
    _raft_cluster_pool.stop(cluster)


@pytest.fixture(scope="session")
def raft_cluster_factory(
    pytestconfig: pytest.Config, _raft_cluster_pool: Pool
) -> Callable[..., RaftCluster]:
    """Create clusters for your own fixtures, with the arguments of the marker."""

    def make(**options: Any) -> RaftCluster:
        try:
            shape = read_shape(_default(pytestconfig), (), options)
        except UsageError as error:
            pytest.fail(f"raft_cluster_factory {error.message}", pytrace=False)
        cluster = _started(lambda: _raft_cluster_pool.make(shape))
        cluster.closes_with(lambda: _raft_cluster_pool.stop(cluster))
        return cluster

    return make


@pytest.hookimpl(hookwrapper=True)  # pytest 7 may have a pluggy without `wrapper`
def pytest_runtest_makereport(item: pytest.Item) -> Any:
    """Add faults, status and logs of the cluster to the report of a failed test."""
    report = (yield).get_result()
    if report.when == "call" and report.failed:
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, RaftCluster):
                report.sections.append((f"cluster of {name}", value.report()))


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Print the folders of clusters that were kept."""
    for folder in config.stash.get(_KEPT, []):
        terminalreporter.write_line(f"kept: {folder}")


_current = Current()
_KEPT = pytest.StashKey[list[Any]]()


def _default(config: pytest.Config) -> Shape:
    nodes = config.getini("raft_cluster_nodes")
    if not str(nodes).isdigit():
        raise pytest.UsageError(f"raft_cluster_nodes = {nodes}: expected a number, mostly 3 or 5")
    options = {"nodes": int(nodes), "durability": config.getini("raft_cluster_durability")}
    try:
        return read_shape(Shape(), (), options)
    except UsageError as error:
        raise pytest.UsageError(f"in pytest's settings, raft_cluster: {error.message}") from error


def _wanted(request: pytest.FixtureRequest) -> Shape:
    marker = request.node.get_closest_marker("raft_cluster")
    default = _default(request.config)
    if marker is None:
        return default
    try:
        return read_shape(default, marker.args, marker.kwargs)
    except UsageError as error:
        pytest.fail(f"@pytest.mark.raft_cluster {error.message}", pytrace=False)


def _started(start: Callable[[], RaftCluster]) -> RaftCluster:
    """Turn errors with advice into test failures without a traceback."""
    try:
        return start()
    except OrchestratorError as error:
        hint = f"\n{error.hint}" if error.hint else ""
        pytest.fail(f"the cluster could not be started: {error.message}{hint}", pytrace=False)
