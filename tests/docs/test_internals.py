"""The pages for contributors name only code that exists. ``test_facts`` checks whole paths."""

import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftcache import Client, raft
from raftcache.gateway.redis.blocking import unacknowledged
from raftcache.operations import HELD_PREFIX
from tests.support.fake_node import FakeNode, leader_at
from tests.support.paths import ROOT
from tests.support.redis_cluster import JOBS, Cluster, run
from tests.support.simulated_nodes import ready
from tests.support.waiting import BOUND_S, wait_until

CHAPTERS = [
    ROOT / f"docs/internals/{name}.md"
    for name in (
        "overview",
        "raft",
        "node",
        "store",
        "client",
        "gateways",
        "orchestrator",
        "testing",
    )
]
PAGES = [*CHAPTERS, ROOT / "docs/CONTRIBUTING.md"]
PYTHON_FILE = re.compile(r"`([\w/]+\.py)`")
NAME = re.compile(r"`(_?[A-Z]\w+|[a-z]+_\w+)`")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_python_files_are_named_by_their_whole_path(page: Path) -> None:
    files = PYTHON_FILE.findall(page.read_text(encoding="utf-8"))

    assert files
    assert [file for file in files if not (ROOT / file).is_file()] == []


def test_the_introduction_of_raft_names_each_of_its_modules() -> None:
    modules = {path.stem for path in (ROOT / "raftcache/raft").glob("[!_]*.py")}

    assert set(re.findall(r"``(\w+)``", raft.__doc__)) == modules


def test_the_names_in_a_step_of_a_recipe_are_in_its_files() -> None:
    recipes = PAGES[-1].read_text(encoding="utf-8").partition("## Recipes")[2]
    steps = re.findall(r"^(?:\||-|\d\.) .*(?:\n +\S.*)*", recipes, re.MULTILINE)
    named = [
        (name, files)
        for step in steps
        if (files := PYTHON_FILE.findall(step))
        for name in NAME.findall(step)
    ]

    assert named
    assert [
        (name, files)
        for name, files in named
        if not any(re.search(rf"\b{name}\b", (ROOT / file).read_text()) for file in files)
    ] == []


@contextmanager
def traced_calls() -> Iterator[list[tuple[str, str]]]:
    """Record the name and the file of each function that this thread or a new thread calls."""
    calls = []

    def record(frame, event, _argument):
        if event == "call" and is_tracing:
            calls.append((frame.f_code.co_qualname, frame.f_code.co_filename))

    is_tracing = True
    threading.setprofile(record)
    sys.setprofile(record)
    try:
        yield calls
    finally:
        is_tracing = False  # for threads that outlive the block
        sys.setprofile(None)
        threading.setprofile(None)


def calls_of_a_set(*, loses_leader: bool = False) -> list[tuple[str, str]]:
    """Trace a ``set`` of a real client, whose requests are relayed to simulated nodes."""
    cluster, leader, followers = ready()
    asked = followers[0] if loses_leader else leader

    def relay(node, request):
        fields = {name: value for name, value in request.items() if name != "id"}
        return cluster.ask(asked, **fields) | {"id": request["id"]} | leader_at(node.endpoint)

    with (
        traced_calls() as calls,
        FakeNode(relay) as node,
        Client(node.endpoint, timeout=BOUND_S, session_ttl=600) as cache,
    ):
        cache.session()
        cluster.elect()  # Let the followers catch up, so that the trace has only one entry.
        if loses_leader:
            cluster.kill(leader, power=True)
        calls.clear()
        cache.set("greeting", "hello")
        return calls.copy()


def calls_of_a_job() -> list[tuple[str, str]]:
    """Trace a job from its producer to the acknowledgement of its pop."""
    with pytest.MonkeyPatch.context() as patch, traced_calls() as calls, Cluster() as cluster:
        patch.setattr(unacknowledged, "KEEP_SECONDS", 10_000)
        producer, worker, recorder = (cluster.connect(JOBS) for _ in range(3))
        calls.clear()
        run(producer, "RPUSH jobs 1")
        run(worker, "BLPOP jobs 0")
        wait_until(lambda: any(name == "KeptPops.keep" for name, _ in calls), "the pop is kept")
        run(recorder, "HSET taken job 1")
        worker.close()
        wait_until(
            lambda: not any(key.startswith(HELD_PREFIX) for key in cluster.store.values),
            "the pop is acknowledged",
        )
        return calls.copy()


TRACES = {
    "write": calls_of_a_set,
    "failover": lambda: calls_of_a_set(loses_leader=True),
    "job": calls_of_a_job,
}


@pytest.mark.parametrize("subject", TRACES)
def test_the_functions_of_the_overview_are_called_in_their_order(subject: str) -> None:
    overview = (ROOT / "docs/internals/overview.md").read_text(encoding="utf-8")
    section = overview.partition(f"## A {subject} from end to end")[2].partition("\n## ")[0]
    steps = re.findall(r"^\| `(.+?)` \| `(.+?)` \|", section, re.MULTILINE)
    later_calls = iter(TRACES[subject]())

    assert 0 < len(steps) == section.count("\n| `")
    for name, file in steps:
        assert any(called == name and path.endswith(file) for called, path in later_calls), (
            f"{name} in {file} is not called after the previous step"
        )
