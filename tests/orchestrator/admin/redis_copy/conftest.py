import pytest

from orchestrator.admin.data.redis_copy.address import PASSWORD_VARIABLES

from .servers import running_redis


@pytest.fixture(autouse=True)
def without_passwords(monkeypatch):
    for name in PASSWORD_VARIABLES:
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def source(tmp_path_factory):
    with running_redis(tmp_path_factory.mktemp("source"), "--databases", "20") as server:
        yield server


@pytest.fixture
def target(tmp_path_factory):
    with running_redis(tmp_path_factory.mktemp("target")) as server:
        yield server
