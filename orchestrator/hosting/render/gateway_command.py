"""The arguments of ``raftcache gateway`` in all generated files."""

from collections.abc import Sequence

from ..config.spec import GATEWAY_OFFSET, REDIS_OFFSET, Spec
from ..config.table import SETTINGS
from .node_command import client_port

CREDENTIAL = "client-gateway.json"
CERTIFICATE, CERTIFICATE_KEY, TOKENS = "tls.pem", "tls.key", "tokens"


def gateway_arguments(spec: Spec, hosts: Sequence[str], *, files: str, http_host: str) -> list[str]:
    """Return the arguments of all gateways. Each needs its ``--redis-advertise`` besides.

    Args:
        spec: the values of cluster.yaml.
        hosts: the host names of the nodes.
        files: the folder with the credential, the certificate, its key and the tokens.
        http_host: the address for HTTPS, with the probes and the metrics.
    """
    limits = [SETTINGS["limits.value"], SETTINGS["limits.clients"]]
    return [
        f"--endpoints={','.join(f'{host}:{client_port(spec)}' for host in hosts)}",
        f"--key={files}/{CREDENTIAL}",
        f"--redis=0.0.0.0:{redis_port(spec)}",
        f"--listen={http_host}:{https_port(spec)}",
        f"--tls-certificate={files}/{CERTIFICATE}",
        f"--tls-key={files}/{CERTIFICATE_KEY}",
        f"--tokens={files}/{TOKENS}",
        *(f"--{row.flag}={row.text(spec)}" for row in limits),
        f"--large-transactions={spec.large_transactions}",
    ]


def redis_port(spec: Spec) -> int:
    """Return the port for clients of Redis."""
    return spec.redis_port or client_port(spec) + REDIS_OFFSET


def https_port(spec: Spec) -> int:
    """Return the port for HTTPS."""
    return spec.gateway_port or client_port(spec) + GATEWAY_OFFSET
