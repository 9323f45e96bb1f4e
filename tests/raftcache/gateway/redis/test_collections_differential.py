"""Collection commands return the same replies as in redis-server."""

import pytest

from tests.support.effort import scaled
from tests.support.redis_gateway import Wire

from .comparison import Comparison
from .random_collections import FORMS_BY_TYPE, RandomCollections

pytestmark = pytest.mark.slow

MIXES = {name: {"types": [name]} for name in FORMS_BY_TYPE} | {
    "all": {"types": list(FORMS_BY_TYPE), "others": 0.5},
    "groups": {"types": ["stream"], "others": 0.0},  # No string replaces a stream with its groups.
}
WAYS = {"singly": (400, 1, 0.0), "pipelines": (40, 30, 0.0), "scripts": (60, 6, 0.6)}
"""For each mode: the number of steps, the longest pipeline, and the fraction of scripts."""


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("mix", MIXES)
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_random_commands_get_the_replies_of_redis(gateway, real_redis, seed, mix, way):
    steps, pipeline, scripted = WAYS[way]
    commands = RandomCollections(f"{seed} {way}", scripted=scripted, **MIXES[mix])
    with Comparison(gateway.redis_port, real_redis, 2 + seed % 2, commands) as comparison:
        comparison.run(steps, pipeline=pipeline)
        comparison.end_transactions()
        comparison.send(commands.read_all())


CHANGES = {
    "RPUSH k a b": """LPUSH k c; LPUSHX k c; LPOP k; LPOP k 0; RPOP k 5; LMPOP 2 x k LEFT
        LSET k 0 a; LSET k 9 a; LINSERT k AFTER a c; LINSERT k AFTER x c; LREM k 0 a; LREM k 0 x
        LTRIM k 0 -1; LTRIM k 1 0; LMOVE k k LEFT LEFT; LMOVE x k LEFT LEFT; RPOPLPUSH k x""",
    "HSET k a 1 b x": """HSET k a 1; HSETNX k a 2; HSETNX k c 2; HDEL k a; HDEL k x; HINCRBY k a 0
        HINCRBY k b 1; HINCRBYFLOAT k a 0; LPUSH k a; GETDEL k; GETSET k 1; SET k 1 GET PXAT 1
        SET k 1 XX GET; GETEX k EX 1000; APPEND k a; INCR k; SET k 1; EXPIRE k 1000; COPY k x""",
    "DEL k": "LPUSHX k a; LPOP k; LTRIM k 0 1; LREM k 0 a; HDEL k a; HINCRBYFLOAT k a inf",
}
"""Maps a command that prepares the key `k` to the commands that may then change that key."""


@pytest.mark.parametrize("start", CHANGES)
def test_watch_notices_the_same_changes_as_in_redis(gateway, real_redis, start):
    def replies(port, change):
        steps = ["FLUSHALL", start, "WATCH k", change, "MULTI", "EXEC", "TYPE k"]
        with Wire(port) as wire:
            return wire.ask_all([step.split() for step in steps])

    for change in CHANGES[start].replace("\n", ";").split(";"):
        assert replies(gateway.redis_port, change) == replies(real_redis, change), change
