"""The live page of a gateway that needs a token for every request."""

from pathlib import Path

import pytest

from tests.support.certificates import make_certificate
from tests.support.shell import Shell

from .page import LivePage

pytestmark = pytest.mark.processes

YAML = """
base_port: auto
nodes: 3
gateway: {http: auto, tls: {certificate: page.example.pem, key: page.example.key}}
"""


def test_the_page_shows_the_cluster_with_a_token_and_nothing_without(
    browser, tmp_path: Path
) -> None:
    make_certificate(tmp_path, "page.example")
    shell = Shell(tmp_path, YAML)
    try:
        brought = shell.document("up")
        tokens = dict(line.split() for line in Path(brought["tokens"]).read_text().splitlines())
        page = brought["page"]

        with LivePage(browser, f"{page}#token={tokens['admin']}", ignore_https_errors=True) as own:
            own.see("#command", "Select a node")
            own.see("#connection", "live")

        stranger = LivePage(browser, page, ignore_https_errors=True)
        stranger.tab.goto(page)
        stranger.see("#connection", "token needed")
        stranger.see("#summary", "This gateway needs a token")
        stranger.button("Token").click()
        stranger.tab.locator("#token").fill(tokens["read"])
        stranger.button("Use this token").click()
        stranger.see("#summary", "leads in term")
        stranger.see("#command", "Read-only")
        stranger.tab.context.close()
    finally:
        shell.end()
