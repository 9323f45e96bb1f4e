"""The writes of the live page, and what their counters say."""

import contextlib
import re

import pytest

from raftcache.client import Client, Set
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S, wait_until

from .page import LivePage

pytestmark = pytest.mark.processes
PREFIX = "live-page/"


def counter(page, name):
    return int(page.text(f'#proof [data-counter="{name}"] b').replace(",", ""))


def switch(page):
    return page.tab.get_by_role("switch", name="Send writes")


def acknowledged(page, more):
    """Wait for more acknowledged writes."""
    wanted = counter(page, "acknowledged") + more
    wait_until(lambda: counter(page, "acknowledged") >= wanted, "writes are acknowledged")


def stop(page):
    switch(page).uncheck()
    page.see("#proof .note", "The keys ")


def client(shell):
    return Client.local(shell.folder, timeout=BOUND_S, exactly_once=False)


@pytest.fixture(scope="module")
def small(browser, tmp_path_factory):
    """Return a small cache whose gateway keeps its address when the cluster is replaced."""
    made = Shell(tmp_path_factory.mktemp("proof"), "")
    yaml = "nodes: 1\ncache: {max_bytes: 4MiB}\ngateway: {http: auto}\n"
    (made.folder / "cluster.yaml").write_text(f"base_port: {made.reserve_ports()}\n{yaml}")
    yield made
    made.end()


@contextlib.contextmanager
def writing(browser, shell):
    """Yield a page that sends writes. The browser may report requests that fail."""
    with LivePage(browser, shell.document("up")["page"]) as page:
        switch(page).check()
        acknowledged(page, 3)
        yield page
        page.allows_failed_requests = True


def test_no_write_is_lost_in_a_failover_and_the_keys_are_deleted(browser, shell):
    with writing(browser, shell) as page, client(shell) as cache:
        leader = page.leader()
        assert shell("kill", leader)[0] == 0
        acknowledged(page, 3)
        assert shell("start", leader)[0] == 0
        stop(page)

        assert counter(page, "lost") == 0
        numbers = re.findall(r"([\d,]+) (?:not )?read back", page.text("#proof .note"))
        assert sum(int(one.replace(",", "")) for one in numbers) == counter(page, "acknowledged")
        assert re.fullmatch(r"[\d.,]+\sm?s", page.text('[data-counter="pause"] b'))
        wait_until(lambda: cache.count(PREFIX) == 0, "the keys are deleted")


@pytest.mark.parametrize("verb", ["write", "read"])
def test_writes_go_on_while_a_request_waits_and_are_not_taken_for_lost(browser, small, verb):
    """Otherwise a leader that is cut off at that moment would get none."""
    with writing(browser, small) as page:
        held, overlapping = [], []
        page.tab.route(
            f"**/proof/{verb}", lambda route: held.append((route, route.fetch())), times=1
        )
        page.tab.on("requestfinished", lambda request: held and overlapping.append(request))

        def has_overlapped():
            page.text("#proof .note")  # Playwright handles events only during its calls.
            return any('"overlaps":2' in (request.post_data or "") for request in overlapping)

        wait_until(has_overlapped, "later writes are answered")
        [(route, response)] = held
        route.fulfill(response=response)
        acknowledged(page, 3)
        stop(page)

        assert counter(page, "lost") == 0


def test_full_disks_refuse_the_writes_like_those_of_any_client(browser, shell):
    with writing(browser, shell) as page:
        try:
            assert shell("disk", "all", "--full")[0] == 0
            page.see("#proof .note", "no_space")
            page.see("#verdict-word", "Outage")
        finally:
            assert shell("heal")[0] == 0
        acknowledged(page, 3)
        stop(page)

        assert counter(page, "lost") == 0


@pytest.mark.parametrize("command", ["down", "kill gateway"])
def test_the_advice_of_a_disconnected_page_works(browser, small, command):
    with LivePage(browser, small.document("up")["page"]) as page:
        page.allows_failed_requests = True
        assert small(*command.split())[0] == 0

        advice = page.see("#summary", "If it is down").inner_text().split('"')[1]

        assert small(*advice.split()[1:])[0] == 0
        page.see("#summary", "leads in term")


def test_one_write_is_replayed_in_four_steps(browser, shell):
    with LivePage(browser, shell.document("up")["page"]) as page:
        page.tab.evaluate("""() => {
            window.captions = new Set();
            const note = () => captions.add(document.getElementById("caption").textContent);
            new MutationObserver(note).observe(document.getElementById("caption"),
                { childList: true, characterData: true, subtree: true });
        }""")

        def replay():
            """On a busy host, the write may fail, or the browser may skip a caption."""
            page.button("Write one key").click()
            page.button("Write one key").click(trial=True)  # It waits for the end.
            return "4 of 4. Answered" in str(page.tab.evaluate("[...captions]"))

        wait_until(replay, "the write is replayed")

        assert (counter(page, "acknowledged") > 0, counter(page, "lost")) == (True, 0)
        page.allows_failed_requests = True


def test_a_full_cache_loses_nothing_and_hides_no_loss(browser, small):
    with writing(browser, small) as page, client(small) as cache:
        for turn in range(4):
            cache.batch([Set(f"{turn}/{n}", bytes(10_000), ttl=600) for n in range(300)])
            acknowledged(page, 3)
        assert cache.status()["counts"]["evictions"] > 0
        assert counter(page, "lost") == 0

        def lose_a_write():
            cache.delete_range(PREFIX)
            acknowledged(page, 1)
            return counter(page, "lost") > 0

        wait_until(lose_a_write, "a missing key is noticed")
        stop(page)


@pytest.mark.parametrize("is_restored", [False, True], ids=["wiped", "restored"])
def test_writes_are_shown_as_lost_when_the_cluster_is_replaced(browser, small, is_restored):
    with writing(browser, small) as page:
        assert small("snapshot", "save", "saved", "--force")[0] == 0
        acknowledged(page, 3)
        assert small("down", "--wipe")[0] == 0
        page.see("#proof .note", "the gateway does not answer")
        before = counter(page, "acknowledged")
        assert counter(page, "lost") == 0
        assert not is_restored or small("snapshot", "restore", "saved")[0] == 0
        assert small("up")[0] == 0

        page.see('#proof .tile.bad[data-counter="lost"]', "lost")
        acknowledged(page, 3)
        stop(page)

        assert 0 < counter(page, "lost") <= before


def test_each_page_has_its_own_keys_which_are_deleted_when_it_is_left(browser, small):
    with (
        writing(browser, small) as first,
        writing(browser, small) as second,
        client(small) as cache,
    ):
        prefixes = [
            page.see("#proof .note", "Keys: ").inner_text().split()[-1] for page in (first, second)
        ]
        assert prefixes[0] != prefixes[1]

        second.tab.goto("about:blank")

        wait_until(lambda: cache.count(prefixes[1]) == 0, "the keys are deleted")
        acknowledged(first, 3)
        stop(first)
        assert counter(first, "lost") == 0


def test_without_a_gateway_the_keys_end_and_do_not_count_as_lost(browser, small):
    with writing(browser, small) as page, client(small) as cache:
        page.tab.route("**/proof/*", lambda route: route.abort())

        def is_clean():
            return "does not answer" in page.text("#proof .note") and cache.count(PREFIX) == 0

        wait_until(is_clean, "the session ends")
        page.tab.unroute("**/proof/*")
        acknowledged(page, 3)
        stop(page)

        assert counter(page, "lost") == 0
