"""Pipelines to a Redis server, and their replies."""

import io
import math
from contextlib import closing

import pytest

from orchestrator.admin.data.redis_copy.address import parse_url
from orchestrator.admin.data.redis_copy.resp import read_replies
from orchestrator.admin.data.redis_copy.server import RedisServer, RedisUnavailable, Refusal
from tests.support.waiting import BOUND_S

REPLIES = b"+OK\r\n:-2\r\n$-1\r\n*-1\r\n*3\r\n*0\r\n$0\r\n\r\n-ERR no\r\n$3\r\n\r\n\xff\r\n"
PARSED = [b"OK", -2, None, None, [[], b"", Refusal("ERR no")], b"\r\n\xff"]


def parse(data):
    return read_replies(io.BytesIO(data), len(PARSED), Refusal)


@pytest.fixture
def server(source):
    with closing(RedisServer(parse_url(source.url), BOUND_S)) as server:
        yield server


def test_every_type_of_reply_is_parsed():
    assert parse(REPLIES) == PARSED


def test_truncated_replies_are_never_returned():
    for length in range(len(REPLIES)):
        with pytest.raises(ConnectionError):
            parse(REPLIES[:length])


def test_other_protocols_are_refused():
    for data in (b"HTTP/1.1 400\r\n", b"\n", b"$1\r\nabc\r\n", b"+" * 100_000):
        with pytest.raises(ValueError, match="not in the Redis protocol"):
            parse(data)


@pytest.mark.processes
def test_arguments_reach_redis_unchanged(server):
    strings = [b"", b"%d %b", b"\r\n$1\r\n", bytes(range(256)) * 4_000]
    assert server.read_all([("ECHO", string) for string in strings]) == strings
    numbers = [-math.inf, 1e-300, 1 / 3, 2**53]
    assert [float(server.read("ECHO", number)) for number in numbers] == numbers


@pytest.mark.processes
def test_unread_replies_are_dropped_after_an_interruption(server, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(RedisServer, "_receive", interrupt)
        with pytest.raises(KeyboardInterrupt):
            server.read("ECHO", "first")
    assert server.read("ECHO", "second") == b"second"


@pytest.mark.processes
def test_silent_server_causes_a_timeout(source):
    server = RedisServer(parse_url(source.url), 0.2)
    with closing(server), pytest.raises(RedisUnavailable, match="Timeout"):
        server.read("BLPOP", "missing", 0)
