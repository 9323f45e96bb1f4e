"""The commands with which clients check a server and its replication."""

from raftcache.gateway.redis.commands.plans import Arguments, integer
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.resp.replies import Reply, ReplyError


def needs_quorum(client: ClientState, _arguments: Arguments) -> Wait | None:
    """Make a command fail without a majority, because health checks send it."""
    quorum = client.gateway.backend.quorum
    return None if quorum.has_just_answered else lambda: quorum.require(client.context)


def role(_client: ClientState, _arguments: Arguments) -> Reply:
    """``ROLE``."""
    return [b"master", 0, []]


def wait(client: ClientState, arguments: Arguments) -> Reply:
    """``WAIT``: return the number of followers in a majority.

    At least that many followers have stored each write before it is acknowledged.
    """
    integer(arguments[1])
    if integer(arguments[2]) < 0:
        raise ReplyError("ERR timeout is negative")
    return client.gateway.nodes.count // 2


def no_cluster(_client: ClientState, _arguments: Arguments) -> Reply:
    """Refuse a command of Redis Cluster."""
    raise ReplyError("ERR This instance has cluster support disabled")
