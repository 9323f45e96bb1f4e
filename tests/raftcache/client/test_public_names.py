"""What type checkers and error messages tell a user about the public classes."""

import importlib
import inspect
import os
import pkgutil
import shutil
import subprocess
import sys
from pathlib import Path
from typing import get_type_hints

import pytest

import raftcache
from raftcache import client, errors
from raftcache.client import recipes
from raftcache.client.recipes.call_names import value_form
from tests.released.pickles import public_objects
from tests.support.paths import ROOT
from tests.support.programs import program

PROGRAM = Path(__file__).with_name("typed_program.py")
PUBLIC = {name: getattr(module, name) for module in (client, recipes) for name in module.__all__}


def check(*command):
    environment = {**os.environ, "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # no look for updates
    done = subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_types_are_exact_in_mypy(tmp_path):
    check(
        sys.executable, "-m", "mypy", "--strict", "--config-file=", shutil.copy(PROGRAM, tmp_path)
    )


@pytest.mark.slow
def test_types_are_exact_in_pyright():
    check(program("pyright", "python"), "--pythonpath", sys.executable, PROGRAM)


@pytest.mark.completeness
def test_package_exports_every_error():
    names = {
        error.__name__
        for error in vars(errors).values()
        if isinstance(error, type) and issubclass(error, errors.RequestError)
    }
    assert names | {"RaftCacheError"} <= set(client.__all__)
    assert all(hasattr(client, name) for name in client.__all__)


def test_every_error_that_the_client_defines_is_a_raft_cache_error():
    modules = pkgutil.walk_packages(client.__path__, "raftcache.client.")
    defined = {
        kind
        for module in [errors, *(importlib.import_module(found.name) for found in modules)]
        for _, kind in inspect.getmembers(module, inspect.isclass)
        if issubclass(kind, BaseException)
        and kind.__module__.startswith(("raftcache.client", "raftcache.errors"))
    }

    assert {client.NoLocalCluster, recipes.LeaseLost} < defined
    assert [kind for kind in defined if not issubclass(kind, errors.RaftCacheError)] == []


def test_every_public_class_has_its_source_and_its_annotations():
    for kind in filter(inspect.isclass, public_objects().values()):
        assert f"class {kind.__name__}" in inspect.getsource(kind)
        get_type_hints(kind)


@pytest.mark.completeness
def test_the_top_package_exports_every_public_error():
    for name, kind in PUBLIC.items():
        if inspect.isclass(kind) and issubclass(kind, Exception):
            assert getattr(raftcache, name) is kind


def test_importing_an_error_does_not_import_the_client():
    code = "import sys; from raftcache import Timeout; assert 'raftcache.client' not in sys.modules"
    check(sys.executable, "-c", code)


def test_cached_calls_keep_the_keys_that_released_clients_invalidate():
    assert value_form(client.Fence) == "raftcache.client.requests.records.Fence"
