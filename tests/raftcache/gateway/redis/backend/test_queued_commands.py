"""A command that has queued behind an unanswered request fails, unless it waits through outages."""

from concurrent.futures import Future
from time import monotonic
from unittest.mock import Mock

import pytest

from raftcache.errors import Unreachable
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.quorum import Quorum


def test_a_command_of_a_job_database_keeps_waiting_until_its_client_leaves():
    quorum, caller, queued_at = (
        Quorum(Mock(), Mock(), Mock()),
        Mock(departure=Future()),
        monotonic(),
    )
    in_cache, in_jobs = CommandContext(4), CommandContext(4, (caller,))
    quorum.report_unanswered()

    quorum.check_after_queueing(in_jobs, queued_at)

    caller.departure.set_result(None)
    for context in (in_cache, in_jobs):
        with pytest.raises(Unreachable):
            quorum.check_after_queueing(context, queued_at)
