"""A real cluster with a gateway, and a real browser that watches for errors."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.orchestrator.shell import Shell

from .page import LivePage

if TYPE_CHECKING:
    from playwright.sync_api import Browser

YAML = "base_port: auto\nnodes: 3\ngateway: {http: auto}\nchaos: {enabled: true}\n"
HAVE_TO = "RAFTCACHE_TEST_BROWSER"
ARGUMENTS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--no-first-run",
]
"""Chromium itself looks for updates; tests need no network."""


def _miss(what: str) -> None:
    """Skip the tests, or fail where they must run."""
    message = f"{what} is not installed: run `sh tests/browser/install.sh`"
    if os.environ.get(HAVE_TO) == "required":
        pytest.fail(message)
    pytest.skip(message)


@pytest.fixture(scope="package")
def browser() -> "Iterator[Browser]":
    """Return Chromium. It ends before other tests: an event loop runs as long as Playwright."""
    found = shutil.which("chromium") or shutil.which("chromium-browser")
    if found is None:
        _miss("Chromium")
    try:
        from playwright.sync_api import sync_playwright  # noqa: PLC0415 - it may be missing
    except ImportError:
        _miss("Playwright")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=found, args=ARGUMENTS)
        yield browser
        browser.close()


@pytest.fixture(scope="package")
def shell(browser: "Browser", tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """Return the command line of a cluster that is up."""
    made = Shell(tmp_path_factory.mktemp("live"), YAML)
    assert made("up")[0] == 0
    yield made
    made.end()


@pytest.fixture
def page(browser: "Browser", shell: Shell) -> Iterator[LivePage]:
    """Return the page with the token, of a cluster without faults."""
    address = shell.document("up")["page"]
    with LivePage(browser, address) as page:
        yield page


@pytest.fixture
def downloads(tmp_path: Path) -> Path:
    """Return a folder for saved files."""
    return tmp_path
