"""The Redis gateway gives the replies of the releases. ``redis_replies`` describes them."""

import pytest

from raftcache.gateway.redis.commands.table import COMMANDS
from tests.support.redis_gateway import RedisGateway, single_node

from .redis_replies import CONVERSATION, PROTOCOLS, is_compatible, replies_to
from .releases import recorded, releases_with


def is_new(command, reply):
    """Return whether a release has refused a command that exists now."""
    name = command.split()[0]
    return name.encode() in COMMANDS and reply.startswith(f"-ERR '{name.lower()}' is not supported")


@pytest.mark.processes
@pytest.mark.parametrize("release", releases_with("redis.json"))
def test_replies_are_those_of_the_release(release, tmp_path):
    known = [row for row in recorded(release, "redis.json") if not is_new(*row[:2])]
    commands, *expected = zip(*known, strict=True)
    with single_node(tmp_path) as endpoints, RedisGateway(endpoints) as gateway:
        for protocol, replies in zip(PROTOCOLS, expected, strict=True):
            rows = zip(commands, replies, replies_to(commands, gateway, protocol), strict=True)

            assert [row for row in rows if not is_compatible(*row)] == [], f"RESP{protocol}"


@pytest.mark.completeness
def test_the_next_release_records_every_command():
    assert set(COMMANDS) <= set(CONVERSATION.encode().translate(None, b"~;").split())
