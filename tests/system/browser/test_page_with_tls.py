"""The live page of a gateway that needs a token for every request."""

from pathlib import Path

import pytest

from raftcache import Client
from raftcache.common.formats.job_keys import JOBS
from tests.support.certificates import make_certificate
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

from .page import LivePage

pytestmark = pytest.mark.processes

YAML = """
base_port: auto
nodes: 3
gateway: {http: auto, tls: {certificate: page.example.pem, key: page.example.key}}
"""


def change_keys_and_jobs(page: LivePage, shell: Shell) -> None:
    page.see("#command", "Only keys and jobs can be changed")
    assert page.button("Kill the leader").is_disabled()
    assert page.button("Write one key").is_enabled()
    with Client.local(shell.folder, timeout=BOUND_S) as cache:
        page.open_tab("Data")
        page.button("New key").click()
        page.tab.get_by_label("Key", exact=True).fill("written")
        page.button("Save").click()
        page.see("#browser .result", "written is saved")
        cache.queue("mail").put("job")
        cache.delete_range(b"queue/mail/" + JOBS)
        page.open_tab("Queues")
        page.button("Retry all").click()
        page.see("#failed-jobs .result", "Retried 1 job")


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

        with LivePage(browser, f"{page}#token={tokens['write']}", ignore_https_errors=True) as own:
            own.allows_failed_requests = True
            change_keys_and_jobs(own, shell)

        stranger = LivePage(browser, page, ignore_https_errors=True)
        stranger.tab.goto(page)
        stranger.see("#connection", "token needed")
        stranger.see("#summary", "This gateway needs a token")
        stranger.button("Token").click()
        stranger.tab.locator("#token").fill(tokens["read"])
        stranger.button("Use this token").click()
        stranger.see("#summary", "leads in term")
        stranger.see("#command", "Read-only")
        stranger.open_tab("Data")
        stranger.see("#browser .refusal", "needs the role write")
        assert stranger.button("New key").is_disabled()
        stranger.tab.context.close()
    finally:
        shell.end()
