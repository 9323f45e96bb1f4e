"""The commands with which clients check a server and its replication."""

import time

from ...replies import PONG, Reply, ReplyError
from ..databases import Database
from ..plans import Arguments, Plan, constant, integer, wrong_arity
from .state import ClientState, Wait


def needs_majority(client: ClientState, _arguments: Arguments) -> Wait | None:
    """Make a command fail without a majority, because health checks send it."""
    majority = client.server.majority
    return None if majority.has_just_answered else majority.require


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


def role(_client: ClientState, _arguments: Arguments) -> Reply:
    """``ROLE``."""
    return [b"master", 0, []]


def wait(client: ClientState, arguments: Arguments) -> Reply:
    """``WAIT``: the followers in a majority, which had each write before it was answered."""
    integer(arguments[1])
    if integer(arguments[2]) < 0:
        raise ReplyError("ERR timeout is negative")
    return client.server.nodes.count // 2


def no_cluster(_client: ClientState, _arguments: Arguments) -> Reply:
    """Refuse a command of Redis Cluster."""
    raise ReplyError("ERR This instance has cluster support disabled")
