"""Counts the jobs that are lost when the gateway or Redis is restarted or killed.

    benchmarks/run jobs restarts [COMMIT] [--times 20] [--fault restart|kill] [--only celery,rq]

This cache has three nodes, Redis has one server, and both sync every write. A restart is
`bin/cluster restart gateway`, or SIGTERM for Redis. A kill is SIGKILL. Each server is started again
at once.

The libraries share a database, and go through the same faults. Each has two workers from
tests/system/jobs, with the settings of the guide, and a backlog of up to 200 jobs that sleep for
50 ms. After each fault, the workers reconnect, and are paused until all backlogs are refilled. No
job is sent during a fault. At the end, the workers empty their queues. They record their runs in
files; the results that they store are not checked.

  lost      The job never ran, and its library has no means to find it.
  delayed   It ran, but after a job that was sent at least 10 places behind it.
  stranded  It has not run yet, and waits for a timeout of its library.
  failed    Its library lists it as failed, now or after a timeout. It may have run.
  repeated  It ran more than once, or it ran and will be requeued after a timeout.
  exits     A worker exited, and was replaced.
  hangs     A worker was not busy again after a minute, and was replaced.

The exit code is 1 if the working tree loses a job.
"""

import argparse
import os
import random
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

import redis

from benchmarks.options import add_selection, add_shared_options
from benchmarks.peers.redis import Redis
from benchmarks.versions import checked_out
from tests.system.jobs.systems import SYSTEMS

from .outcomes import READ_UNFINISHED, Outcome, count
from .supervisor import Supervisor
from .turns import JobGateway, url_of
from .workers import WAIT_SECONDS_MAX, job_system

FAULTS: Final = ("restart", "kill")
JOB_SECONDS: Final = 0.05
BUSY_SECONDS: Final = (0.5, 1.0)
"""How long the workers run before a fault. It varies, so that faults hit each phase of a job."""
POLL_SECONDS: Final = 0.25
QUIET_SECONDS: Final = 20.0
"""Longer than the cluster needs to requeue the unacknowledged pops of a dead gateway."""
COUNTS: Final = (*Outcome._fields, "exits", "hangs")


def restart(server: JobGateway | Redis, fault: str) -> None:
    """Stop or kill the process that the workers are connected to, and wait until it is back."""
    if isinstance(server, Redis):
        if fault == "restart":
            server.shut_down()
        else:
            server.stop()
        server.start_again()
    else:
        server.control(fault, "gateway")
        if fault == "kill":
            server.control("start", "gateway")


def await_busy_workers(supervisors: Sequence[Supervisor]) -> None:
    """Wait until all workers are busy with a backlog, and no job is being sent."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    for supervisor in supervisors:
        supervisor.note_server_start()
    while waiting := [supervisor.jobs for supervisor in supervisors if not supervisor.refill()]:
        if time.monotonic() > deadline:
            raise SystemExit(f"{waiting[0].name} makes no progress:\n{waiting[0].logs()}")
        time.sleep(POLL_SECONDS)
    for supervisor in supervisors:
        supervisor.jobs.resume()
    time.sleep(random.SystemRandom().uniform(*BUSY_SECONDS))


def await_idle_workers(supervisors: Sequence[Supervisor]) -> None:
    """Wait until no job has run for ``QUIET_SECONDS``."""
    runs, changed_at = 0, time.monotonic()
    while time.monotonic() < changed_at + QUIET_SECONDS:
        time.sleep(POLL_SECONDS)
        for supervisor in supervisors:
            supervisor.replace_exited()
        if (total := sum(supervisor.jobs.count_runs() for supervisor in supervisors)) > runs:
            runs, changed_at = total, time.monotonic()


def report(server: JobGateway | Redis, fault: str, supervisor: Supervisor) -> Outcome:
    """Count the jobs of a library, and print its row."""
    jobs = supervisor.jobs
    with redis.Redis.from_url(url_of(server), protocol=2, decode_responses=True) as database:
        outcome = count(jobs.accepted(), jobs.runs(), READ_UNFINISHED[jobs.name](database))
    cells = " | ".join(f"{number:,}" for number in (*outcome, supervisor.exits, supervisor.hangs))
    print(f"| {fault} | {server.name} | {jobs.name} | {cells} |", flush=True)
    return outcome


def measure(server: JobGateway | Redis, fault: str, systems: Sequence[str], times: int) -> int:
    """Run the libraries through the faults, print their rows, and return the lost jobs' number."""
    with server, ExitStack() as stack:
        supervisors = [
            Supervisor(stack.enter_context(job_system(name)), url_of(server)) for name in systems
        ]
        await_busy_workers(supervisors)
        for number in range(1, times + 1):
            print(f"{server.name}: {fault} {number} of {times}", end="\r", file=sys.stderr)
            restart(server, fault)
            await_busy_workers(supervisors)
        await_idle_workers(supervisors)
        return sum(report(server, fault, supervisor).lost for supervisor in supervisors)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commit", nargs="?", help="0.6.0 or later (default: only Redis)")
    parser.add_argument("--fault", choices=FAULTS, help="default: both")
    add_selection(parser, SYSTEMS)
    add_shared_options(parser, times=20)


def main(given: argparse.Namespace) -> int:
    """Measure one server after the other with each fault."""
    os.environ.update(JOB_SECONDS=str(JOB_SECONDS), PAUSABLE="1")
    systems = given.only or SYSTEMS
    peers: list[JobGateway | Redis] = [Redis("Redis", "fsync")]
    lost = 0
    with ExitStack() as stack:
        if given.commit:
            commit, folder = stack.enter_context(checked_out(given.commit))
            peers.append(JobGateway(commit, "fsync", folder))
        print(f"| fault | server | library | {' | '.join(COUNTS)} |")
        print(f"| --- | --- | --- |{' ---: |' * len(COUNTS)}", flush=True)
        for fault in [given.fault] if given.fault else FAULTS:
            lost += measure(JobGateway("working tree", "fsync"), fault, systems, given.times)
            for peer in peers:
                measure(peer, fault, systems, given.times)
    return 1 if lost else 0
