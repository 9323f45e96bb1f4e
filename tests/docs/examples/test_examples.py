"""The programs of docs/examples work, also during a failover."""

import json
import os
import re
import subprocess

import pytest

from orchestrator.testing import RaftCluster
from raftcache.client import Client
from raftcache.client.recipes import Election
from tests.support.lua import needs_lua
from tests.support.paths import ROOT
from tests.support.waiting import wait_until

from .conftest import Start
from .sources import commands, example

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes

CALL_SECONDS = 60.0


@pytest.mark.parametrize(
    ("name", "last_line"),
    [
        ("rate_limiter.py", "ada is served"),
        ("cached_function.py", "tea: 314 cents"),
        ("job_queue.py", "5 words in all"),
    ],
)
def test_the_commands_at_the_top_of_an_example_run_as_they_are_written(
    name: str, last_line: str, raft_cluster: RaftCluster
) -> None:
    """In a clone, without the package being installed anywhere else."""
    environment = {**os.environ, **raft_cluster.environment}
    environment.pop("PYTHONPATH", None)
    script = "\n".join([*commands(name), "wait"])

    done = subprocess.run(
        ["sh", "-c", script], cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-1] == last_line


def test_the_failover_example_runs_and_leaves_nothing(tmp_path) -> None:
    [command] = commands("failover.py")
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    environment.pop("PYTHONPATH", None)

    done = subprocess.run(
        command.split(), cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stderr) == (0, "")
    assert re.search(r"killed (n.); n. leads.*\nread back: hello\nrestarted \1,", done.stdout)
    assert list(tmp_path.iterdir()) == []


def test_all_examples_are_started_with_the_python_of_the_project() -> None:
    for path in (ROOT / "docs/examples").glob("*.py"):
        started = [line for line in commands(path.name) if "docs/examples" in line]
        assert started
        assert all(line.startswith(".venv/bin/python ") for line in started)


def test_the_config_watcher_sees_every_change_over_a_failover(
    raft_cluster: RaftCluster, start: Start
) -> None:
    cache = raft_cluster.client(timeout=CALL_SECONDS)
    cache.set("config/colour", "red")
    cache.set("elsewhere", "1")

    watcher = start("config_watcher.py", endpoints=raft_cluster.endpoints)
    assert watcher.line() == '{"colour": "red"}'
    cache.set("config/size", "1")
    assert watcher.line() == '{"colour": "red", "size": "1"}'
    raft_cluster.kill_leader()
    for size in range(2, 5):
        cache.set("config/size", str(size))
    cache.delete("config/colour")

    assert [watcher.line() for _ in range(4)] == [
        '{"colour": "red", "size": "2"}',
        '{"colour": "red", "size": "3"}',
        '{"colour": "red", "size": "4"}',
        '{"size": "4"}',
    ]
    assert watcher.end() == 0


def test_the_config_watcher_shows_settings_beyond_the_first_page(
    raft_cluster: RaftCluster, start: Start
) -> None:
    settings = {f"{number:03}": "x" * 5_000 for number in range(500)}
    raft_cluster.client(timeout=CALL_SECONDS).namespace("config/").set_many(settings)

    watcher = start("config_watcher.py", endpoints=raft_cluster.endpoints)

    assert json.loads(watcher.line()) == settings


def test_rate_limiter_enforces_one_limit_across_processes(raft_cluster: RaftCluster) -> None:
    module = example("rate_limiter")
    module.ANSWER_SECONDS = CALL_SECONDS
    limiter = module.RateLimiter
    first = limiter(raft_cluster.client(timeout=CALL_SECONDS), calls=3, window=600.0)
    second = limiter(raft_cluster.client(timeout=CALL_SECONDS), calls=3, window=600.0)

    allowed = [one.allows("ada") for one in (first, second, first, second, first)]

    assert allowed == [True, True, True, False, False]
    assert first.allows("grace")
    cache = raft_cluster.client(timeout=CALL_SECONDS)
    assert cache.expire("calls/ada", 0.001)
    wait_until(lambda: cache.get("calls/ada") is None, "the window has ended")
    assert second.allows("ada")


def test_the_rate_limiter_serves_when_the_cache_does_not(raft_cluster: RaftCluster) -> None:
    module = example("rate_limiter")
    module.ANSWER_SECONDS = CALL_SECONDS
    limiter = module.RateLimiter(raft_cluster.client(timeout=CALL_SECONDS), calls=0)
    assert not limiter.allows("ada")

    module.ANSWER_SECONDS = 0.1
    raft_cluster.kill("majority")

    assert limiter.allows("ada")


def test_the_cron_job_goes_on_when_its_process_and_the_leader_die(
    raft_cluster: RaftCluster, start: Start
) -> None:
    """Each run is counted once, and the next process continues the count."""
    programs = {
        name: start("cron.py", name, "0.1", endpoints=raft_cluster.endpoints) for name in ("a", "b")
    }
    cache = raft_cluster.client(timeout=CALL_SECONDS)
    await_runs(cache, 2)
    raft_cluster.kill_leader()
    await_runs(cache, int(cache.get("cron/runs") or 0) + 2)
    leader = wait_until(Election(cache, "cron").leader, "a process is elected")
    dead = programs.pop(leader.decode())
    dead.process.kill()
    seen = dead.rest()
    runs_before = int(cache.get("cron/runs") or 0)

    (survivor,) = programs.values()
    seen += survivor.wait_for(lambda line: run_of(line) > runs_before)

    runs = [run_of(line) for line in seen if run_of(line)]
    assert len(runs) == len(set(runs)) >= 3, seen
    assert survivor.end() == 0


def await_runs(cache: Client[bytes], count: int) -> None:
    wait_until(lambda: int(cache.get("cron/runs") or 0) >= count, f"{count} runs")


def run_of(line: str) -> int:
    """Return the number of the run in a line, or 0."""
    return int(line.rpartition(" ")[2]) if ": run " in line else 0


def test_cached_function_is_computed_by_only_one_worker(
    raft_cluster: RaftCluster, start: Start
) -> None:
    programs = [
        start("cached_function.py", "tea", endpoints=raft_cluster.endpoints) for _ in range(3)
    ]

    printed = [program.rest() for program in programs]

    assert [lines[-1] for lines in printed] == ["tea: 314 cents"] * 3
    assert sum(len(lines) for lines in printed) == 4, "only one prints that it computes"


@needs_lua
def test_the_worker_of_celery_goes_on_after_a_failover(
    raft_cluster: RaftCluster, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("JOBS_URL", raft_cluster.job_url)
    start("celery_tasks.py", "work", endpoints=[])
    sender = start("celery_tasks.py", "send", "to be", "or not to", endpoints=[])
    assert sender.rest() == ["5 words in all"]

    raft_cluster.kill_leader()

    assert start("celery_tasks.py", "send", "to be", endpoints=[]).rest() == ["2 words in all"]
