"""`inspect` reveals what is hidden in a cluster under load, and `queue` changes jobs."""

import asyncio
import io
import os
import re
import shlex
import sys
from base64 import b64decode
from contextlib import suppress
from types import SimpleNamespace

import pytest

from orchestrator.admin.data import queues
from orchestrator.cli.commands import queues as queue_command
from raftcache import AsyncClient, Client
from raftcache.gateway.api import inspection
from raftcache.gateway.settings import NodeAddress
from raftcache.limits import KEY_BYTES_MAX
from raftcache.monitoring.inspection import topics
from tests.support import hidden_problems as hidden
from tests.support.job_keys import push_job
from tests.support.shell import SMALL_LOG, STABLE_LEADER, cluster_in
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

CLIENT = f"{os.uname().nodename}:{os.getpid()}"
SETTINGS = STABLE_LEADER + "base_port: auto\ncache: {never_evict: [15]}\n"


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("running"), SMALL_LOG + SETTINGS) as shell:
        yield shell


@pytest.fixture(scope="module")
def endpoints(running):
    return [node["client"] for node in running.status("ok")["nodes"]]


@pytest.fixture
def client(endpoints):
    with Client(endpoints, timeout=BOUND_S) as client:
        yield client


def screen(shell, *arguments):
    code, out, err = shell(*arguments)
    assert code == 0, err
    return out


def fail_jobs(queue, count):
    for _ in range(count):
        with suppress(KeyError), queue.get():
            raise KeyError


def test_the_command_reveals_all_four_problems(running, endpoints):
    def is_slow(one):
        return (one["op"], one["key"], one["client"]) == (hidden.SLOW_OP, hidden.SLOW_KEY, CLIENT)

    with hidden.hidden_problems(endpoints):
        for where in ([], ["--endpoints", endpoints[0]]):

            def report(*arguments, where=where):
                return running.document("inspect", *arguments, *where)

            assert report("memory")["folders"][0]["prefix"] == hidden.LARGE_PREFIX
            wait_until(
                lambda: (
                    [one["key"] for one in report("hot", "--for", "500ms")["most_read"][:1]]
                    == [hidden.HOT_KEY]
                ),
                "the hot key is the first",
            )
            wait_until(lambda: any(map(is_slow, report("slow")["slowest"])), "a slow range")
            (stuck,) = [one for one in report("queues")["queues"] if one["waiting"]]
            assert (stuck["name"], stuck["waiting"]) == (hidden.STUCK_QUEUE, hidden.WAITING_JOBS)
            assert stuck["reasons"] == [
                {"error": hidden.FAILURE, "failed": hidden.FAILED_JOBS, "retried": 0}
            ]
            assert stuck["oldest_ms"] >= 0

        assert hidden.LARGE_PREFIX in screen(running, "inspect", "memory").splitlines()[3]
        assert hidden.SLOW_KEY in screen(running, "inspect", "slow")
        assert hidden.FAILURE in screen(running, "inspect", "queues")
        wait_until(
            lambda: hidden.HOT_KEY in screen(running, "inspect", "hot", "--for", "500ms"),
            "the hot key is printed",
        )

    told = screen(running, "logs") + screen(running, "status", "--json")
    assert not [
        key for key in (hidden.LARGE_PREFIX, hidden.HOT_KEY, hidden.SLOW_KEY) if key in told
    ]


def test_names_of_keys_cannot_disturb_the_terminal(running, client):
    client.set_many(dict.fromkeys([b"(\x1b[2J\n/a", b"(red)", b"(\xff" + b"x" * 1_000], "1"))

    lines = screen(running, "inspect", "memory", "(").splitlines()

    assert all(line.isprintable() and len(line) < 120 for line in lines)
    for name in ("(\\x1b[2J\\n/", "(red)", "x… (1,002 bytes)"):
        assert any(line.endswith(name) for line in lines), lines


def test_a_command_is_named_as_the_client_of_its_slow_request(running, client):
    def clients():
        client.set_many({f"many/{number}": "1" for number in range(5_000)})
        running.document("delete", "--prefix", "many/")
        slow = running.document("inspect", "slow")["requests"]
        return {one["client"] for one in slow if one["key"] == "many/"}

    assert None not in wait_until(clients, "the deletion is slow")


def test_the_same_steps_run_with_asyncio(endpoints, client):
    client.set("asyncio/key", "1")

    async def collect(steps):
        async with AsyncClient(endpoints) as asking:
            nodes = [NodeAddress(*one) for one in zip("abc", endpoints, strict=True)]
            return await inspection.collect(SimpleNamespace(client=asking, nodes=nodes), steps)

    assert asyncio.run(collect(topics.memory(b"asyncio/"))).total.keys == 1
    assert asyncio.run(collect(topics.hot(0.01))).seconds == 0.01


def test_clients_and_settings_are_shown_for_each_node(running, client):
    with client.lock("deploy/eu"):
        out = screen(running, "inspect", "clients")
    settings = running.document("inspect", "settings")["nodes"]

    assert any(CLIENT in line and "holds lock deploy/eu" in line for line in out.splitlines()), out
    assert [node["storage.segment"] for node in settings.values()] == ["256KiB"] * 3
    assert "volatile-lru" in screen(running, "inspect", "settings")


def test_failed_jobs_are_retried_or_discarded_and_a_queue_is_cleared(running, client, monkeypatch):
    monkeypatch.setattr(queues, "JOBS_AT_ONCE", 2)
    queue = client.namespace("shop:").queue("a/b", max_attempts=1)
    queue.put_many(["job"] * 7)
    fail_jobs(queue, 6)

    def change(*arguments, code=0):
        changed = running.document("queue", "a/b", *arguments, "--namespace", "shop:", code=code)
        stats = queue.stats()
        return changed["jobs"], stats.waiting, stats.failed

    assert change("discard", "1", "6", "7", code=1) == (2, 1, 4)
    assert change("retry", "2") == (1, 2, 3)
    assert change("retry") == (3, 5, 0)
    fail_jobs(queue, 2)
    assert change("discard") == (2, 3, 0)
    assert change("clear") == (3, 0, 0)


@pytest.mark.parametrize("name", [b"celery", b"celery\x06\x163", b"\xff", b"long" * 50])
def test_a_backlog_is_shown_under_the_name_that_is_listed(running, client, name, request):
    push_job(client, b"redis/15/" + name)
    request.addfinalizer(lambda: client.delete(b"redis/15/" + name))
    [listed] = re.findall(r" list +15 +(.+)", screen(running, "queue"))

    code, _, err = running("queue", listed, "clear")
    [backlog] = running.document("queue", listed)["backlog"]

    assert (code, "nothing was deleted" in err) == (1, True)
    assert (backlog["length"], backlog["waiting_workers"]) == (1, 0)


def test_a_queue_needs_its_namespace_only_for_a_change(running, client, request):
    client.namespace("only:").queue("unique").put("job")
    request.addfinalizer(lambda: client.delete_range("only:"))

    assert running.document("queue", "unique")["failed"] == 0
    code, _, err = running("queue", "unique", "clear")
    assert (code, "--namespace=only:" in err) == (1, True)


def test_status_warns_only_of_jobs_that_can_be_lost_and_stays_ok(running, client, request):
    keys = b"redis/0/celery", b"redis/1/taskiq"
    request.addfinalizer(lambda: [client.delete(key) for key in keys])
    push_job(client, keys[0])
    wait_until(lambda: "database 0 are not listed" in running("queue", "celery")[2])
    assert "database 0 are not listed" in running("queue")[1]
    assert running.status("ok")["assessment"]["warnings"] == []

    push_job(client, keys[1])

    wait_until(lambda: "\n  never_evict: [1, 15]\n" in running("status")[1])
    wait_until(lambda: running.status("ok")["assessment"]["warnings"])


def test_queues_and_their_failed_jobs_are_listed(running, client, monkeypatch):
    monkeypatch.setattr(queues, "JOBS_AT_ONCE", 2)
    queue = client.namespace("listed:").queue("mail", max_attempts=2)
    queue.put_many(["(red)\x1b[2J\n", b"\xff" * 5_000, "released", "waits"])
    for number in range(4):
        with suppress(KeyError), queue.get():
            raise KeyError(number)
    for _ in range(2):
        queue.get().release()
    where = ["--namespace", "listed:"]

    (listed,) = running.document("queue", *where)["queues"]
    first, second, third = running.document("queue", "mail", *where)["jobs"]
    lines = screen(running, "queue", "mail", "--limit", "2", *where).splitlines()

    assert (listed["name"], listed["waiting"], listed["failed"]) == ("mail", 1, 3)
    assert running.document("queue", "list", *where)["queues"][0]["name"] == "mail"
    assert first == {"id": 1, "value": "(red)\x1b[2J\n", "attempts": 2, "error": "KeyError: 1"}
    assert b64decode(second["value"]["b64"]) == b"\xff" * 5_000
    assert third == {"id": 3, "value": "released", "attempts": 2, "error": None}
    assert lines[1].split() == ["1", "2", "(red)\\x1b[2J\\n", "KeyError:", "1"]
    assert lines[3].startswith("2 of 3 failed jobs")
    assert all(line.isprintable() and len(line) < 100 for line in lines)
    monkeypatch.setenv("COLUMNS", "80")
    lines = screen(running, "queue", "mail", *where).splitlines()[:7]
    assert [line.strip() for line in lines[2::4]] == ["KeyError: 1", queue_command._NO_EXCEPTION]
    assert max(map(len, lines)) <= 80
    queue.clear()


@pytest.mark.parametrize(
    ("options", "answer", "left"),
    [
        (["discard"], "\n", 2),
        (["discard"], "", 2),
        (["discard"], "no\n", 2),
        (["discard"], "Y\n", 0),
        (["discard", "--yes"], "", 0),
        (["discard", "{}"], "", 1),
        (["clear"], "\n", 2),
        (["clear"], "y\n", 0),
        (["clear", "--yes"], "", 0),
    ],
)
def test_deleting_all_jobs_needs_an_answer_on_a_terminal(
    running, client, monkeypatch, options, answer, left
):
    queue = client.queue("asked", max_attempts=1)
    ids = queue.put_many(["job"] * 2)
    options = [option.format(*ids) for option in options]
    fail_jobs(queue, 2)
    monkeypatch.setattr(queue_command, "_is_interactive", lambda: True)
    monkeypatch.setattr(sys, "stdin", io.StringIO(answer))

    code, _, _ = running("queue", "asked", *options)

    assert (code, queue.stats().failed) == (1 if left == 2 else 0, left)
    queue.clear()


@pytest.mark.parametrize("count", [0, 1, 1_001])
def test_jobs_that_arrive_during_the_question_are_kept(running, client, monkeypatch, count):
    queue = client.queue("growing")
    queue.put("creates the queue")
    queue.clear()
    queue.put_many(["old"] * count)
    monkeypatch.setattr(queue_command, "_is_interactive", lambda: True)
    monkeypatch.setattr(queue_command, "agrees", lambda _: queue.put_many(["new"] * 2))

    assert f"deleted {count:,} job" in running("queue", "growing", "clear")[1]
    assert queue.clear() == 2


@pytest.mark.parametrize(
    ("namespace", "name"), [("", "-v"), ("", "long" * 25), ("-shop's:", "new mail")]
)
def test_the_suggested_command_retries_the_jobs_of_the_inspected_cluster(
    running, endpoints, client, namespace, name
):
    queue = client.namespace(namespace).queue(name, max_attempts=1)
    queue.put("job")
    fail_jobs(queue, 1)
    where = ["--endpoints", endpoints[0].removeprefix("tcp://")]

    lines = screen(running, "inspect", "queues", *where).splitlines()

    (line,) = [line for line in lines if line.startswith("bin/cluster") and name in line]
    words = shlex.split(line.partition("   ")[0])[1:]
    assert words[:3] == [*where, "queue"]
    (line,) = [line for line in screen(running, *words).splitlines() if " retry " in line]
    words = shlex.split(line.partition("   ")[0])[1:]
    assert screen(running, *words) == "retried 1 job\n"
    queue.clear()


def test_no_command_is_suggested_for_a_queue_whose_name_is_escaped(running, client):
    queue = client.namespace(b"\xff:").queue("binary", max_attempts=1)
    queue.put("job")
    fail_jobs(queue, 1)

    lines = screen(running, "inspect", "queues").splitlines()

    assert [line.split()[-1] for line in lines if "binary" in line] == ["\\xff:"] * 2
    queue.clear()


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["inspect", "hot", "user:"], 64, "takes a PREFIX"),
        (["inspect", "slow", "--for", "1s"], 64, "option of `inspect hot`"),
        (["inspect", "hot", "--for", "61s"], 64, "from 1ms to 60s"),
        (["inspect", "memory", "x" * (KEY_BYTES_MAX + 1)], 64, "a prefix has at most"),
        (["queue", "", "retry"], 64, "the name is empty"),
        (["queue", "\udcff", "retry"], 64, "not the name of a queue"),
        (["queue", "mail", "clear", "1"], 64, "takes no ID"),
        (["queue", "mial", "clear"], 1, "no such queue"),
        (["queue", "mial"], 1, "no such queue"),
    ],
)
def test_mistakes_are_explained(running, arguments, code, message):
    found, _, err = running(*arguments)

    assert (found, message in err) == (code, True), err
