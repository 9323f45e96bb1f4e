"""The tabs Data and Locks of the live page."""

import re
from pathlib import Path

import pytest

from raftcache.client import Client, Set
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec
from raftcache.store.collections.actions import Push
from tests.support.job_keys import push_job
from tests.support.sample_collections import ACTIONS, write
from tests.support.waiting import BOUND_S, wait_until

from .page import LivePage

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def opened(browser, shell):
    with LivePage(browser, shell.document("up")["page"]) as page:
        yield page
        page.allows_failed_requests = True


@pytest.fixture
def cache(shell):
    with Client.local(shell.folder, timeout=BOUND_S, session_ttl=600) as client:
        client.delete_range(b"")
        yield client
        client.delete_range(b"")


@pytest.fixture
def page(opened, cache):
    """Return the page with the tab Data, loaded anew."""
    opened.tab.unroute_all()
    opened.tab.reload()
    opened.open_tab("Data")
    return opened


def button(page, name):
    return page.tab.locator("#browser").get_by_role("button", name=name, exact=True)


def field(page, name):
    return page.tab.locator("#browser").get_by_label(name, exact=True)


def row(page, name):
    return page.tab.locator(
        "#browser tr", has=page.tab.get_by_role("button", name=name, exact=True)
    )


def open_key(page, name):
    button(page, "All keys").click()  # It refreshes the list at once.
    button(page, name).click()
    page.tab.locator("#browser").get_by_role("heading", name=name, exact=True).wait_for()


def save(page, result="is saved"):
    button(page, "Save").click()
    page.see("#browser .editor .result", result)


def replace(page, old, new):
    value = field(page, "Value")
    assert old in value.input_value()
    value.fill(value.input_value().replace(old, new, 1))


def answer(page, label):
    page.tab.locator("#confirm").get_by_role("button", name=label, exact=True).click()


def test_saving_without_a_change_writes_nothing(page, cache):
    values = {
        "binary": bytes(range(256)),
        "lines": b"\xef\xbb\xbfone\r\ntwo\nthree\r",
        "json": b'{"n":12345678901234567890, "n":1.0}',
        "empty": b"",
    }
    revisions = {key: cache.set(key, value, ttl=3_600) for key, value in values.items()}

    for key in values:
        open_key(page, key)
        for view in ("Hex", "JSON", "Text"):
            button(page, view).click()
        save(page, "no changes")

    assert {key: cache.get_record(key).mod_rev for key in values} == revisions


def test_an_edit_changes_only_what_was_edited(page, cache):
    large = bytes(range(256)) * 4_096
    cases = {
        "lines": (b"\xef\xbb\xbfone\r\ntwo\nthree\r", "two", "2", b"two", b"2"),
        "json": (
            b'{"n":12345678901234567890,\t"s":"\\u00e9", "v":1.0}\n',
            "1.0",
            "2.50",
            b"1.0",
            b"2.50",
        ),
        "large": (large, "01 02", "ff", b"\x01\x02", b"\xff"),
    }
    for key, (value, shown, typed, old, new) in cases.items():
        cache.set(key, value, ttl=3_600, bind=True)
        open_key(page, key)

        replace(page, shown, typed)
        save(page)

        record = cache.get_record(key)
        assert record.value == value.replace(old, new, 1)
        assert (0 < record.ttl < 3_600, record.session) == (True, cache.session().id)


def test_a_time_to_live_changes_only_on_request(page, cache):
    def hits():
        return sum(cache.status(one.client)["counts"]["hits"] for one in cache.members())

    cache.set("sliding", "1", ttl=600, sliding=True)
    before = hits()
    open_key(page, "sliding")
    assert hits() == before, "a hit would extend it"

    replace(page, "1", "2")
    field(page, "Time to live").fill("2h")
    save(page)

    [item] = cache.range("sliding").items
    assert (item.value, 600 < item.ttl <= 7_200) == (b"2", True)
    field(page, "Time to live").fill("soon")
    save(page, "such as 30s")
    field(page, "Time to live").fill("never")
    save(page)
    assert (cache.get_record("sliding").ttl, cache.get_record("sliding").mod_rev) == (
        None,
        item.mod_rev,
    )


def test_a_change_of_another_client_is_not_overwritten(page, cache):
    cache.set("shared", "first")
    open_key(page, "shared")
    replace(page, "first", "mine")
    cache.set("shared", "theirs")

    save(page, "Not saved")

    assert (cache.get("shared"), field(page, "Value").input_value()) == (b"theirs", "mine")
    button(page, "Reload").click()
    answer(page, "Discard")
    wait_until(lambda: field(page, "Value").input_value() == "theirs", "the new value is shown")


@pytest.mark.parametrize("change", [Client.set, push_job], ids=["string", "list"])
def test_a_change_of_another_client_is_not_deleted(page, cache, change):
    change(cache, b"shared", b"first")
    open_key(page, "shared")
    button(page, "Delete").click()
    change(cache, b"shared", b"theirs")

    answer(page, "Delete")

    page.see("#browser .editor .result", "Not deleted: shared has changed")
    assert cache.count() == 1
    button(page, "Reload").click()
    page.find("#browser .editor .result", "Not deleted").wait_for(state="hidden")
    button(page, "Delete").click()
    answer(page, "Delete")
    page.see("#browser .editor .result", "shared is deleted")


def test_the_editor_follows_a_key_that_is_not_in_the_list(page, cache):
    cache.set_many({"shown": "first", "folder/key": ""})
    open_key(page, "shown")
    button(page, "folder/").click()

    cache.set("shown", "second")
    page.see("#browser .editor .result", "Another client has changed this key")
    cache.expire("shown", 0.001)

    page.see("#browser .editor .result", "shown no longer exists")
    assert field(page, "Value").is_hidden()


def test_edits_outlast_their_key_and_a_reload_asks_first(page, cache):
    cache.set("shown", "first")
    open_key(page, "shown")
    replace(page, "first", "mine")

    cache.delete("shown")
    page.see("#browser .editor .result", "shown no longer exists")
    page.tab.once("dialog", lambda dialog: dialog.dismiss())
    with page.tab.expect_event("dialog"):
        page.tab.evaluate("setTimeout(() => location.reload())")

    assert field(page, "Value").input_value() == "mine"


def test_invalid_json_and_hex_are_not_saved(page, cache):
    cache.set("json", "[1]")
    open_key(page, "json")
    replace(page, "1", "1,")
    save(page, "This is not JSON")
    replace(page, "1,", "1")
    button(page, "Hex").click()
    replace(page, "31", "3")
    save(page, "two hexadecimal digits")

    assert cache.get("json") == b"[1]"


def test_any_key_can_be_created_changed_downloaded_and_deleted(page, cache):
    keys = {
        "..": b"..",
        r"a\r\nb\x20": b"a\r\nb ",
        r"\xff\x00\\n": b"\xff\x00\\n",
        "<img src=x>é?#%+": "<img src=x>é?#%+".encode(),
    }
    for name, key in keys.items():
        button(page, "New key").click()
        field(page, "Key").fill(name)
        field(page, "Value").fill("<b>one</b>")
        save(page)
        replace(page, "one", "two")
        save(page)
        wait_until(lambda key=key: cache.get(key) == b"<b>two</b>", "the key is written")
        row(page, name).wait_for()
        assert page.tab.locator("#browser img, #browser b").count() == 0
        with page.tab.expect_download() as download:
            button(page, "Download").click()
        assert Path(download.value.path()).read_bytes() == b"<b>two</b>"

        button(page, "Delete").click()
        answer(page, "Delete")

        page.see("#browser .result", "is deleted")
        assert cache.count() == 0


def test_a_new_key_does_not_replace_an_existing_one(page, cache):
    cache.set("taken", "theirs")
    button(page, "New key").click()
    field(page, "Key").fill("taken")

    save(page, "exists already")

    assert cache.get("taken") == b"theirs"


def test_folders_are_listed_searched_and_deleted_after_a_question(page, cache):
    for start in range(0, 3_000, 1_000):
        cache.batch([Set(f"user/{n:04}", "x") for n in range(start, start + 1_000)])
    cache.set("users", "stays", ttl=7_200)
    row(page, "users").filter(has_text="in 1 h").wait_for()
    row(page, "user/").filter(has_text="3,000").filter(has_text="KiB").wait_for()

    button(page, "user/").click()
    button(page, "Next").click()
    row(page, "0100").wait_for()
    field(page, "Search keys").fill("29*99")
    page.see("#browser .total", "1 of 3,000 keys")
    row(page, "user/2999").wait_for()
    field(page, "Search keys").fill("")
    row(page, "0000").wait_for()

    button(page, "Delete folder").click()
    answer(page, "Cancel")
    assert cache.count() == 3_001
    button(page, "Delete folder").click()
    answer(page, "Delete")
    page.see("#browser .result", "Deleted 3,000 keys")
    assert list(cache.keys()) == [b"users"]


def test_an_interrupted_deletion_says_which_request_has_changed_nothing(page, cache):
    cache.set_many({f"user/{number:04}": "" for number in range(3_000)})
    cache.set("user/bound", "", bind=True)  # Only a deletion that keeps nothing has several parts.
    refusal = {"message": "no leader; nothing was changed"}
    page.tab.route(
        "**/browser/folder?*keep=*", lambda route: route.fulfill(status=503, json=refusal)
    )
    page.tab.route("**/browser/folder?*keep=*", lambda route: route.continue_(), times=1)

    button(page, "user/").click()
    button(page, "Delete folder").click()
    page.tab.get_by_label("Delete these too").check()
    answer(page, "Delete")

    page.see("#browser .result", 'keys: the next request has failed with "no leader; nothing was')
    assert 0 < cache.count() < 3_000


def test_delete_folder_names_queues_and_locks_and_keeps_them_unless_told(page, cache):
    app = cache.namespace("app/")
    app.queue("<b>mail").put("job")
    app.lock("report").acquire()
    kept = list(cache.keys())
    app.set("page", "1")
    button(page, "app/").click()

    button(page, "Delete folder").click()
    page.see("#confirm li", "Queues: app/<b>mail")
    page.see("#confirm li", "Held locks: app/report")
    page.tab.get_by_label("Delete these too").check()
    answer(page, "Cancel")
    button(page, "Delete folder").click()
    answer(page, "Delete")
    page.see("#browser .result", "Deleted 1 key of app/. Its queues, locks and jobs were kept.")
    assert list(cache.keys()) == kept

    button(page, "Delete folder").click()
    page.tab.get_by_label("Delete these too").check()
    answer(page, "Delete")
    page.see("#browser .result", f"Deleted {len(kept)} keys")
    assert cache.count() == 0


def test_delete_folder_keeps_the_databases_with_jobs(page, cache):
    push_job(cache, b"redis/0/celery")
    push_job(cache, b"redis/1/recent")
    push_job(cache, b"redis/15/mail")
    button(page, "redis/").click()

    button(page, "Delete folder").click()
    page.see("#confirm li", "database 0, which holds jobs. Queues: celery")
    page.see("#confirm li", "database 15, which holds jobs. Queues: mail")
    assert "recent" not in page.text("#confirm")
    answer(page, "Delete")

    page.see("#browser .result", "Deleted 1 key")
    assert list(cache.keys()) == [b"redis/0/celery", b"redis/15/mail"]


def test_delete_folder_tells_a_queue_from_a_cache_in_the_same_database(page, cache):
    push_job(cache, b"redis/0/celery")
    push_job(cache, b"redis/0/tasks:mail")
    cache.set("redis/0/page:1", "")
    for name in ("redis/", "0/", "page:", "Delete folder"):
        button(page, name).click()
    answer(page, "Delete")
    page.see("#browser .result", "Deleted 1 key")

    for name in ("tasks:", "Delete folder"):
        button(page, name).click()
    page.see("#confirm li", "Queues: tasks:mail")
    answer(page, "Delete")

    page.see("#browser .result", "Deleted 0 keys")
    assert list(cache.keys()) == [b"redis/0/celery", b"redis/0/tasks:mail"]


def test_changes_are_shown_as_they_happen(page, cache):
    page.tab.get_by_role("switch", name="Watch changes").check()

    def is_shown():
        cache.set("<i>", "<b>bold</b>")
        return "<i> = <b>bold</b>" in page.text("#browser .changes")

    wait_until(is_shown, "the change is shown")


def test_page_allows_no_writes_while_it_shows_the_past(page, cache):
    cache.set("folder/key", "1")
    button(page, "folder/").click()
    button(page, "key").click()
    button(page, "Save").wait_for()

    page.open_tab("Cluster")
    page.tab.locator("#play").click()

    page.tab.locator("#send-writes:disabled").wait_for()
    assert page.tab.get_by_role("button", name="Write one key").is_disabled()
    page.open_tab("Data")
    names = ("Save", "Delete", "New key", "Delete folder")
    assert [name for name in names if button(page, name).is_enabled()] == []


def test_locks_are_shown_with_their_holders_and_waiters(page, cache):
    with cache.lock("report", identifier="<b>holder"), cache.namespace("app/").lock("inner"):
        for number, label in ((2, "second"), (1, "third")):
            cache.set(f"lock/report/0-{number}", label, bind=True)
        page.open_tab("Locks")

        found = page.see("#lock-list tr", "third")
        page.see("#lock-list tr", "app/inner")

        assert found.locator(".holder .badge").inner_text() == "<b>holder"
        assert found.locator(".waiters .badge").all_inner_texts() == ["second", "third"]
        found.locator(".held", has_text=re.compile(r"^\d+ (s|min)$")).wait_for()
        cache.delete_range("lock/report/0-")
    page.see("#lock-list .empty", "Nobody holds a lock")


def test_a_lock_is_shown_that_was_taken_after_the_search_for_namespaces(page, cache):
    with cache.namespace("app/").lock("first"):
        page.open_tab("Locks")
        page.see("#lock-list tr", "app/first")
    page.see("#lock-list .empty", "Nobody holds a lock")
    nothing = {"namespaces": [""], "more": False}
    page.tab.route("**/browser/namespaces", lambda route: route.fulfill(json=nothing))

    with cache.namespace("app/").lock("brief"):
        page.see("#lock-list tr", "app/brief")


def test_no_lock_is_denied_before_the_search_has_ended(page, cache):
    page.open_tab("Locks")
    page.see("#lock-list .empty", "Nobody holds a lock")
    page.open_tab("Data")

    with cache.namespace("app/").lock("first"):
        with page.holding("browser/namespaces"):
            page.open_tab("Locks")
            page.tab.get_by_label("Search locks").fill("first")
            assert page.text("#lock-list .empty:visible") == "Searching for locks…"

        page.see("#lock-list tr", "app/first")


@pytest.mark.parametrize(
    ("part", "shown", "count"),
    [(b"a\\b", r"a\b", 100), (b"a\\b", r"a\b", 5_000), (b"\xff", r"\xff", 200_000)],
    ids=["short", "long", "binary"],
)
def test_a_long_element_is_shortened_until_it_is_expanded(page, cache, part, shown, count):
    push_job(cache, b"messages", part * count + b"the end")
    open_key(page, "messages")

    assert "the end" not in page.see("#browser .elements", "B in all").inner_text()
    button(page, "More").click()
    assert (
        page.see("#browser .elements td span", "the end").text_content()
        == shown * count + "the end"
    )


def test_another_element_is_not_shown_as_the_rest_of_a_long_one(page, cache):
    push_job(cache, b"messages", b"x" * 5_000)
    open_key(page, "messages")
    button(page, "More").wait_for()
    cache.delete("messages")
    push_job(cache, b"messages", b"y" * 5_000)

    button(page, "More").click()

    page.see("#browser .editor .result", "This element has changed or moved")


def test_collection_is_shown_page_by_page_as_text(page, cache):
    def ask(op, **fields):
        return cache._perform(RequestSpec(op, fields, Kind.MUTATION, dict), None)

    for kind in ACTIONS:
        write(ask, kind.encode(), kind)
    write(ask, b"list", "list", [Push([b"<b>%d</b>" % number for number in range(2, 60)])])

    for kind, text in (("hash", r"\xff"), ("zset", "-inf"), ("stream", r"field=\xff")):
        open_key(page, kind)
        page.see("#browser .elements", text)
        assert page.tab.locator("#browser .elements thead").bounding_box()["height"] < 50
    open_key(page, "list")
    page.see("#browser .facts", "list, 60 elements")
    page.see("#browser .elements", "1 to 50 of 60")
    button(page, "Next").click()
    page.see("#browser .elements", "<b>59</b>")
    assert "sorted set, 2 members" in row(page, "zset").inner_text()

    field(page, "Time to live").fill("10h")
    save(page)
    [item] = cache.range("list", keys_only=True).items
    assert item.length == 60
    assert item.ttl
