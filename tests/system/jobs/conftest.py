"""Most job libraries send Lua scripts."""

import pytest

from tests.support.lua import require_lua


@pytest.fixture(scope="module", autouse=True)
def _lua():
    require_lua()
