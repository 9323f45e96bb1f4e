"""A cluster whose Python has neither lupa nor zlib-ng."""

import sysconfig
import venv
from pathlib import Path

import pytest
import redis

from raftcache.common.system.lua_package import NO_LUA
from tests.support.shell import SMALL_LOG, Shell
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

YAML = f"nodes: 1\nbase_port: auto\ngateway: {{redis: auto}}\n{SMALL_LOG}"


@pytest.fixture
def shell(tmp_path):
    venv.create(tmp_path / "venv", symlinks=True)
    [packages] = tmp_path.glob("venv/lib/*/site-packages")
    for installed in Path(sysconfig.get_path("platlib")).iterdir():
        if not installed.name.startswith(("lupa", "zlib_ng")):
            (packages / installed.name).symlink_to(installed)
    shell = Shell(tmp_path, YAML, python=tmp_path / "venv/bin/python")
    yield shell
    shell.end()


def test_only_scripts_are_refused_and_their_error_says_how_to_get_lua(shell):
    started = shell.document("up")

    assert NO_LUA in started["warnings"]
    with redis.Redis.from_url(started["redis"], socket_timeout=BOUND_S) as client:
        for command in (("EVAL", "", 0), ("EVAL_RO", "", 0), ("SCRIPT", "LOAD", "")):
            with pytest.raises(redis.ResponseError, match="install lupa"):
                client.execute_command(*command)
        transaction = client.pipeline().sadd("a", 1, 2).sadd("b", 2, 3).sinterstore("c", "a", "b")
        assert transaction.execute() == [2, 2, 1]
        assert client.sunionstore("d", "b", "c") == 2


def test_a_scenario_that_needs_scripts_is_refused(shell):
    assert shell.document("chaos", "run", "redis-jobs", code=78)["hint"] == NO_LUA
