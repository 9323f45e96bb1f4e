"""The HTTP routes of the live page's Queues tab."""

import json
from contextlib import suppress

import pytest

from raftcache.client import Client
from raftcache.client.recipes import QueueStats
from raftcache.gateway.live import elements, jobs
from tests.support.gateway import Running
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S


@pytest.fixture
def node():
    with MemoryNode() as made:
        yield made


@pytest.fixture
def running(node):
    with Running([node.endpoint], timeout_ms=60_000) as made:
        yield made


@pytest.fixture
def client(node):
    with Client([node.endpoint], timeout=BOUND_S, session_ttl=600) as made:
        yield made


@pytest.fixture
def mail(client):
    """A queue whose jobs 1 to 5 have failed, and whose job 6 waits."""
    queue = client.queue("mail", max_attempts=2)
    queue.put_many([b"x" * 5_000, b"\xff", b"3", b"4", b"5", b"waits"])
    for _ in range(10):
        with suppress(KeyError), queue.get() as job:
            raise KeyError(job.id)
    return queue


def browse(running, method, path):
    answer = running.ask(method, f"/api/v1/browser/{path}&prefix=queue/mail/")
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


@pytest.mark.usefixtures("mail")
def test_failed_jobs_are_listed_page_by_page(running, monkeypatch):
    monkeypatch.setattr(jobs, "ROWS", 3)

    first = browse(running, "GET", "failed-jobs?after=0")
    second = browse(running, "GET", f"failed-jobs?after={first['next']}")

    assert first["jobs"][0] == {
        "id": 1,
        "value": {"text": "x" * elements.SHOWN_BYTES, "size": 5_000},
        "attempts": 2,
        "error": "KeyError: 1",
    }
    assert first["jobs"][1]["value"]["text"] == {"b64": "/w=="}
    assert ([job["error"] for job in second["jobs"]], second["next"]) == (
        ["KeyError: 4", "KeyError: 5"],
        None,
    )


@pytest.mark.parametrize(("action", "waiting"), [("retry", 6), ("discard", 1)])
def test_only_failed_jobs_are_changed(running, mail, monkeypatch, action, waiting):
    monkeypatch.setattr(jobs, "CHANGED_AT_ONCE", 3)

    def change(query):
        return browse(running, "POST", f"{action}-jobs?{query}")

    assert [change(f"id={job_id}")["jobs"] for job_id in (2, 2, 6, 7)] == [1, 0, 0, 0]
    assert change("after=0") == {"jobs": 3, "next": 4}
    assert change("after=4") == {"jobs": 1, "next": None}
    assert mail.stats() == QueueStats(waiting, 0, 0)


@pytest.mark.parametrize(
    "query", ["", "?prefix=user/", "?prefix=queue/mail", "?prefix=queue/a/&id=-1"]
)
def test_other_prefixes_and_ids_are_refused(running, query):
    assert running.ask("POST", f"/api/v1/browser/discard-jobs{query}").status == 400


def test_jobs_are_listed_and_discarded_by_their_ids(running, mail, monkeypatch):
    monkeypatch.setattr(jobs, "IDS_AT_ONCE", 2)

    assert browse(running, "POST", "discard-jobs?ids=4,2,2,6") == {"jobs": 2, "next": None}
    pages = [browse(running, "GET", f"failed-jobs?ids_only=true&after={after}") for after in (0, 3)]
    assert [(page["ids"], page["next"]) for page in pages] == [([1, 3], 3), ([5], None)]
    for ids in ("", "1,", "x", ",".join("1" * (jobs.CHANGED_AT_ONCE + 1))):
        path = f"/api/v1/browser/discard-jobs?prefix=queue/mail/&ids={ids}"
        assert running.ask("POST", path).status == 400
    assert mail.stats() == QueueStats(1, 0, 3)
