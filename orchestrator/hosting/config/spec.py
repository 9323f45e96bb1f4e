"""Declares the settings of cluster.yaml that only the orchestrator reads.

:mod:`raftcache.settings` has the settings of the nodes. The parser is elsewhere, so that few
modules import PyYAML.
"""

from typing import Annotated, Literal

from raftcache.common.text import names
from raftcache.settings import SECTIONS as SHARED_SECTIONS
from raftcache.settings import Setting, SharedSettings

NODES_MAX = 25
SEGMENTS_PER_NODE = 2
"""A node prepares its next segment while it writes the first."""
PORT_BAND = 100
"""Distance between the client, peer and event ports of a node."""
GATEWAY = names.GATEWAY
"""Name of the gateway in supervisord and in file names."""
GATEWAY_OFFSET = 80
"""Default port of the gateway relative to ``base_port``, above all client ports."""
REDIS_OFFSET = 79
"""Likewise for Redis' protocol."""
PASSWORD_VARIABLE = "RAFTCACHE_PASSWORD"  # noqa: S105 - a name
"""The environment variable with the password for ``gateway.plaintext``."""
PORTS_REFUSED_BY_BROWSERS = frozenset(
    {
        *(1719, 1720, 1723, 2049, 3659, 4045, 4190, 5060, 5061, 6000, 6566),
        *(6665, 6666, 6667, 6668, 6669, 6679, 6697, 10_080),
    }
)
"""Browsers open no page at these ports, because other protocols use them (Fetch standard, "bad
port"). Ports below 1024 are not listed."""

SECTIONS = {
    **SHARED_SECTIONS,
    "gateway": "Gateway for HTTP and Redis clients. A protocol is served if it has an address.",
    "gateway.tls": (
        "TLS for both protocols. Then clients need a token; `up` prints where the tokens are."
    ),
}
"""The sections of cluster.yaml with their descriptions."""

_GATEWAY_HTTP = Setting(
    "gateway.http",
    "Address of the HTTP gateway. `auto` is base_port + 80, or a free port with `base_port: auto`. "
    "An explicit address does not change with base_port. An address that other hosts can reach "
    "needs `gateway.tls` or `gateway.plaintext`.",
)
_GATEWAY_REDIS = Setting(
    "gateway.redis",
    "Address for clients of Redis. `auto` is base_port + 79. An address that other hosts can reach "
    "needs `gateway.tls` or `gateway.plaintext`.",
)


class Spec(SharedSettings, frozen=True, kw_only=True):
    """The values of cluster.yaml. `check --json` prints the names of the fields."""

    cluster: Annotated[
        str, Setting("cluster", "Name of the cluster: letters, digits, - and _.")
    ] = "demo"
    nodes: Annotated[
        int,
        Setting(
            "nodes",
            "Number of nodes; they are called n1, n2, n3. A cluster of 3 nodes "
            "tolerates one failure, and a cluster of 5 tolerates two. Use an odd number: 4 nodes "
            "tolerate no more failures than 3.",
            (1, NODES_MAX),
        ),
    ] = 3
    hosts: Annotated[
        tuple[str, ...],
        Setting(
            "hosts",
            "Host names or IPv4 addresses for which `render` writes files, with one node on each. "
            "`up` starts all nodes on this host and does not use them.",
        ),
    ] = ()
    host: Annotated[str, Setting("host", "Loopback address on which everything listens.")] = (
        "127.0.0.1"
    )
    base_port: Annotated[
        int | None,
        Setting(
            "base_port",
            "Node k listens on base_port + k for clients, on base_port + 100 + k for the other "
            "nodes, and on base_port + 200 + k for subscribers of its events. `auto` chooses free "
            "ports at the first `up`, and reuses them after `up --wipe` if they are still free.",
        ),
    ] = 7400
    """None: ``auto``."""
    restart: Annotated[
        Literal["on-crash", "never"],
        Setting(
            "restart",
            "`on-crash`: a node that crashes is started again. `never`: it stays down. Nodes that "
            "were stopped with `kill` or `stop` stay down until `start`.",
        ),
    ] = "on-crash"
    authentication: Annotated[
        bool,
        Setting(
            "authentication",
            "`up` creates credentials and tokens in `.cluster/`, and every port requires them, "
            "whichever user connects. A change needs `down` and `up`.",
        ),
    ] = False
    gateway_host: Annotated[str, _GATEWAY_HTTP] = ""
    """Empty if there is no HTTP gateway."""
    gateway_port: Annotated[int | None, _GATEWAY_HTTP] = None
    """None: ``base_port`` + :data:`GATEWAY_OFFSET`."""
    redis_host: Annotated[str, _GATEWAY_REDIS] = ""
    """Empty if there is no Redis gateway."""
    redis_port: Annotated[int | None, _GATEWAY_REDIS] = None
    """None: ``base_port`` + :data:`REDIS_OFFSET`."""
    large_transactions: Annotated[
        Literal["refuse", "split"],
        Setting(
            "gateway.large_transactions",
            "What happens to a Redis transaction, `MSET`, `DEL` or `UNLINK` that is too large to "
            "be atomic: above 200,000 commands, 100,000 changed keys or 64 MiB, or larger than the "
            "cache. `refuse`: it fails. `split`: it runs key by key, if it has no conditions or "
            "`WATCH`, and either only reads keys, or only sets, deletes and expires keys.",
        ),
    ] = "refuse"
    unconfirmed_pops: Annotated[
        Literal["return", "drop"],
        Setting(
            "gateway.unconfirmed_pops",
            "What happens to the element of a blocking pop if the gateway dies before it has "
            "acknowledged the pop. `return`: the element is requeued, and may be delivered twice. "
            "`drop`: the element may be lost.",
        ),
    ] = "return"
    gateway_certificate: Annotated[
        str,
        Setting(
            "gateway.tls.certificate",
            "Path of the certificate in PEM format, relative to this file. It is read again when "
            "it changes.",
        ),
    ] = ""
    gateway_key: Annotated[
        str, Setting("gateway.tls.key", "Path of the key of the certificate, without a password.")
    ] = ""
    plaintext: Annotated[
        bool,
        Setting(
            "gateway.plaintext",
            "Lets the gateway of `up` serve other hosts without TLS, as from a container. Every "
            f"client then needs the password that `up` reads from `{PASSWORD_VARIABLE}`.",
        ),
    ] = False
    gateway_names: Annotated[
        tuple[str, ...],
        Setting(
            "gateway.names",
            "Names and addresses by which clients reach the gateway, besides that of "
            "`gateway.http`. Requests to other names are refused. `SENTINEL` names the first.",
        ),
    ] = ()
    node_routes: Annotated[
        Literal["token", "open", "off"],
        Setting(
            "gateway.node_routes",
            "Adding and removing nodes over HTTP. `token`: needs the token that `up` prints. "
            "`open`: needs no token. `off`: disabled.",
        ),
    ] = "token"

    @property
    def needs_tokens(self) -> bool:
        """Whether every client of the gateway needs a token. The password is a token, too."""
        return bool(self.gateway_certificate) or self.plaintext or self.authentication
