"""Determines which cluster `Client.local()` finds during a test.

Processes that a test starts find it through the environment variable that `bin/cluster run` sets,
too.
"""

from __future__ import annotations

import itertools
import os
from typing import TYPE_CHECKING, Any

from raftcache.client.client_key import KEY_VARIABLE
from raftcache.client.discovery import ENDPOINTS_VARIABLE
from raftcache.client.fixture_client import fixture

if TYPE_CHECKING:  # This module is also imported on Windows.
    from .cluster import RaftCluster


class Current:
    """Selects among the running clusters of fixtures."""

    def __init__(self) -> None:
        self._alive: dict[RaftCluster, tuple[int, Any]] = {}
        """The clusters, each with a number and the test that it was started for."""
        self._numbers = itertools.count(1)
        self._test: Any = None
        self._variable = _Variable(ENDPOINTS_VARIABLE)
        self._key = _Variable(KEY_VARIABLE)

    def enter(self, test: Any, *, is_expected: bool) -> None:
        """Record which test runs, and whether a fixture gives it a cluster."""
        self._test = test
        fixture.is_expected = is_expected
        self.choose()

    def begin(self, cluster: RaftCluster) -> None:
        """Record that a fixture uses this cluster."""
        self._alive[cluster] = (next(self._numbers), self._test)
        self.choose()

    def end(self, cluster: RaftCluster) -> None:
        """Record that a fixture has finished with this cluster, which still runs."""
        if self._alive.pop(cluster, (0, None))[0] == fixture.number:
            fixture.disconnect()
        self.choose()

    def choose(self) -> None:
        """Point `Client.local()` at the newest cluster that the current test uses.

        If the test uses no cluster, the newest cluster of any fixture is chosen.
        """
        # pytest sets ``funcargs`` to None when it has left a test, also after Ctrl-C.
        used = (getattr(self._test, "funcargs", None) or {}).values()
        numbers = {
            number: cluster
            for cluster, (number, test) in self._alive.items()
            if test is self._test or any(cluster is value for value in used)
        } or {number: cluster for cluster, (number, _) in self._alive.items()}
        fixture.number = max(numbers, default=0)
        chosen = numbers.get(fixture.number)
        self._variable.set(None if chosen is None else ",".join(chosen.endpoints))
        self._key.set(None if chosen is None else "")


class _Variable:
    """An environment variable that is restored, unless a test has changed it."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._former: str | None = None
        self._own: set[str] = set()
        """All values that were set here."""
        self._is_set = False

    def set(self, value: str | None) -> None:
        found = os.environ.get(self._name)
        if found not in self._own:
            if self._is_set:
                self._is_set = value is not None
                return  # a test has set it
            self._former = found
        self._is_set = value is not None
        if value is not None:
            self._own.add(value)
            os.environ[self._name] = value
        elif self._former is not None:
            os.environ[self._name] = self._former
        else:
            os.environ.pop(self._name, None)
