"""What type checkers and error messages tell a user about the public classes."""

import asyncio
import inspect
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftcache import client, errors
from raftcache.client import recipes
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


@pytest.mark.parametrize("name", [name for name, one in PUBLIC.items() if inspect.isclass(one)])
def test_methods_are_named_after_public_classes(name):
    kind = PUBLIC[name]
    owners = {
        method.__qualname__.partition(".")[0]
        for member, method in inspect.getmembers(kind, inspect.isfunction)
        if not member.startswith("_") or (member == "__init__" and "Namespace" not in name)
    }

    assert owners <= {*PUBLIC}


def test_wrong_argument_names_the_class_that_was_called(dead_endpoint):
    async def main():
        async with client.AsyncClient(dead_endpoint) as cache:
            for method in (cache.set, cache.add, cache.namespace("n/").set):
                with pytest.raises(TypeError, match=rf"^AsyncClient\.{method.__name__}\(\) got"):
                    await method("k", "v", ex=1)

    asyncio.run(main())
    with client.Client(dead_endpoint) as cache:
        for call, name in [
            (lambda: cache.set("k", "v", ex=1), "Client.set"),
            (lambda: cache.pipeline().get(), "Pipeline.get"),
            (lambda: recipes.Lock(cache), "Lock.__init__"),
            (lambda: recipes.Semaphore(cache, "s", 2).acquire(blocking=False), "Semaphore.acquire"),
        ]:
            with pytest.raises(TypeError, match=rf"^{name}\(\)"):
                call()


def test_package_exports_every_error():
    names = {
        error.__name__
        for error in vars(errors).values()
        if isinstance(error, type) and issubclass(error, errors.RequestError)
    }
    assert names | {"RaftCacheError"} <= set(client.__all__)
    assert all(hasattr(client, name) for name in client.__all__)
