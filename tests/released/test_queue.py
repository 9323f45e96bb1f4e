"""Current clients share a queue with the clients of a release, and use one on its nodes."""

import subprocess
import sys
from contextlib import suppress

import pytest

from raftcache.client import Client, OverQuota
from raftcache.client.recipes import QueueStats
from raftcache.common.formats.job_keys import JOBS, job_key
from tests.support.memory_node import MemoryNode
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S

from .releases import SUPPORTED_RELEASES, check_out

pytestmark = pytest.mark.processes

SMALL_CLUSTER = """\
cluster: small
nodes: 1
base_port: auto
cache: {max_bytes: 1MiB, eviction: none}
"""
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
    check_out("0.1.0", tmp_path)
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


@pytest.mark.parametrize("release", SUPPORTED_RELEASES)
def test_jobs_are_postponed_in_the_full_cache_of_a_release(release, tmp_path):
    check_out(release, tmp_path)
    shell = Shell(tmp_path, SMALL_CLUSTER, root=tmp_path)
    try:
        assert shell("up")[0] == 0
        with Client.local(tmp_path, timeout=BOUND_S) as cache:
            mail = cache.queue("mail", max_attempts=1)
            mail.put_many(["of 0.1.0", "current"])
            cache.set(job_key(b"queue/mail/", JOBS, 1), b"000000")
            for bits in reversed(range(20)):
                with suppress(OverQuota):
                    cache.set(f"filler/{bits}", bytes(2**bits))

            for _ in range(2):
                jobs = [mail.get(timeout=0), mail.get(timeout=0)]
                assert [job.attempt for job in jobs] == [1, 1]
                for job in jobs:
                    job.postpone()
    finally:
        shell.end()
