"""The commands with which clients check a server, and which need no state."""

import time

from raftcache.gateway.redis.resp.replies import PONG

from .databases import Database
from .plans import Arguments, Plan, constant, wrong_arity


def ping(_database: Database, arguments: Arguments) -> Plan:
    """``PING [message]``."""
    if len(arguments) > 2:
        raise wrong_arity(arguments)
    return constant(arguments[1] if len(arguments) == 2 else PONG)


def echo(_database: Database, arguments: Arguments) -> Plan:
    """``ECHO message``."""
    return constant(arguments[1])


def time_(_database: Database, _arguments: Arguments) -> Plan:
    """``TIME``."""
    return Plan([], lambda _: [b"%d" % part for part in divmod(time.time_ns() // 1_000, 10**6)])
