"""Clients of a release share a queue with current ones."""

import subprocess
import sys

import pytest

from raftcache.client import Client
from raftcache.client.recipes import QueueStats
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .releases import check_out

pytestmark = pytest.mark.processes

WORKER = """
import sys
from raftcache.client import Client

with Client(sys.argv[1], codec="str", timeout=60) as cache:
    mail = cache.queue("mail")
    assert not hasattr(mail, "clear"), "this is the released client"
    print(mail.stats(), [job.value for job in mail.failed()])
    assert mail.discard(1) and mail.retry(2)
    while job := mail.get(timeout=0):
        with job:
            print(job.value, job.attempt)
    print([*cache.keys()])
    mail.put("old")
    mail.get().release()
"""


def test_released_worker_counts_the_same_and_leaves_no_keys(tmp_path):
    check_out("e65ea89", tmp_path)
    with MemoryNode() as node, Client(node.endpoint, codec="str", timeout=BOUND_S) as cache:
        mail = cache.queue("mail", retry_delay=3_600)
        mail.put_many(["discarded", "retried", "failed once"])
        mail.put("delayed", delay=3_600)
        for queue in [cache.queue("mail", max_attempts=1)] * 2 + [mail]:
            with pytest.raises(OSError, match="down"), queue.get():
                raise OSError("down")
        assert mail.stats() == QueueStats(2, 0, 2)

        output = subprocess.check_output(
            [sys.executable, "-c", WORKER, node.endpoint], cwd=tmp_path, text=True, timeout=BOUND_S
        )

        assert output.splitlines() == [
            "QueueStats(waiting=2, claimed=0, failed=2) ['discarded', 'retried']",
            *("retried 1", "failed once 2", "delayed 1"),
            "[b'queue/mail/last~pinned']",
        ]
        job = cache.queue("mail").get(timeout=0)
        assert (job.value, job.attempt) == ("old", 2)
