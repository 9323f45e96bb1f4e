"""Both backends behind one interface."""

from typing import Any

import flask
import flask_caching

from raftcache.integrations.django import RaftCache


class Backend:
    """A backend of either framework, with the method names and results that both have."""

    def __init__(self, framework: str, endpoints: Any, **options: Any) -> None:
        self.is_django = framework == "django"
        if self.is_django:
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
    app = flask.Flask(__name__)
    app.config["CACHE_TYPE"] = "raftcache.integrations.flask_caching.RaftCache"
    app.config["CACHE_RAFTCACHE_ENDPOINTS"] = endpoints
    return flask_caching.Cache(app, config=settings)
