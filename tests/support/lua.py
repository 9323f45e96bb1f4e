"""Skips the tests of scripts if lupa is not installed.

A test is skipped as soon as its ``Wire`` gets the gateway's refusal of a script. Tests that send
scripts in another way, or that do not read the reply at once, are marked with :data:`needs_lua`.
"""

import pytest

from raftcache.common.system.lua_package import NO_LUA, has_lua

_REFUSAL = f"-ERR {NO_LUA}\r\n".encode()

needs_lua = pytest.mark.skipif(not has_lua(), reason=NO_LUA)


def require_lua() -> None:
    """Skip the test, or the module that is being imported, if there is no Lua."""
    if not has_lua():
        pytest.skip(NO_LUA, allow_module_level=True)


def skip_if_refused(reply: bytes) -> None:
    """Skip the test if this reply says that there is no Lua, and that is true."""
    if reply == _REFUSAL:
        require_lua()
