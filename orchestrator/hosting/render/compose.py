"""Generates a compose file, which runs all nodes on one host for a trial."""

from typing import Any

from raftcache import __version__

from ..config.spec import Spec
from .node_command import client_port, kubernetes_name, node_arguments, probes_port
from .yaml_files import MERGE, write_documents

FILE = "compose.yaml"
_DATA, _KEYS = "/data", "/keys"

_FIRST_LINES = """
A trial setup: all nodes run on this host, so the data is lost with it. For several hosts, use
`raftcache render systemd` or `raftcache render kubernetes`.

  docker compose up --detach --wait
  docker compose exec n1 raftcache set greeting hello
  docker compose down            # --volumes also deletes the data and the credentials

Programs on this host connect to {endpoints},
with the credential from: docker compose cp n1:{keys}/client-admin.json ."""


def render_compose(spec: Spec) -> dict[str, str]:
    """Return the content of each file by its name."""
    port = client_port(spec)
    nodes = [f"n{place}" for place in range(1, (len(spec.hosts) or spec.nodes) + 1)]
    published = {node: port + place for place, node in enumerate(nodes, 1)}
    endpoints = ",".join(f"tcp://127.0.0.1:{each}" for each in published.values())
    shared = _shared(spec, nodes)
    services = {
        node: {
            MERGE: shared,
            "environment": {
                "RAFTCACHE_NODE_ADVERTISE": f"{node}:{port}",
                # For the commands of `docker compose exec`.
                "RAFTCACHE_ENDPOINTS": ",".join(f"tcp://{each}:{port}" for each in nodes),
                "RAFTCACHE_KEY": f"{_KEYS}/client-admin.json",
            },
            "ports": [f"127.0.0.1:{outside}:{port}"],
            "volumes": [f"keys:{_KEYS}", f"{node}:{_DATA}"],
        }
        for node, outside in published.items()
    }
    data = {
        "name": kubernetes_name(spec.cluster),
        "x-node": shared,
        "services": {"keys": _keys(nodes), **services},
        "volumes": {volume: {} for volume in ("keys", *nodes)},
    }
    comment = _FIRST_LINES.format(endpoints=endpoints, keys=_KEYS)
    return {FILE: write_documents((comment, data))}


def _keys(nodes: list[str]) -> dict[str, Any]:
    """Return the service that creates the credentials at the first start."""
    create = f"raftcache credentials create {_KEYS} --nodes {','.join(nodes)}"
    return {
        "image": f"raftcache:{__version__}",
        "entrypoint": ["sh", "-c", f"test -e {_KEYS}/trusted.json || {create}"],
        "healthcheck": {"disable": True},
        "volumes": [f"keys:{_KEYS}"],
    }


def _shared(spec: Spec, nodes: list[str]) -> dict[str, Any]:
    """Return what is the same for all nodes."""
    probes = f"127.0.0.1:{probes_port(spec)}"
    arguments = node_arguments(spec, nodes, data=f"{_DATA}/node", keys=_KEYS, http=probes)
    return {
        "image": f"raftcache:{__version__}",
        "command": ["node", *arguments],
        "restart": "unless-stopped",
        "depends_on": {"keys": {"condition": "service_completed_successfully"}},
        "healthcheck": {
            "test": [
                "CMD",
                "python",
                "-c",
                # Without spaces, because older versions of Podman split it there.
                # Docker may set `http_proxy` in all containers, which `urlopen` would use.
                (
                    "r=__import__('urllib.request').request;"
                    f"r.build_opener(r.ProxyHandler({{}})).open('http://{probes}/readyz')"
                ),
            ],
            "interval": "2s",
            "start_period": "30s",
        },
    }
