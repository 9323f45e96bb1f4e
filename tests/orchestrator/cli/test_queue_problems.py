"""The first line of `queue` and `inspect queues`."""

import pytest

from orchestrator.cli.commands.inspect.tables import print_queues
from orchestrator.cli.console import Console
from raftcache.common.formats.inspect_replies import JobQueue
from raftcache.monitoring.inspection.topics import Queues


@pytest.mark.parametrize(
    ("has_leader", "first_line"),
    [
        (True, "celery: 300 jobs, no job taken for 95 s"),
        (False, "workers can't take jobs: the cluster has no leader"),
    ],
)
def test_the_first_line_says_why_jobs_wait(capsys, has_leader, first_line):
    celery = JobQueue(15, b"celery", "list", 300, unserved_ms=95_000)
    report = Queues("n1", [], job_queues=[celery], has_leader=has_leader).with_table()

    print_queues(Console("queue", as_json=False), report, 20)

    assert capsys.readouterr().out.splitlines()[0] == first_line
