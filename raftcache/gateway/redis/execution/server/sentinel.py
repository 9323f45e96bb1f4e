"""The commands with which clients of Redis Sentinel find a server.

Each gateway names itself as the primary while it reaches a majority. It knows no replicas and no
other gateways: a client asks the gateways in its own list.
"""

from typing import Final

from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, Reply

USUAL_SERVICE: Final = b"mymaster"


def needs(client: ClientState, _arguments: Arguments) -> Wait:
    """Wait until it is known whether the gateway reaches a majority."""
    return client.gateway.sentinel.watch


def sentinel(client: ClientState, arguments: Arguments) -> Reply:
    """Execute a subcommand. Any name of a service means this cluster."""
    is_up = client.gateway.backend.quorum.is_reached
    host, port = _advertised(client)

    def primary(name: bytes) -> dict[bytes, bytes]:
        return {
            b"name": name,
            b"ip": host.encode(),
            b"port": b"%d" % port,
            b"flags": b"master" if is_up else b"s_down,o_down,master",
            b"role-reported": b"master",
            b"num-slaves": b"0",
            b"num-other-sentinels": b"0",
            b"quorum": b"1",
        }

    match arguments[1].upper():
        case b"GET-MASTER-ADDR-BY-NAME":
            return [host.encode(), b"%d" % port] if is_up else NULL_ARRAY
        case b"MASTER":
            return primary(arguments[2])
        case b"MASTERS":
            names = dict.fromkeys(
                [client.gateway.sentinel.cluster.encode() or USUAL_SERVICE, USUAL_SERVICE]
            )
            return [primary(name) for name in names]
        case _:
            return []


def _advertised(client: ClientState) -> tuple[str, int]:
    """Return the address of this gateway; by default that which the client has reached."""
    settings = client.gateway.settings
    if settings.redis_advertised is not None:
        return settings.redis_advertised.host, settings.redis_advertised.port
    host, port = client.local_address
    serves_other_hosts = settings.tls is not None or settings.plaintext
    return (settings.names[0] if settings.names and serves_other_hosts else host), port
