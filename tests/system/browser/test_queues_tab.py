"""The live page's Queues tab in a browser, with a real cluster."""

from collections.abc import Iterator
from contextlib import suppress

import pytest

from raftcache import Client
from raftcache.common.formats.job_keys import JOBS
from raftcache.gateway.live.jobs import CHANGED_AT_ONCE, ROWS
from raftcache.node.inspection import REASONS_SHOWN
from tests.support.job_keys import push_job
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S, wait_until

from .page import LivePage

pytestmark = pytest.mark.processes

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def cache(shell: Shell) -> Iterator[Client]:
    with Client(shell.document("up")["endpoints"], timeout=BOUND_S) as client:
        client.delete_range(b"")
        yield client
        client.delete_range(b"")


def test_failed_jobs_are_read_retried_and_discarded(page: LivePage, cache: Client) -> None:
    queue = cache.namespace(b"\xff:").queue(MARKUP, max_attempts=2)
    queue.put_many([MARKUP, "second", "third"])
    for _ in range(6):
        with suppress(OSError), queue.get():
            raise OSError(MARKUP)

    page.see("#verdict button", "3 failed jobs").click()

    first = page.see("#failed-jobs li", "ID 1")
    assert first.locator("p").all_inner_texts() == [MARKUP, f"OSError: {MARKUP}"]
    assert "2 attempts" in first.inner_text()
    page.button("Discard job 1").click()
    page.button("Cancel").click()
    page.button("Retry job 2").click()
    page.see("#failed-jobs .result", f"Retried 1 job of {MARKUP} in \\xff:.")
    page.button("Discard job 3").click()
    page.button("Discard").click()
    page.see("#verdict button", "1 failed job")
    assert ([job.id for job in queue.failed()], queue.stats().waiting) == ([1], 1)


def test_jobs_that_can_be_lost_have_a_warning(page: LivePage, cache: Client) -> None:
    push_job(cache, b"redis/0/taskiq")

    page.see("#verdict button", "Jobs at risk").click()

    page.see("#job-warning", "never_evict: [0")
    page.see("body", "The queues of database 0 are not listed")
    cache.delete(b"redis/0/taskiq")
    page.tab.locator("#warning-badge").wait_for(state="hidden")


def test_the_failed_jobs_of_a_library_are_counted(page: LivePage, cache: Client) -> None:
    push_job(cache, b"redis/15/celery")
    # At first, the page may show the counts of an earlier test, which contain the same words.
    wait_until(lambda: page.text("dd[data-field=queues]") == "1 waiting", "the job is counted")

    push_job(cache, b"redis/15/resque:failed")

    page.see("dd[data-field=queues]", "1 waiting, 1 failed")
    page.see("#verdict button", "1 failed job").click()
    page.see("#all-queues .badge.bad", "1")
    assert page.tab.locator("#failed-jobs").is_hidden()


def test_many_jobs_have_pages_and_are_discarded_together(page: LivePage, cache: Client) -> None:
    queue = cache.queue("mail")
    queue.put_many(["job"] * (CHANGED_AT_ONCE + 5))
    cache.delete_range(b"queue/mail/" + JOBS)
    queue.put("waits")
    page.open_tab("Queues")

    page.tab.locator("#failed-jobs").get_by_role("button", name="Next").click()
    page.see("#failed-jobs li:first-child", f"ID {ROWS + 1}")
    page.button("Discard all").click()
    page.button("Discard").click()

    page.see("#failed-jobs .result", f"Discarded {CHANGED_AT_ONCE + 5} jobs of mail.")
    page.see("#failed-jobs", "No native queue has failed jobs.")
    page.tab.locator("#failed-badge").wait_for(state="hidden")
    assert (queue.stats().waiting, queue.stats().failed) == (1, 0)


def fail_jobs(cache: Client, name: str, count: int) -> None:
    cache.queue(name).put_many(["job"] * count)
    cache.delete_range(b"queue/%b/%b" % (name.encode(), JOBS))


def test_only_the_viewer_selects_another_queue(page: LivePage, cache: Client) -> None:
    fail_jobs(cache, "mail", 3)
    fail_jobs(cache, "other", 2)
    page.open_tab("Queues")
    page.see("#failed-jobs .state", "3 jobs in the queue mail")

    with page.holding("browser/queues"):
        page.button("Retry all").click()
        page.see("#failed-jobs .result", "Retried 3 jobs of mail.")
        assert page.button("Retry all").is_disabled(), "the list still shows the retried jobs"

    page.see("#failed-jobs", "The queue mail has no failed jobs.")
    assert page.button("Retry all").is_hidden()
    assert cache.queue("other").stats().failed == 2
    page.button("Show 2 jobs of other").click()
    page.button("Retry all").click()
    page.see("#failed-jobs .result", "Retried 2 jobs of other.")


def test_the_buttons_wait_for_the_jobs_of_a_selected_queue(page: LivePage, cache: Client) -> None:
    fail_jobs(cache, "mail", 3)
    fail_jobs(cache, "other", 2)
    page.open_tab("Queues")
    page.see("#failed-jobs .state", "3 jobs in the queue mail")

    with page.holding("browser/failed-jobs?*"):
        page.button("2 failed in other").click()
        assert page.button("Retry all").is_disabled(), "it would retry the jobs of mail"

    page.button("Retry all").click()
    page.see("#failed-jobs .result", "Retried 2 jobs of other.")


def test_a_double_click_retries_one_job(page: LivePage, cache: Client) -> None:
    fail_jobs(cache, "mail", 3)
    page.open_tab("Queues")

    page.button("Retry job 1").click()
    page.see("#failed-jobs li:first-child", "ID 2")
    page.button("Retry job 2").evaluate(
        "(button) => button.dispatchEvent(new MouseEvent('click', { detail: 2 }))"
    )
    page.button("Retry job 3").click()

    page.see("#failed-jobs .state", "1 job in the queue mail")
    assert [job.id for job in cache.queue("mail").failed()] == [2]


def test_a_job_that_fails_after_the_question_is_kept(page: LivePage, cache: Client) -> None:
    queue = cache.queue("mail")
    queue.put_many(["fails later", "has failed"])
    later, earlier = cache.keys(b"queue/mail/" + JOBS)
    cache.delete(earlier)
    page.open_tab("Queues")

    page.button("Discard all").click()
    page.see("#confirm-text", "1 failed job of mail will be deleted")
    cache.delete(later)
    page.button("Discard").click()

    page.see("#failed-jobs .result", "Discarded 1 job of mail.")
    page.see("#failed-jobs li", "fails later")


def test_a_page_without_the_token_only_reads_jobs(browser, page: LivePage, cache: Client) -> None:
    cache.queue("mail").put("job")
    cache.delete_range(b"queue/mail/" + JOBS)

    with LivePage(browser, page.address.partition("#")[0]) as reader:
        reader.open_tab("Queues")

        reader.see("#failed-jobs li", "attempts unknown")
        reader.see("#failed-jobs .refusal", "Read-only")
        assert reader.tab.locator("#failed-jobs .action:enabled").count() == 0
        reader.errors.clear()  # The browser reports that the gateway has refused the commands.


def test_the_tab_says_if_some_errors_of_a_queue_are_left_out(page: LivePage, cache: Client) -> None:
    for name, errors in (("complete", REASONS_SHOWN), ("partial", REASONS_SHOWN + 1)):
        queue = cache.queue(name, max_attempts=1)
        queue.put_many(["job"] * errors)
        for number in range(errors):
            with suppress(KeyError), queue.get():
                raise KeyError(number)

    page.open_tab("Queues")

    page.see("#queues .reason", "partial (not all errors are counted)")
    assert page.find("#queues .reason", "not all errors").count() == 1


def test_many_queues_scroll_and_errors_cannot_reorder_text(page: LivePage, cache: Client) -> None:
    for number in range(80):
        cache.queue(f"q{number}").put("job")
    queue = cache.queue("mail", max_attempts=1)
    queue.put("job")
    with suppress(OSError), queue.get():
        raise OSError("a\u202eb\x1b")

    page.open_tab("Queues")

    page.see("#failed-jobs .error", "a\\xe2\\x80\\xaeb\\x1b")
    page.see("#all-queues td", "q79")
    assert page.tab.locator("#all-queues").bounding_box()["height"] < 768


def test_a_queue_without_a_worker_comes_first(page: LivePage, cache: Client, shell: Shell) -> None:
    page.tab.set_viewport_size({"width": 390, "height": 664})
    queue = cache.queue(MARKUP)
    queue.put_many(["job"] * 3)
    problem = f"{MARKUP}: 3 jobs, no job taken for "

    page.see("#verdict.warn #problems", problem)
    wait_until(lambda: shell("status")[1].startswith(problem), "status begins with the queue")
    assert shell.status("ok")["ok"]
    page.open_tab("Queues")
    page.see("#all-queues tr", "no job taken")
    assert page.tab.locator("#all-queues").bounding_box()["y"] < 200

    page.open_tab("Cluster")
    queue.clear()
    page.see("#verdict.good", "OK")
