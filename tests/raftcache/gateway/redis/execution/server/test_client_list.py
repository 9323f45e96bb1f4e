"""``CLIENT LIST`` and ``CLIENT INFO`` show the state of a transaction as Redis does."""

import re

import pytest

from tests.support.redis_cluster import run
from tests.support.redis_gateway import Wire

FIELDS = re.compile(rb" ((?:flags|db|sub|psub|ssub|multi|multi-mem|cmd)=\S*)")
PIPELINES = [
    "MULTI",
    "MULTI; SET a 1; GET a",
    "MULTI; SET a 1; UNKNOWN; GET a",
    "MULTI; GET",
    "MULTI; SET a 1; MULTI; WATCH a; PING",
    "MULTI; SELECT 3; UNWATCH",
    "MULTI; SET a 1; EXEC",
    "MULTI; SET a 1; DISCARD",
    "MULTI; SET a 1; RESET",
    "MULTI; GET; EXEC; MULTI; GET a",
    "WATCH a; MULTI; GET a",
    "CLIENT INFO; MULTI; GET a",
    "MULTI; SET a 1; CLIENT INFO; GET a; EXEC; CLIENT INFO",
    "MULTI; CLIENT INFO; SELECT 3; SELECT 99; CLIENT INFO; SELECT 4; EXEC; MULTI; GET a",
    "SUBSCRIBE a; PSUBSCRIBE b",
]


def shown_fields(port, pipeline):
    """Return the fields in the replies to a pipeline, and in another client's list afterwards."""
    with Wire(port) as wire, Wire(port) as observer:
        number = int(wire.ask("CLIENT", "ID")[1:])
        replies = [*run(wire, pipeline), observer.ask("CLIENT", "LIST", "ID", number)]
    return FIELDS.findall(b"".join(replies))


@pytest.mark.slow
@pytest.mark.parametrize("pipeline", PIPELINES)
def test_the_fields_of_a_transaction_match_redis(gateway, real_redis, pipeline):
    assert shown_fields(gateway.redis_port, pipeline) == shown_fields(real_redis, pipeline)
