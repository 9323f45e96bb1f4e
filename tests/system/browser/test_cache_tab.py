"""The tab Cache in a browser, with a real cluster."""

import re
from collections.abc import Iterator

import pytest

from raftcache import Client
from tests.support import hidden_problems as hidden
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

from .page import LivePage

pytestmark = pytest.mark.processes

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def cache(shell: Shell) -> Iterator[Client]:
    with Client(shell.document("up")["endpoints"], timeout=BOUND_S) as client:
        client.delete_range(b"")
        yield client
        for prefix in (hidden.SLOW_KEY, ""):  # Together they are too many keys for one request.
            client.delete_range(prefix)


def scans(page: LivePage) -> int:
    return sum("/browser/memory" in url for url in page.requests)


@pytest.mark.usefixtures("cache")
def test_the_tab_reveals_what_is_large_hot_slow_and_stuck(page: LivePage, shell: Shell) -> None:
    with hidden.hidden_problems(shell.document("up")["endpoints"]):
        page.open_tab("Cache")

        page.see("#memory .state", "Measured on")
        assert page.tab.locator("#memory .bar").first.inner_text() == hidden.LARGE_PREFIX
        assert page.tab.locator("#hot .bar").first.inner_text() == hidden.HOT_KEY
        page.see("#slow tbody tr", f"{hidden.SLOW_OP} {hidden.SLOW_KEY}")
        for chart in ("Fill", "Hit ratio"):
            page.find("#cache figcaption", re.compile(rf"{chart}.*\d %")).wait_for()
        page.open_tab("Queues")
        page.see("#queues tr:has(.badge.bad)", hidden.STUCK_QUEUE)
        page.see("#queues .reason", hidden.FAILURE)


def test_a_folder_is_measured_once_and_its_name_is_only_text(page: LivePage, cache: Client) -> None:
    folder = MARKUP.encode() + b"\xff/"
    for key in (folder + b"a:1", folder + b"b:1", b"other"):
        cache.set(key, b"value")
    assert scans(page) == 0
    page.open_tab("Cache")
    page.see("#memory .state", "in 3 keys")

    page.see("#memory .bar button", MARKUP + r"\xff/").click()

    page.see("#memory .state", "in 2 keys")
    assert sorted(page.tab.locator("#memory .bar").all_inner_texts()) == ["a:", "b:"]
    page.button("All keys").click()
    page.open_tab("Nodes")
    page.open_tab("Cache")
    page.see("#memory .state", "in 3 keys")
    assert scans(page) == 2
    cache.delete_range(b"")
    page.button("Measure again").click()
    page.see("#memory .empty", "The cache is empty")


def test_a_long_name_takes_one_line_and_each_list_gives_its_time(
    page: LivePage, cache: Client
) -> None:
    cache.set("x" * 2_000 + "/a", "1")
    page.open_tab("Cache")

    page.see("#memory .bar button", "xxx").click()

    assert page.see("#memory .path button", "xxx").bounding_box()["height"] < 50
    for topic in ("memory", "hot", "slow"):
        page.see(f"#{topic} .state", "As of")


def test_a_measurement_can_be_stopped(page: LivePage) -> None:
    page.tab.route("**/browser/memory*", lambda _: None)  # It is never answered.
    page.open_tab("Cache")
    page.tab.locator("#memory progress").wait_for()

    page.tab.locator("#memory").get_by_role("button", name="Stop").click()

    page.see("#memory .state", "Stopped")
    assert not page.tab.locator("#memory progress").is_visible()
