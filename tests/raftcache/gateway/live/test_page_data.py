"""The routes of the live page for folders, locks and test writes."""

import base64
import json
from urllib.parse import quote

import pytest

from raftcache.client import Client, Set
from raftcache.client.requests.members import client_name
from raftcache.common.formats.inspect_replies import SESSION_LOCKS_MAX
from raftcache.gateway.live import folders, kept_keys, locks, proof
from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import Running, Store
from tests.support.job_keys import push_job
from tests.support.redis_gateway import single_node
from tests.support.waiting import BOUND_S

pytestmark = [pytest.mark.processes, pytest.mark.feature("http")]
MIB = 1024 * 1024


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory):
    with single_node(tmp_path_factory.mktemp("node")) as found:
        yield found


@pytest.fixture(scope="module")
def running(endpoints):
    with Running(endpoints, timeout_ms=20_000) as made:
        yield made


@pytest.fixture
def cache(endpoints):
    with Client(endpoints, timeout=BOUND_S, session_ttl=600) as client:
        client.delete_range(b"")
        yield client


def browse(running, name, method="GET", **query):
    parameters = "&".join(f"{field}={quote(value, safe='')}" for field, value in query.items())
    answer = running.ask(method, f"/api/v1/browser/{name}?{parameters}".rstrip("?"))
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def post(running, verb, **body):
    answer = running.ask(
        "POST", f"/api/v1/proof/{verb}", json.dumps(body).encode() if body else None
    )
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def bytes_of(text):
    return text.encode() if isinstance(text, str) else base64.b64decode(text["b64"])


def pages(running, name, **query):
    found = [browse(running, name, **query)]
    while found[-1]["next"] is not None:
        found.append(browse(running, name, after=bytes_of(found[-1]["next"]), **query))
    return found


def entries(running, **query):
    return [one for page in pages(running, "folder", **query) for one in page["entries"]]


def fill(cache, keys, value=b"12"):
    cache.batch([Set(key, value) for key in keys])


def test_a_folder_lists_its_folders_and_keys(running, cache):
    fill(cache, ["a/", "a/b/1", "a/b/2", "a/c:1", "b"])
    revision = cache.set("a/d", "value", ttl=3_600)
    cache.set("a/e", "", bind=True)

    listed = browse(running, "folder", prefix="a/")

    itself, first, second, expiring, bound = listed["entries"]
    assert (listed["count"], listed["next"], itself["name"]) == (6, None, "a/")
    assert first == {"name": "a/b/", "count": 2, "size": 4}
    assert second == {"name": "a/c:", "count": 1, "size": 2}
    assert 0 < expiring.pop("ttl_ms") <= 3_600_000
    assert expiring == {"name": "a/d", "size": 5, "mod_rev": revision}
    assert (bound["bound"], bound["size"]) == (True, 0)


@pytest.mark.parametrize("rows", [1, 2, 3, 100])
def test_pages_have_every_entry_once(running, cache, monkeypatch, rows):
    monkeypatch.setattr(folders, "ROWS", rows)
    longest = [b"f/".ljust(length, b"\xff") for length in (1_024, 1_025, 2_304)]
    large = [*longest, *(b"f/%d" % n for n in range(5))]
    fill(cache, [b"\n", b"..", b"f", *large, b"f0", b"g:1", b"g:2", b"\xff/\xff", b"\xff\xff"])

    found = [(bytes_of(one["name"]), one.get("count")) for one in entries(running)]

    names = [b"\n", b"..", b"f", b"f/", b"f0", b"g:", b"\xff/", b"\xff\xff"]
    assert found == list(zip(names, [None, None, None, 8, None, 2, 1, None], strict=True))


def test_a_list_has_all_keys_but_reads_only_some_large_values(running, cache):
    for n in range(5):
        cache.set(f"big/{n}", bytes(MIB))

    listed = browse(running, "folder", prefix="big/")["entries"]

    assert [one.get("size") for one in listed] == [MIB, MIB, None, None, None]
    assert browse(running, "key-size", prefix="big/4") == {"size": MIB}
    assert browse(running, "key-size", prefix="big/") == {"size": None}
    parts = pages(running, "folder-size", prefix="big/")
    assert [part["size"] for part in parts] == [2 * MIB, 2 * MIB, MIB]


@pytest.mark.parametrize(
    ("search", "found"),
    [
        ("ADA", ["u/1/Ada", "u/2/adam"]),
        ("2*m", ["u/2/adam"]),
        ("m*2", []),
        ("u", []),
        ("u/", []),
        ("U/2/adam", ["u/2/adam"]),
        ("u/*da", ["u/1/Ada", "u/2/adam"]),
        (".", ["u/3/e.e"]),
        ("*", ["u/1/Ada", "u/2/adam", "u/3/e.e"]),
    ],
)
def test_a_search_continues_through_the_folder(running, cache, monkeypatch, search, found):
    for name, limit in {"ROWS": 1, "PAGE_KEYS": 1, "PAGES": 2}.items():
        monkeypatch.setattr(folders, name, limit)
    fill(cache, ["ada", "u/1/Ada", "u/2/adam", "u/3/e.e"])

    assert [one["name"] for one in entries(running, prefix="u/", search=search)] == found


@pytest.mark.parametrize(
    ("key", "search"), [("Ärger", "äR"), ("привет", "ПРИ"), ("Straße", "SS"), (b"\xffA", b"\xffa")]
)
def test_a_search_ignores_case_in_any_script(running, cache, key, search):
    fill(cache, [key, b"other\xfea"])

    assert len(entries(running, search=search)) == 1


def test_browsing_does_not_count_as_a_use_of_a_key(running, cache):
    cache.set("a/b", "1", ttl=3_600, sliding=True)
    before = cache.status()["counts"]

    for name in ("folder", "folder-size", "key-size", "locks", "kept-keys"):
        browse(running, name, prefix="a/b")
    browse(running, "namespaces")

    assert cache.status()["counts"] == before


def test_a_folder_is_deleted_in_parts_and_nothing_else(running, cache, monkeypatch):
    monkeypatch.setattr(folders, "PAGE_KEYS", 2)
    fill(cache, ["a", "a/", "a/1", "a/2", "a/3/x", "a/4", "a0"])

    parts = [browse(running, "folder", "DELETE", prefix="a/") for _ in range(2)]

    assert parts == [{"deleted": 2, "more": True}, {"deleted": 3, "more": False}]
    assert running.ask("DELETE", "/api/v1/browser/folder").status == 400
    assert list(cache.keys()) == [b"a", b"a0"]


def test_queues_and_locks_of_a_folder_are_named_and_kept(running, cache, monkeypatch):
    monkeypatch.setattr(kept_keys, "PAGE_KEYS", 1)
    app = cache.namespace("app/")
    app.queue("mail").put_many(["job"] * 6)
    app.set("leader", "", bind=True)
    with app.lock("a/b"):
        before = list(cache.keys())
        fill(cache, ["app/page", "app/queue/z"])

        found = pages(running, "kept-keys", prefix="app/")
        deleted = browse(running, "folder", "DELETE", prefix="app/", keep="true")

        assert {tuple(name) for page in found for name in page["names"]} == {
            ("other", "app/leader"),
            ("lock", "app/a/b"),
            ("queue", "app/mail"),
        }
        assert (deleted, list(cache.keys())) == ({"deleted": 2, "more": False}, before)


@pytest.mark.parametrize(
    ("prefix", "databases", "deleted"),
    [("redis/", [0], 1), ("redis/0/", [0], 0), ("redis/0/rq:", [0], 0), ("redis/0/page:", [], 1)],
)
def test_a_folder_with_jobs_of_a_library_is_kept(running, cache, prefix, databases, deleted):
    fill(cache, ["redis/0/page:1", "redis/1/page:1"])
    push_job(cache, b"redis/0/rq:queue:mail")

    found = browse(running, "kept-keys", prefix=prefix)

    assert found["job_databases"] == databases
    assert found["names"] == [[0, "rq:queue:mail"]] * len(databases)
    assert browse(running, "folder", "DELETE", prefix=prefix, keep="true")["deleted"] == deleted
    assert cache.count("redis/0/rq:") == 1


@pytest.mark.parametrize("prefix", ["redis/", "redis/1/"])
def test_deletion_that_keeps_jobs_obeys_its_fence(running, cache, prefix):
    fill(cache, ["redis/1/page"])
    push_job(cache, b"redis/0/celery")
    query = f"prefix={prefix}&keep=true&fence_key=lost&fence_create_rev=1"

    assert running.ask("DELETE", f"/api/v1/browser/folder?{query}").status == 412
    assert cache.count() == 2


def test_locks_are_listed_with_their_clients_in_order_of_arrival(running, cache):
    cache.set("lock/data", "not of a lock")
    with cache.lock("jobs/50%", identifier="first"), cache.namespace("app:").lock("report"):
        cache.set("lock//jobs%2F50%25/0-1", "second", bind=True)

        [queue] = browse(running, "locks")["queues"]
        [other] = browse(running, "locks", prefix="app:")["queues"]
        assert browse(running, "namespaces") == {"namespaces": ["", "app:"], "more": False}

    assert (queue["kind"], queue["name"], other["name"]) == ("lock", "jobs/50%", "report")
    assert [one["label"] for one in queue["contenders"]] == ["first", "second"]
    assert 0 <= other["held_ms"] == other["asked_ms"]


def test_a_list_of_locks_does_not_wait_for_a_silent_node(endpoints, cache):
    with (
        FakeNode(lambda *_: None) as silent,
        Running([silent.endpoint, *endpoints], timeout_ms=20_000) as running,
        cache.lock("report"),
    ):
        [queue] = browse(running, "locks")["queues"]

    assert queue["held_ms"] is not None
    assert "inspect" not in [request["op"] for request in silent.requests]


@pytest.mark.parametrize("count", [SESSION_LOCKS_MAX - 1, SESSION_LOCKS_MAX])
def test_namespaces_may_be_missing_if_a_client_has_too_many_locks(running, cache, count):
    cache.batch([Set(f"app/lock/{n}/1-1", "", bind=True) for n in range(count)])

    found = browse(running, "namespaces")

    assert found == {"namespaces": ["", "app/"], "more": count == SESSION_LOCKS_MAX}


def test_a_queue_that_was_read_in_part_is_left_out(running, cache, monkeypatch):
    monkeypatch.setattr(locks, "RANGE_LIMIT_MAX", 2)
    for key in ("lock/a/1-1", "lock/b/2-1", "lock/b/1-1"):
        cache.set(key, "", bind=True)

    found = browse(running, "locks")

    assert ([queue["name"] for queue in found["queues"]], found["more"]) == (["a"], True)


@pytest.fixture
def patient_sessions(monkeypatch):
    monkeypatch.setattr(proof, "SESSION_TTL_MS", 600_000)


@pytest.mark.usefixtures("patient_sessions")
def test_each_session_writes_keys_of_its_own_which_end_with_it(running, cache):
    first, second = post(running, "open"), post(running, "open")
    for number in (1, 2, proof.KEYS + 1):
        written = post(running, "write", session=first["session"], number=number)
    post(running, "write", session=second["session"], number=1)

    read = post(running, "read", session=first["session"])
    assert (read["numbers"][:4], read["is_open"]) == ([0, proof.KEYS + 1, 2, 0], True)
    assert cache.get_record(written["key"]).mod_rev == written["mod_rev"]
    assert written["sent_ms"] < written["answered_ms"]

    for _ in range(2):
        post(running, "close", session=first["session"])

    read = post(running, "read", session=first["session"])
    assert (read["is_open"], read["cluster_id"]) == (False, first["cluster_id"])
    assert list(cache.keys()) == [f"{second['prefix']}01".encode()]


@pytest.mark.usefixtures("patient_sessions")
def test_a_late_write_does_not_replace_a_later_one(running, cache):
    opened = post(running, "open")
    post(running, "write", session=opened["session"], number=proof.KEYS + 1)

    late = json.dumps({"session": opened["session"], "number": 1}).encode()

    assert running.ask("POST", "/api/v1/proof/write", late).status == 504
    assert cache.get(f"{opened['prefix']}01").rstrip() == b"%d" % (proof.KEYS + 1)


@pytest.mark.usefixtures("patient_sessions")
def test_overlapping_writes_may_arrive_in_any_order(running, cache):
    session = post(running, "open")["session"]

    for overlaps in (2, 1, 0):
        post(running, "write", session=session, number=1 + overlaps, overlaps=overlaps)

    assert post(running, "read", session=session)["numbers"][:4] == [0, 1, 2, 3]


def test_a_session_has_the_name_of_the_gateway():
    names = []

    def opens(_node, request):
        if request["op"] == "session_open":
            names.append(request.get("client"))
        return {"session": 7}

    with FakeNode(opens) as node, Running([node.endpoint], timeout_ms=20_000) as running:
        post(running, "open")

    assert set(names) == {client_name()}


@pytest.mark.parametrize(
    ("answer", "status"), [(refusal("internal", "unknown"), 504), (refusal("over_quota"), 507)]
)
def test_an_unknown_outcome_differs_from_a_refusal(answer, status):
    with (
        FakeNode(Store(lambda _: answer)) as node,
        Running([node.endpoint], timeout_ms=20_000) as running,
    ):
        body = b'{"session": 7, "number": 1}'

        assert running.ask("POST", "/api/v1/proof/write", body).status == status
