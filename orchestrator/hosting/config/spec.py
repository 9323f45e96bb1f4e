"""The values of cluster.yaml, without its parser, so that few modules import PyYAML."""

import msgspec

NODES_MAX = 25
PORT_BAND = 100
"""Distance between the client, peer and event ports of a node."""
GATEWAY = "gateway"
"""Name of the HTTP gateway in supervisord and in file names."""
GATEWAY_OFFSET = 80
"""Default port of the gateway relative to ``base_port``, above all client ports."""
PORTS_REFUSED_BY_BROWSERS = frozenset(
    {
        *(1719, 1720, 1723, 2049, 3659, 4045, 4190, 5060, 5061, 6000, 6566),
        *(6665, 6666, 6667, 6668, 6669, 6679, 6697, 10_080),
    }
)
"""Browsers open no page at these ports, because other protocols use them (Fetch standard, "bad
port"). Ports below 1024 are not listed."""
KIB, MIB, GIB = 1024, 1024**2, 1024**3


class Spec(msgspec.Struct, frozen=True, kw_only=True):
    """The values of cluster.yaml, with defaults."""

    cluster: str = "demo"
    nodes: int = 3
    hosts: tuple[str, ...] = ()
    """Hosts for which `render` writes files."""
    host: str = "127.0.0.1"
    base_port: int | None = 7400
    """None: the first `up` chooses free ports."""
    heartbeat_ms: int = 50
    election_timeout_min_ms: int = 150
    election_timeout_max_ms: int = 300
    detect_disconnects: bool = True
    durability: str = "fsync"
    segment_bytes: int = 16 * MIB
    snapshot_wal_bytes: int = 64 * MIB
    snapshots_kept: int = 2
    value_bytes: int = 1 * MIB
    request_bytes: int = 4 * MIB
    clients: int = 10_000
    history_bytes: int = 8 * MIB
    """Size of the history; it is at least three times ``value_bytes``, whatever this says."""
    cache_bytes: int = 512 * MIB
    """Memory for keys and values on each node."""
    eviction: str = "volatile-lru"
    """Which keys are evicted: ``volatile-lru``, ``allkeys-lru`` or ``none``."""
    chaos_enabled: bool = False
    restart: str = "on-crash"
    gateway_host: str = ""
    """Address of the HTTP gateway; empty if there is none."""
    gateway_port: int | None = None
    """None: ``base_port`` + :data:`GATEWAY_OFFSET`."""
    gateway_certificate: str = ""
    """Path of the certificate for HTTPS, relative to the folder of cluster.yaml."""
    gateway_key: str = ""
    gateway_names: tuple[str, ...] = ()
    """Names of the gateway besides its address."""
    node_routes: str = "token"
    """Who may add and remove nodes over HTTP: ``token``, ``open`` or ``off``."""
