"""Incidents appear in `logs`, and on a live page that is opened after a crash of the gateway."""

import os
import signal

import pytest

from raftcache import Client
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.waiting import BOUND_S, wait_until

from .page import LivePage

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "base_port: auto\nnodes: 1\ngateway: {http: auto}\n"
INCIDENTS = (
    "alarm started on n1: over_quota",
    "alarm ended on n1: over_quota",
    "n1 has crashed (terminated by SIGKILL)",
    "the gateway has crashed (terminated by SIGKILL)",
)
EVENTS = (
    "alarm started on n1: writes are refused, because the cache is full",
    "alarm ended on n1: the cache is full",
    *INCIDENTS[2:],
)


def await_log(shell, text):
    wait_until(lambda: text in shell("logs", "-n", "1000")[1], text)


def cause_incidents(shell):
    with Client.local(shell.folder, timeout=BOUND_S) as cache:
        for key in "abc":
            cache.set(key, b"v" * 400_000)
    for size, text in zip(("1MiB", "64MiB"), INCIDENTS[:2], strict=True):
        (shell.folder / "cluster.yaml").write_text(f"{YAML}cache: {{max_bytes: {size}}}\n")
        address = shell.document("up")["page"]
        await_log(shell, text)
    for name, text in zip(("n1", "gateway"), INCIDENTS[2:], strict=True):
        os.kill(shell.pids()[name], signal.SIGKILL)
        await_log(shell, text)
    shell.document("wait", "--timeout", f"{BOUND_S}s")
    return address


def test_a_phone_shows_earlier_incidents_the_gateway_and_whole_log_messages(browser, tmp_path):
    phone = {"width": 390, "height": 844}
    with (
        cluster_in(tmp_path, YAML) as shell,
        LivePage(browser, cause_incidents(shell), viewport=phone) as page,
    ):
        for text in EVENTS:
            page.see("#feed .incident", text)
        page.open_tab("Nodes")
        page.see("#nodes tr:has-text('gateway')", "ready")
        page.open_tab("Logs")
        for text in INCIDENTS:
            box = page.see("#logs td", text).bounding_box()
            assert box["x"] + box["width"] <= phone["width"]
