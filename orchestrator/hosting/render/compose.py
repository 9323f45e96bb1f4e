"""Generates a compose file, which runs all nodes on one host for a trial."""

from typing import Any

from raftcache.gateway.settings import PLANNED_STOP_SECONDS

from ..config.spec import Spec
from . import commands
from .commands import (
    DEFAULT_CONTAINERS,
    Containers,
    client_port,
    kubernetes_name,
    node_arguments,
    probes_port,
)
from .sizes import start_seconds
from .yaml_files import MERGE, write_documents

FILE = "compose.yaml"
_DATA = "/data"
_KEYS = "/keys"

_FIRST_LINES = """
A trial setup: all nodes run on this host, so the data is lost with it. For several hosts, use
`raftcache render systemd` or `raftcache render kubernetes`.

  docker compose up --detach --wait
  docker compose exec n1 raftcache set greeting hello
  docker compose down            # --volumes also deletes the data and the credentials

Programs on this host connect to {endpoints},
with the credential from: docker compose cp n1:{keys}/client-admin.json ."""


def render_compose(spec: Spec, containers: Containers = DEFAULT_CONTAINERS) -> dict[str, str]:
    """Return the content of each file by its name."""
    port = client_port(spec)
    nodes = [f"n{place}" for place in range(1, (len(spec.hosts) or spec.nodes) + 1)]
    published = {node: port + place for place, node in enumerate(nodes, 1)}
    endpoints = ",".join(f"tcp://127.0.0.1:{host_port}" for host_port in published.values())
    shared = _shared(spec, nodes, containers.image)
    services = {
        node: {
            MERGE: shared,
            "environment": {
                "RAFTCACHE_NODE_ADVERTISE": f"{node}:{port}",
                # For the commands of `docker compose exec`.
                "RAFTCACHE_ENDPOINTS": ",".join(f"tcp://{node}:{port}" for node in nodes),
                "RAFTCACHE_KEY": f"{_KEYS}/client-admin.json",
            },
            "ports": [f"127.0.0.1:{outside}:{port}"],
            "volumes": [f"keys:{_KEYS}", f"{node}:{_DATA}"],
        }
        for node, outside in published.items()
    }
    comment = _FIRST_LINES.format(endpoints=endpoints, keys=_KEYS)
    if spec.redis_host:
        services["gateway"] = _gateway(spec, nodes, containers.image)
        comment += _gateway_lines(commands.redis_port(spec), commands.https_port(spec))
    data = {
        "name": kubernetes_name(spec.cluster),
        "x-node": shared,
        "services": {"keys": _keys(spec, nodes, containers.image), **services},
        "volumes": {volume: {} for volume in ("keys", *nodes)},
    }
    return {FILE: write_documents((comment, data))}


def _gateway_lines(port: int, https_port: int) -> str:
    return f"""

Clients of Redis connect to rediss://:TOKEN@127.0.0.1:{port}:
  docker compose cp gateway:{_KEYS}/{commands.CERTIFICATE} .
  docker compose exec gateway cat {_KEYS}/{commands.TOKENS}
  redis-cli -p {port} --tls --cacert {commands.CERTIFICATE} -a TOKEN

The live page is at https://127.0.0.1:{https_port}/. It asks for the same token."""


def _keys(spec: Spec, nodes: list[str], image: str) -> dict[str, Any]:
    """Return the service that creates the credentials at the first start."""
    creating = {"trusted.json": f"raftcache credentials create {_KEYS} --nodes {','.join(nodes)}"}
    if spec.redis_host:
        creating[commands.CREDENTIAL] = f"raftcache credentials add {_KEYS} gateway --role write"
        creating[commands.CERTIFICATE] = (
            "openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=gateway"
            " -addext subjectAltName=DNS:gateway,DNS:localhost,IP:127.0.0.1"
            f" -keyout {_KEYS}/{commands.CERTIFICATE_KEY} -out {_KEYS}/{commands.CERTIFICATE}"
        )
    script = "; ".join(f"test -e {_KEYS}/{file} || {create}" for file, create in creating.items())
    return {
        "image": image,
        "entrypoint": ["sh", "-ec", script],
        "healthcheck": {"disable": True},
        "volumes": [f"keys:{_KEYS}"],
    }


def _gateway(spec: Spec, nodes: list[str], image: str) -> dict[str, Any]:
    """Return the gateway for clients of Redis. It creates its tokens at the first start."""
    address = f"127.0.0.1:{commands.redis_port(spec)}"
    ports = commands.redis_port(spec), commands.https_port(spec)
    arguments = commands.gateway_arguments(spec, nodes, files=_KEYS, http_host="0.0.0.0")  # noqa: S104
    trusting = f"__import__('ssl').create_default_context(cafile='{_KEYS}/{commands.CERTIFICATE}')"
    url = f"https://127.0.0.1:{commands.https_port(spec)}/readyz"
    service = _service(spec, image, url, f",r.HTTPSHandler(context={trusting})")
    # Compose stops a service before its dependencies, and the drain needs the nodes.
    service["depends_on"] |= {node: {"condition": "service_started"} for node in nodes}
    return {
        "command": ["gateway", f"--redis-advertise={address}", *arguments],
        **service,
        "stop_grace_period": f"{PLANNED_STOP_SECONDS}s",
        "ports": [f"127.0.0.1:{port}:{port}" for port in ports],
        "volumes": [f"keys:{_KEYS}"],
    }


def _shared(spec: Spec, nodes: list[str], image: str) -> dict[str, Any]:
    """Return what is the same for all nodes."""
    probes = f"127.0.0.1:{probes_port(spec)}"
    arguments = node_arguments(spec, nodes, data=f"{_DATA}/node", keys=_KEYS, http=probes)
    return {"command": ["node", *arguments], **_service(spec, image, f"http://{probes}/readyz")}


def _service(spec: Spec, image: str, url: str, handlers: str = "") -> dict[str, Any]:
    """Return the fields of a service that is healthy when this URL answers."""
    return {
        "image": image,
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
                    f"r.build_opener(r.ProxyHandler({{}}){handlers}).open('{url}')"
                ),
            ],
            "interval": "2s",
            "start_period": f"{start_seconds(spec)}s",
        },
    }
