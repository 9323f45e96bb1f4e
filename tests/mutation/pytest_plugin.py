"""A pytest plugin that plants a bug before any test is imported.

Use it with ``pytest -p tests.mutation.pytest_plugin``.
"""

import os

import pytest

from .bug import Planted
from .catalogue import bug_named

BUG_VARIABLE = "RAFTCACHE_PLANTED_BUG"
"""The environment variable with the bug's name."""


def pytest_configure(config: pytest.Config) -> None:
    """Plant the bug. It is never removed: the process ends with the session."""
    del config
    if name := os.environ.get(BUG_VARIABLE):
        Planted(bug_named(name))
