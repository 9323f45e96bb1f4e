import pytest

from orchestrator.hosting.folder.paths import Paths


@pytest.fixture
def paths(tmp_path):
    """The empty state folder of a cluster."""
    paths = Paths(tmp_path / ".cluster", None)
    paths.make()
    return paths
