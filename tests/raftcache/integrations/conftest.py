"""Both backends behind one interface."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftcache.client import Client
from raftcache.integrations import connection


class Backend:
    """A backend of either framework, with the method names and results that both have."""

    def __init__(self, framework: str, endpoints: Any, **options: Any) -> None:
        self.is_django = framework == "django"
        pytest.importorskip(framework)
        if self.is_django:
            from raftcache.integrations.django import RaftCache  # noqa: PLC0415

            self.cache: Any = RaftCache(endpoints, {"OPTIONS": options})
            self.prefix = "django::1:"
        else:
            self.cache = flask_cache(endpoints, CACHE_OPTIONS=options).cache
            self.prefix = "flask_cache_"

    def __getattr__(self, name: str) -> Any:
        """Return a method that is the same in both frameworks."""
        names = {"has": "has_key", "inc": "incr", "dec": "decr"} if self.is_django else {}
        return getattr(self.cache, names.get(name, name))

    def get_many(self, keys):
        """Return the values that exist."""
        if self.is_django:
            return self.cache.get_many(keys)
        found = self.cache.get_dict(*keys)
        return {key: value for key, value in found.items() if value is not None}

    def failures_of_set_many(self, values, *arguments):
        """Return the keys that were not stored."""
        keys = self.cache.set_many(values, *arguments)
        return keys if self.is_django else [key for key in values if key not in keys]

    def delete_many(self, keys):
        """Delete values."""
        return self.cache.delete_many(keys) if self.is_django else self.cache.delete_many(*keys)


def flask_cache(endpoints: Any, **settings: Any) -> Any:
    """Return the extension of a Flask application with this backend."""
    app = pytest.importorskip("flask").Flask(__name__)
    app.config["CACHE_TYPE"] = "raftcache.integrations.flask_caching.RaftCache"
    app.config["CACHE_RAFTCACHE_ENDPOINTS"] = endpoints
    return pytest.importorskip("flask_caching").Cache(app, config=settings)


@pytest.fixture(autouse=True)
def _close_connections(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(connection, "TIMEOUT_S", 60.0)  # for a slow host
    yield
    while connection._shared:
        for client in connection._shared.popitem()[1]._clients:
            client.close()


@pytest.fixture(params=["django", "flask_caching"])
def make(request: pytest.FixtureRequest) -> Callable[..., Backend]:
    return lambda endpoints, **options: Backend(request.param, endpoints, **options)


@pytest.fixture
def cache(make: Callable[..., Backend], raft_cluster: Any) -> Backend:
    return make(raft_cluster.endpoints)


@pytest.fixture
def client(raft_cluster: Any) -> Client[bytes]:
    made: Client[bytes] = raft_cluster.client(timeout=60.0)
    return made
