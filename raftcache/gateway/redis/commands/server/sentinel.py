"""The commands with which clients of Redis Sentinel find a server.

Each gateway names itself as the primary while it reaches a majority. It knows no replicas and no
other gateways: a client asks those of its own list.
"""

from typing import Final

from ...replies import NULL_ARRAY, Reply
from ..plans import Arguments
from .state import ClientState, Wait

USUAL_SERVICE: Final = b"mymaster"
SENTINEL_ARITIES: Final = {
    b"GET-MASTER-ADDR-BY-NAME": 3,
    b"MASTER": 3,
    b"MASTERS": 2,
    b"REPLICAS": 3,
    b"SENTINELS": 3,
    b"SLAVES": 3,
}


def needs(client: ClientState, _arguments: Arguments) -> Wait:
    """Wait until it is known whether the gateway reaches a majority."""
    return client.server.majority.watch


def sentinel(client: ClientState, arguments: Arguments) -> Reply:
    """Execute a subcommand. Any name of a service means this cluster."""
    majority = client.server.majority
    is_up = majority.is_reached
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
            names = dict.fromkeys([majority.cluster.encode() or USUAL_SERVICE, USUAL_SERVICE])
            return [primary(name) for name in names]
        case _:
            return []


def _advertised(client: ClientState) -> tuple[str, int]:
    """Return the address of this gateway; by default that which the client has reached."""
    settings = client.server.settings
    if settings.redis_advertised is not None:
        return settings.redis_advertised.host, settings.redis_advertised.port
    host, port = client.local_address
    return (settings.names[0] if settings.names and settings.tls else host), port
