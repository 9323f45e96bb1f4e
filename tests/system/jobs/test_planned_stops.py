"""Planned stops lose no due job of the real schedulers, and are refused if they would."""

import json
import os
import signal
from unittest.mock import Mock

import pytest
from huey import MemoryHuey
from huey.storage import SCHEDULE_POP_LUA
from redis import Redis
from redis.exceptions import ResponseError

from orchestrator.cli.foreground import Foreground
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import REDIS_OFFSET
from tests.support.shell import SMALL_LOG, cluster_in
from tests.support.waiting import BOUND_S, wait_until

from .systems import SENDER, WORKERS, JobSystem

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "base_port: auto\nnodes: 1\nchaos: {enabled: true}\ngateway: {redis: auto}\n"
SCHEDULE, QUEUE = "huey.schedule.huey", "huey.redis.huey"
DUE_JOBS = 300


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("stops"), YAML) as shell:
        yield shell


@pytest.fixture
def shell(shared):
    yield shared
    (shared.folder / "cluster.yaml").write_text(YAML)
    shared.document("up", "--wipe")


@pytest.fixture
def url(shell):
    return f"redis://127.0.0.1:{shell.remembered()['base_port'] + REDIS_OFFSET}/0"


@pytest.fixture
def database(url):
    with Redis.from_url(url, socket_timeout=BOUND_S) as client:
        yield client


@pytest.fixture
def scheduler(url):
    """Remove two due tasks, and return a function that sends the next push."""
    huey = MemoryHuey()
    mail = huey.task(name="mail")(lambda: None)
    tasks = [huey.serialize_task(mail.s()) for _ in range(2)]
    with Redis.from_url(url, single_connection_client=True, socket_timeout=BOUND_S) as client:
        client.zadd(SCHEDULE, dict.fromkeys(tasks, 1))
        assert len(client.eval(SCHEDULE_POP_LUA, 1, SCHEDULE, 2)) == 2
        yield lambda: client.connection.send_command("LPUSH", QUEUE, tasks.pop())


def gateway_pid(shell):
    return json.loads((shell.folder / ".cluster/run/gateway.running").read_text())["pid"]


@pytest.mark.parametrize(
    ("system", "key", "command"),
    [
        ("huey", SCHEDULE, "down"),
        ("huey", SCHEDULE, "restart gateway"),
        ("sidekiq", "schedule", "stop gateway"),
    ],
)
def test_a_stop_loses_no_due_job(shell, url, database, tmp_path, monkeypatch, system, key, command):
    monkeypatch.setenv("DELAY", "1")
    with JobSystem(system, tmp_path) as jobs:
        jobs.start(SENDER, url)
        for _ in range(DUE_JOBS):
            jobs.send()
        wait_until(lambda: not jobs.unanswered(), "the jobs are sent")
        if system == "huey":  # Its workers move delayed tasks into the schedule.
            tasks = database.lpop(QUEUE, DUE_JOBS)
            database.zadd(SCHEDULE, dict.fromkeys(tasks, 1))
        jobs.start(WORKERS[0], url)
        wait_until(lambda: database.zcard(key) < DUE_JOBS, "the scheduler begins")

        shell.document(*command.split())
        shell.document("up")

        wait_until(lambda: len(jobs.runs()) == DUE_JOBS, "all jobs run", pause_s=0.1)


def test_a_command_says_why_it_waits_and_can_be_interrupted(shell, database, scheduler):
    pid = gateway_pid(shell)
    with shell.running("down") as down:
        assert "is enqueuing due jobs (2 left)" in down.stderr.readline()
        down.send_signal(signal.SIGINT)
        down.communicate(timeout=BOUND_S)
    scheduler()
    database.zadd(SCHEDULE, {"task": 1})

    def gets_due_task():
        try:
            return database.eval(SCHEDULE_POP_LUA, 1, SCHEDULE, 2)
        except ResponseError:
            return None

    wait_until(gets_due_task, "schedulers are served again", pause_s=0.1)
    assert gateway_pid(shell) == pid


def test_sigterm_waits_for_a_scheduler(shell, scheduler):
    log = shell.folder / ".cluster/logs/gateway.log"

    os.kill(gateway_pid(shell), signal.SIGTERM)
    wait_until(lambda: "the stop is delayed" in log.read_text(), "the gateway waits")
    scheduler()
    scheduler()
    wait_until(lambda: "the gateway stopped" in log.read_text(), "the gateway stops")

    shell.document("up")
    with Redis(port=shell.remembered()["base_port"] + REDIS_OFFSET) as database:
        assert database.llen(QUEUE) == 2


def test_no_planned_stop_happens_while_a_push_waits_for_space(shell, database, scheduler):
    before = shell.pids(), gateway_pid(shell)
    shell.document("disk", "all", "--full")
    scheduler()
    restarts = ["restart gateway", "restart all gateway", "restart --rolling all gateway"]

    for command in ["down", "stop all gateway", *restarts, "up"]:
        if command == "up":
            (shell.folder / "cluster.yaml").write_text(YAML.replace("{redis: auto}", "{}"))
        code, _, error = shell(*command.split())

        assert (command, code) == (command, 75), error
        assert "(2 left), and waits for memory or disk space" in " ".join(error.split())
        assert (shell.pids(), gateway_pid(shell)) == before

    (shell.folder / "cluster.yaml").write_text(YAML)
    shell.document("heal")
    scheduler()
    shell.document("down")
    shell.document("up")
    assert database.llen(QUEUE) == 2


@pytest.mark.parametrize("force", ["kill gateway", "down --wipe"])
def test_a_stop_without_a_majority_must_be_forced(shell, scheduler, force):
    shell.document("kill", "all")
    scheduler()

    code, _, error = shell("down")

    assert code == 75
    assert "waits for a majority" in " ".join(error.split())
    shell.document(*force.split())
    if force == "kill gateway":
        shell.document("down")


def test_a_gateway_that_up_could_not_remove_can_be_killed(shell, scheduler):
    shell.document("disk", "all", "--full")
    scheduler()
    (shell.folder / "cluster.yaml").write_text(YAML.replace("{redis: auto}", "{}"))
    shell.document("up", code=75)

    shell.document("kill", "gateway")

    shell.document("down")


def test_a_container_stops_as_soon_as_its_scheduler_has_finished(shell, scheduler, monkeypatch):
    """Docker sends only one SIGTERM."""
    shell.document("disk", "all", "--full")
    scheduler()
    errors = []

    def heal(error):
        errors.append(error.exit_code)
        shell.document("heal")
        scheduler()

    foreground = Foreground(Mock(), Cluster.at(shell.folder / "cluster.yaml").paths, plaintext=True)
    monkeypatch.setattr(foreground, "_print_error", heal)
    monkeypatch.setattr(signal, "signal", Mock())

    assert (foreground._stop(), errors) == (0, [75])
