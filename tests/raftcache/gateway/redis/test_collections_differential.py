"""Random commands for collections get the replies of redis-server."""

import pytest

from tests.support.effort import scaled

from .comparison import Comparison
from .random_collections import FORMS_BY_TYPE, RandomCollections

MIXES = {name: {"types": [name]} for name in FORMS_BY_TYPE} | {
    "all": {"types": [*FORMS_BY_TYPE], "others": 0.5}
}
WAYS = {"singly": (400, 1, 0.0), "pipelines": (40, 30, 0.0), "scripts": (60, 6, 0.6)}
"""The number of steps, the most commands in each, and the share of scripts."""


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
