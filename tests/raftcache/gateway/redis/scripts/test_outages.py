"""Scripts in a database for jobs wait for a majority, and are applied once."""

import pytest

from raftcache.errors import NoLeader
from raftcache.gateway.redis.backend import Backend
from raftcache.gateway.redis.job_databases import JobDatabases

COUNT = ["EVAL", "return redis.call('rpush', KEYS[1], 1)", 1, "a"]


@pytest.mark.parametrize("in_commit", [False, True], ids=["read", "commit"])
def test_scripts_wait_until_the_cluster_answers_again(wire, monkeypatch, in_commit):
    send = Backend.send
    refused = []

    async def refuse_some(backend, op, fields, seconds, *, writes):
        if writes == in_commit and len(refused) < 5 and "redis/0/a" in repr(fields):
            refused.append(op)
            raise backend.failure(NoLeader("no leader", applied="no"))
        return await send(backend, op, fields, seconds, writes=writes)

    wire.ask("SCRIPT", "LOAD", COUNT[1])
    monkeypatch.setattr(Backend, "send", refuse_some)
    monkeypatch.setattr(Backend, "send_now", lambda *_, **__: False)
    always_first = property(lambda _: frozenset([0]), lambda *_: None)
    monkeypatch.setattr(JobDatabases, "numbers", always_first, raising=False)

    assert wire.ask_all([COUNT] * 3) == [b":1\r\n", b":2\r\n", b":3\r\n"]
    assert len(refused) == 5
