"""The tests of a module share a gateway."""

import pytest

from raftcache.gateway.redis.scripts.forecast import Forecast


@pytest.fixture(autouse=True)
def _no_holds_for_earlier_conflicts(monkeypatch):
    monkeypatch.setattr(Forecast, "take_contended", lambda *_: [])
