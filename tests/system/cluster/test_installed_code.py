"""A cluster runs on another build of Python, and a gateway keeps the code that it started with."""

import py_compile
import shutil
import urllib.request

import pytest

from tests.support.paths import ROOT
from tests.support.programs import newest_python
from tests.support.redis_gateway import Wire
from tests.support.shell import SMALL_LOG, Shell
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

YAML = f"""\
base_port: auto
gateway: {{http: auto, redis: auto}}
cache: {{never_evict: [0]}}
{SMALL_LOG}"""
SCRIPT = ("EVAL", "return redis.call('incrby', KEYS[1], cjson.decode('1'))", 1, "count")


@pytest.fixture
def code(tmp_path):
    """Return a folder with a copy of the source."""
    for package in ("raftcache", "orchestrator"):
        shutil.copytree(ROOT / package, tmp_path / "code" / package)
    return tmp_path / "code"


def connect(shell):
    return Wire(int(shell.remembered()["redis"].rpartition(":")[2]))


def get(shell, path):
    url = f"http://{shell.remembered()['gateway']}{path}"
    with urllib.request.urlopen(url, timeout=BOUND_S) as response:
        return response.read()


def test_scripts_and_a_failover_work_on_the_newest_python_of_conda_forge(tmp_path, code):
    shell = Shell(tmp_path, YAML, root=code, python=newest_python())
    try:
        shell.document("up")
        with connect(shell) as wire:
            assert wire.ask(*SCRIPT) == b":1\r\n"
            shell.document("kill", "leader")
            assert wire.ask(*SCRIPT) == b":2\r\n"
        assert b"raftcache_redis_" in get(shell, "/metrics")
    finally:
        shell.end()


def test_a_running_gateway_needs_none_of_its_installed_files(tmp_path, code):
    shell = Shell(tmp_path, f"{YAML}nodes: 1\n", root=code)
    try:
        shell.document("up")
        shutil.rmtree(code / "raftcache")
        (code / "raftcache").mkdir()
        modes = py_compile.PycInvalidationMode
        for name, mode in {"__init__": modes.TIMESTAMP, "version": modes.UNCHECKED_HASH}.items():
            module = code / f"raftcache/{name}.py"
            module.write_text("raise SystemExit('another release')")
            py_compile.compile(module, invalidation_mode=mode)

        with connect(shell) as wire:
            assert wire.ask(*SCRIPT) == b":1\r\n"
        for path in ("/", "/metrics", "/api/v1/cluster"):
            assert get(shell, path)
    finally:
        shell.root = ROOT
        shell.end()


def test_programs_start_after_the_state_has_left_the_folder_with_the_code(tmp_path, code):
    shell = Shell(code, f"{YAML}nodes: 1\n", root=code)
    try:
        shell.document("up")
        state = code / ".cluster"
        state.symlink_to(state.rename(tmp_path / "disk"))

        shell.document("restart", "n1")
        shell.document("down")
        shell.document("up")
    finally:
        shell.end()
