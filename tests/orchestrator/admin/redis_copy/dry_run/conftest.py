import pytest

from ..servers import running_redis
from .sites import limit_memory


@pytest.fixture(scope="module")
def shared_source(tmp_path_factory):
    with running_redis(tmp_path_factory.mktemp("source")) as server:
        yield server


@pytest.fixture
def source(shared_source, tmp_path, monkeypatch):
    """An empty server with the default settings. The current folder has no cluster.yaml."""
    monkeypatch.chdir(tmp_path)
    limit_memory(shared_source, "noeviction", 0)
    shared_source.run("SELECT 0", "FLUSHALL")
    return shared_source
