"""Workers and operators can retry and discard jobs while the cache is full."""

from contextlib import suppress
from types import SimpleNamespace

import pytest

from orchestrator.admin.data.client import OneShotClient
from orchestrator.admin.data.queues import QueueAdmin
from raftcache.client import Client, OverQuota
from raftcache.client.recipes import QueueStats
from raftcache.common.formats.job_keys import DATA, JOBS, encode_state, job_key
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

from .scripted import state_of

MAIL = b"queue/mail/"
CACHE_BYTES = 2**21


@pytest.fixture(params=[(250, 1), (3, 600_000)], ids=["many", "large"])
def full(request, stack):
    """Return a completely full cache whose jobs have all failed.

    Only the first job has a recorded error.
    """
    count, size = request.param
    node = stack.enter_context(MemoryNode(cache_bytes=CACHE_BYTES, eviction="none"))
    cache = stack.enter_context(Client([node.endpoint], timeout=BOUND_S, session_ttl=600))
    mail = cache.queue("mail", max_attempts=1)
    mail.put_many([bytes(size)] * count)
    with suppress(OSError), mail.get():
        raise OSError("down")
    cache.delete_range(MAIL + JOBS)
    fill(cache)
    state = state_of([node])
    state.cluster_id = cache.status()["cluster_id"]
    tool = OneShotClient(state, seconds=BOUND_S)
    stack.callback(tool.close)
    return SimpleNamespace(cache=cache, mail=mail, admin=QueueAdmin(tool, MAIL), count=count)


def fill(cache):
    for bits in reversed(range(21)):
        with suppress(OverQuota):
            cache.set(f"filler/{bits}", bytes(2**bits))
    with pytest.raises(OverQuota):
        cache.set("filler/last", b"")


@pytest.mark.slow
def test_each_retry_leaves_room_for_a_claim(full):
    failed = full.mail.failed()
    assert (len(failed), failed[0].error) == (full.count, "OSError: down")

    for job in failed:
        assert full.mail.retry(job.id)
        full.mail.get(0).postpone()

    assert not full.mail.retry(full.count + 1)
    assert full.mail.stats() == QueueStats(full.count, 0, 0)


def test_library_discards_and_clears(full):
    assert full.mail.discard(2)
    fill(full.cache)

    assert full.mail.clear() == full.count - 1


@pytest.mark.slow
@pytest.mark.parametrize("action", ["retry", "discard", "clear"])
def test_command_changes_all_jobs(full, action):
    assert sum(full.admin.change(action, [])) == full.count

    assert full.mail.stats() == QueueStats(full.count if action == "retry" else 0, 0, 0)


def test_command_skips_ids_without_a_failed_job(full):
    assert sum(full.admin.change("retry", [2, 3, full.count + 1])) == 2


def test_only_the_state_of_an_existing_job_needs_no_room(full):
    state = encode_state(0, 0)

    for key, value in [
        (job_key(MAIL, JOBS, full.count + 1), state),
        (job_key(MAIL, JOBS, 2), state + b" "),
        (job_key(MAIL, DATA, full.count + 1), state),
    ]:
        with pytest.raises(OverQuota):
            full.cache.set(key, value)
