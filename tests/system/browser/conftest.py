"""A real cluster with a gateway, and a real browser that watches for errors."""

import shutil
from collections.abc import Iterator

import pytest

from tests.support.programs import package, program
from tests.support.shell import Shell

from .page import LivePage

YAML = """\
base_port: auto
nodes: 3
gateway: {http: auto}
chaos: {enabled: true}
cache: {never_evict: [15]}
"""
ARGUMENTS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--no-first-run",
]
"""Chromium itself looks for updates; tests need no network."""


@pytest.fixture(scope="package")
def browser():
    """Return Chromium. It ends before other tests: an event loop runs as long as Playwright."""
    # The headless shell has the same engine, but builds no toolbar for each window.
    installed = shutil.which("chromium-headless-shell") or shutil.which("chromium-browser")
    found = installed or program("chromium", "system")
    with package("playwright.sync_api", "python").sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=found, args=ARGUMENTS)
        yield browser
        browser.close()


@pytest.fixture(scope="package")
def shell(browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """Return the command line of a cluster that is up."""
    made = Shell(tmp_path_factory.mktemp("live"), YAML)
    assert made("up")[0] == 0
    yield made
    made.end()


@pytest.fixture
def page(browser, shell: Shell) -> Iterator[LivePage]:
    """Return the page with the token, of a cluster without faults."""
    address = shell.document("up")["page"]
    with LivePage(browser, address) as page:
        yield page
