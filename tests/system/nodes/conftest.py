"""One cluster for all tests that send invalid input, which must not harm it."""

import pytest

from tests.support.nodes import Nodes

from .target import LIMITS, Target


@pytest.fixture
def nodes(tmp_path):
    """Three nodes of the test's own, not started yet."""
    with Nodes(tmp_path) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def targets(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("targets"), limits=LIMITS, stable_leader=True) as nodes:
        nodes.start()
        names = {"leader": nodes.leader(), "follower": nodes.followers()[0]}
        yield {role: Target(nodes, name) for role, name in names.items()}
        nodes.wait_ready()
        nodes.assert_equal_hashes()


@pytest.fixture
def target(request, targets):
    """The node that led at the start, or with the parameter "follower" another one."""
    target = targets[getattr(request, "param", "leader")]
    yield target
    target.assert_unharmed()
