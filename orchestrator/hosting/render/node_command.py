"""The arguments of ``raftcache node``, which are the same in all generated files."""

from collections.abc import Sequence

from ..config.spec import Spec
from ..config.table import NODE_SETTINGS

PORT = 7400
"""Where clients connect, with ``base_port: auto``."""
PROBES_OFFSET = 90
"""Port of ``/livez`` and ``/readyz`` relative to the client port: beside that of the gateway."""
_ALWAYS_WRITTEN = ("raft.heartbeat", "raft.election_timeout", "cache.max_bytes")
"""Settings that depend on the hosts, so that they are worth showing with their defaults too."""


def node_arguments(
    spec: Spec, hosts: Sequence[str], *, data: str, keys: str, http: str
) -> list[str]:
    """Return the arguments of all nodes. Each node needs its ``--advertise`` besides.

    Args:
        spec: the values of cluster.yaml.
        hosts: the host names of the first nodes.
        data: the directory of the node.
        keys: the folder with the keys.
        http: where ``/livez`` and ``/readyz`` are served.
    """
    port = client_port(spec)
    return [
        f"--cluster={spec.cluster}",
        f"--data={data}",
        f"--keys={keys}",
        f"--listen=0.0.0.0:{port}",
        f"--http={http}",
        f"--join={','.join(f'{host}:{port}' for host in hosts)}",
        f"--expect={len(hosts)}",
        *_settings(spec),
    ]


def client_port(spec: Spec) -> int:
    """Return the port for clients, which is the same on all hosts."""
    return spec.base_port or PORT


def probes_port(spec: Spec) -> int:
    """Return the port of ``/livez`` and ``/readyz``."""
    return client_port(spec) + PROBES_OFFSET


def _settings(spec: Spec) -> list[str]:
    """Return an argument for each setting that is not the default."""
    return [
        f"--{row.flag}={row.text(spec)}"
        for row in NODE_SETTINGS
        if row.value(spec) != row.value(Spec()) or row.setting.name in _ALWAYS_WRITTEN
    ]
