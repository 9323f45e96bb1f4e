"""The commands with which clients check a server and its replication."""

from raftcache.gateway.redis.commands.plans import Arguments, integer
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.resp.replies import Reply, ReplyError


def needs_quorum(client: ClientState, arguments: Arguments) -> Wait | None:
    """Make a command fail without a majority, because health checks send it.

    While the gateway serves workers, a ``PING`` waits unless its connection has shown what it is
    for. Celery begins each connection so, and drops a task if it can't connect to retry it.
    """
    quorum = client.gateway.backend.quorum
    if quorum.has_just_answered:
        return None
    is_first_ping = not client.has_used_data and arguments[0].upper() == b"PING"
    if is_first_ping and client.gateway.backend.job_writes.workers:
        client.link.wait_through_outages()
    return lambda: quorum.require(client.context)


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
