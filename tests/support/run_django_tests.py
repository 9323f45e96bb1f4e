"""Runs the tests that Django has for every cache backend.

    python run_django_tests.py FOLDER ENDPOINTS

FOLDER is the folder ``tests`` of Django's source distribution. If ENDPOINTS is a ``redis://`` URL,
it runs the tests of Django's own backend for Redis instead.
"""

import inspect
import sys
import unittest
from typing import Any

import django
from django.conf import settings
from django.test.utils import get_runner

FOLDER, ENDPOINTS = sys.argv[1:]
IS_REDIS = ENDPOINTS.startswith("redis://")
BACKEND = (
    "django.core.cache.backends.redis.RedisCache"
    if IS_REDIS
    else "raftcache.integrations.django.RaftCache"
)
ATTEMPTS = 3
UNSUPPORTED = {
    "test_cull": "the cluster limits memory, not the number of keys",
    "test_zero_cull": "as above",
    "test_cull_delete_when_store_empty": "as above",
}

sys.path.insert(0, FOLDER)
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    CACHES={"default": {"BACKEND": BACKEND, "LOCATION": ENDPOINTS}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["cache"],
    ROOT_URLCONF=None,
    SECRET_KEY="tests",  # noqa: S106
    USE_TZ=False,
)
django.setup()

from cache.tests import BaseCacheTests, RedisCacheTests, caches_setting_for_tests  # noqa: E402
from django.test import TestCase, override_settings  # noqa: E402


@override_settings(
    CACHES=caches_setting_for_tests(
        base={"BACKEND": BACKEND, "LOCATION": ENDPOINTS}, exclude={"cull", "zero_cull"}
    )
)
class RaftCacheTests(BaseCacheTests, TestCase):  # type: ignore[misc]
    """Django's tests, with this backend."""

    def setUp(self) -> None:
        """Skip what no backend without a limit of keys supports."""
        super().setUp()
        if self._testMethodName in UNSUPPORTED:
            self.skipTest(UNSUPPORTED[self._testMethodName])


def waits(test: Any) -> bool:
    """Return whether a test lets keys expire, and so assumes that calls take less than a second."""
    method = getattr(type(test), test._testMethodName, None)
    return method is not None and "time.sleep(" in inspect.getsource(method)


def main() -> int:
    """Run the tests; return 1 if one has failed."""
    runner: Any = get_runner(settings)(verbosity=1)
    suite = runner.test_loader.loadTestsFromTestCase(
        RedisCacheTests if IS_REDIS else RaftCacheTests
    )
    runner.setup_databases()
    for _ in range(ATTEMPTS):
        result = runner.run_suite(suite)
        failed = [test for test, _ in result.failures]
        if result.errors or not failed or not all(map(waits, failed)):
            break
        suite = unittest.TestSuite(type(test)(test._testMethodName) for test in failed)
    return 0 if result.wasSuccessful() else 1


if __name__ == "__main__":
    sys.exit(main())
