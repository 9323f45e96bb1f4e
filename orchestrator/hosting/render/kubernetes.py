"""Generates the objects that run a cluster on Kubernetes."""

from typing import Any

from raftcache import __version__

from ..config.spec import Spec
from . import commands
from .commands import client_port, kubernetes_name, node_arguments, probes_port
from .sizes import disk_gib, gateway_memory_mib, memory_mib, start_seconds
from .yaml_files import Document, write_documents

FILE = "raftcache.yaml"
USER_ID = 10_001
"""The user in docs/deployment/Dockerfile."""
_EVENTS_OFFSET = 200
_DATA = "/data"
_KEYS = "/keys"
_WITHOUT_PRIVILEGES = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "capabilities": {"drop": ["ALL"]},
}


def render_kubernetes(spec: Spec) -> dict[str, str]:
    """Return the content of each file by its name."""
    name = kubernetes_name(spec.cluster)
    pods = [f"{name}-{place}" for place in range(len(spec.hosts) or spec.nodes)]
    return {
        FILE: write_documents(
            (_first_lines(name, pods), _nodes_service(name, spec)),
            (f"Clients connect to tcp://{name}:{client_port(spec)}.", _client_service(name, spec)),
            ("A pod may be evicted only while all others are ready.", _disruption_budget(name)),
            (_SET_COMMENT, _stateful_set(name, pods, spec)),
            *(_gateways(name, pods, spec) if spec.redis_host else ()),
        )
    }


def _first_lines(name: str, pods: list[str]) -> str:
    return f"""
A cluster of Raft Cache with {len(pods)} nodes. Create its credentials first:
  raftcache credentials create keys --nodes {",".join(pods)}
  mkdir secret && cp keys/trusted.json keys/node-*.json secret    # not those of clients
  kubectl create secret generic {name}-keys --from-file=secret
  kubectl apply -f {FILE}
docs/operate/deployment.md describes what can be changed.

The names of the pods. They have to be known before the pods are ready, or no cluster could form."""


_SET_COMMENT = """
You may change the image, the resources, and the size and class of the volumes.
- replicas: before you lower it, remove the nodes from the cluster with `raftcache remove`.
- updateStrategy: a rolling update would stop a pod while another one is down, which costs the
  majority. After a change, replace the pods with docs/deployment/update-pods.sh.
- affinity: a host never runs two nodes. In a test cluster with fewer hosts, delete it.
- resources: a limit for the processor would suspend busy nodes, which causes elections.
- defaultMode: 288 is 0440. The node refuses credentials that every user can read."""


def _object(kind: str, api: str, name: str, cluster: str, spec: dict[str, Any]) -> dict[str, Any]:
    metadata = {"name": name, "labels": _labels(cluster)}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec}


def _service(name: str, cluster: str, ports: dict[str, int], **spec: Any) -> dict[str, Any]:
    spec["ports"] = [{"name": port_name, "port": number} for port_name, number in ports.items()]
    return _object("Service", "v1", name, cluster, spec)


def _labels(name: str) -> dict[str, str]:
    return {"app.kubernetes.io/name": "raftcache", "app.kubernetes.io/instance": name}


def _nodes_service(name: str, spec: Spec) -> dict[str, Any]:
    port = client_port(spec)
    ports = {
        "clients": port,
        "nodes": port + 100,
        "events": port + _EVENTS_OFFSET,
        "probes": probes_port(spec),
    }
    headless = {"clusterIP": "None", "publishNotReadyAddresses": True}
    return _service(f"{name}-nodes", name, ports, **headless, selector=_labels(name))


def _client_service(name: str, spec: Spec) -> dict[str, Any]:
    port = client_port(spec)
    ports = {"clients": port, "events": port + _EVENTS_OFFSET}
    return _service(name, name, ports, selector=_labels(name))


def _disruption_budget(name: str) -> dict[str, Any]:
    selector = {"matchLabels": _labels(name)}
    return _object(
        "PodDisruptionBudget",
        "policy/v1",
        name,
        name,
        {"maxUnavailable": 1, "selector": selector},
    )


def _stateful_set(name: str, pods: list[str], spec: Spec) -> dict[str, Any]:
    return _object(
        "StatefulSet",
        "apps/v1",
        name,
        name,
        {
            "serviceName": f"{name}-nodes",
            "replicas": len(pods),
            "podManagementPolicy": "Parallel",
            # None deletes the default from a StatefulSet that was created without a strategy.
            "updateStrategy": {"type": "OnDelete", "rollingUpdate": None},
            "selector": {"matchLabels": _labels(name)},
            "template": {"metadata": {"labels": _labels(name)}, "spec": _pod(name, pods, spec)},
            "volumeClaimTemplates": [
                {
                    "metadata": {"name": "data"},
                    "spec": {
                        "accessModes": ["ReadWriteOnce"],
                        "resources": {"requests": {"storage": f"{disk_gib(spec)}Gi"}},
                    },
                }
            ],
        },
    )


def _pod(name: str, pods: list[str], spec: Spec) -> dict[str, Any]:
    return {
        "affinity": {
            "podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [
                    {
                        "labelSelector": {"matchLabels": _labels(name)},
                        "topologyKey": "kubernetes.io/hostname",
                    }
                ]
            }
        },
        **_running(_container(name, pods, spec), f"{name}-keys"),
    }


def _running(container: dict[str, Any], secret: str) -> dict[str, Any]:
    """Return the fields of a pod without privileges, which has one container and one secret."""
    return {
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": USER_ID,
            "runAsGroup": USER_ID,
            "fsGroup": USER_ID,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "automountServiceAccountToken": False,
        # Kubernetes would set variables such as RAFTCACHE_NODES_PORT for a cluster `raftcache`.
        "enableServiceLinks": False,
        "containers": [container],
        "volumes": [
            {"name": "keys", "secret": {"secretName": secret, "defaultMode": 0o440}},
        ],
    }


def _container(name: str, pods: list[str], spec: Spec) -> dict[str, Any]:
    port = client_port(spec)
    domain = f"{name}-nodes.$(NAMESPACE).svc"
    arguments = node_arguments(
        spec,
        [f"{pod}.{domain}" for pod in pods],
        data=f"{_DATA}/node",
        keys=_KEYS,
        http=f"0.0.0.0:{probes_port(spec)}",  # the probes come from the host of the pod
    )
    memory = {"memory": f"{memory_mib(spec)}Mi"}
    return {
        "name": "node",
        "image": f"raftcache:{__version__}",
        "args": ["node", f"--advertise=$(POD_NAME).{domain}:{port}", *arguments],
        "env": [_from_field("POD_NAME", "name"), _from_field("NAMESPACE", "namespace")],
        "ports": [
            {"name": "clients", "containerPort": port},
            {"name": "probes", "containerPort": probes_port(spec)},
        ],
        "readinessProbe": _probe("/readyz", seconds=2, failures=2),
        "livenessProbe": _probe("/livez", seconds=10, failures=start_seconds(spec) // 10),
        "resources": {"requests": {"cpu": "500m", **memory}, "limits": memory},
        "securityContext": _WITHOUT_PRIVILEGES,
        "volumeMounts": [
            {"name": "data", "mountPath": _DATA},
            {"name": "keys", "mountPath": _KEYS, "readOnly": True},
        ],
    }


def _gateways(cluster: str, pods: list[str], spec: Spec) -> list[Document]:
    """Return two gateways, and the Service that leads to those which reach a majority."""
    name = f"{cluster}-gateway"

    def labels() -> dict[str, str]:
        return _labels(cluster) | {"app.kubernetes.io/name": "raftcache-gateway"}

    ports = {"redis": commands.redis_port(spec), "https": commands.https_port(spec)}
    service = _service(name, cluster, ports, selector=labels())
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": labels()},
    }
    pod = _running(_gateway_container(cluster, pods, spec, ports), name)
    deployment = {
        "replicas": 2,
        "selector": {"matchLabels": labels()},
        "template": {
            "metadata": {"labels": labels()},
            "spec": {"topologySpreadConstraints": [spread], **pod},
        },
    }
    files = [f"keys/{commands.CREDENTIAL}", commands.CERTIFICATE, commands.CERTIFICATE_KEY]
    comment = f"""
Gateways for clients of Redis. They start when their secret exists, with a certificate for
{name}.NAMESPACE.svc and a file of tokens. The nodes need the new trusted.json.
  raftcache credentials add keys gateway --role write
  kubectl create secret generic {name} --from-file={",".join([*files, commands.TOKENS])}"""
    url = f"rediss://:TOKEN@{name}.NAMESPACE.svc:{ports['redis']}"
    return [
        (f"Clients of Redis connect to {url}.", service),
        (comment, _object("Deployment", "apps/v1", name, cluster, deployment)),
    ]


def _gateway_container(
    cluster: str, pods: list[str], spec: Spec, ports: dict[str, int]
) -> dict[str, Any]:
    nodes = [f"{pod}.{cluster}-nodes.$(NAMESPACE).svc" for pod in pods]
    arguments = commands.gateway_arguments(spec, nodes, files=_KEYS, http_host="0.0.0.0")  # noqa: S104
    service = f"{cluster}-gateway.$(NAMESPACE).svc"
    https = {"port": "https", "scheme": "HTTPS"}
    return {
        "name": "gateway",
        "image": f"raftcache:{__version__}",
        "args": ["gateway", f"--names={service}", *arguments],
        "env": [_from_field("NAMESPACE", "namespace")],
        "ports": [
            {"name": port_name, "containerPort": number} for port_name, number in ports.items()
        ],
        "readinessProbe": _probe("/readyz", seconds=2, failures=3, **https),
        "livenessProbe": _probe("/healthz", seconds=10, failures=3, **https),
        "resources": {
            "requests": {"cpu": "250m", "memory": "512Mi"},
            "limits": {"memory": f"{gateway_memory_mib(spec)}Mi"},
        },
        "securityContext": _WITHOUT_PRIVILEGES,
        "volumeMounts": [{"name": "keys", "mountPath": _KEYS, "readOnly": True}],
    }


def _from_field(variable: str, field: str) -> dict[str, Any]:
    return {"name": variable, "valueFrom": {"fieldRef": {"fieldPath": f"metadata.{field}"}}}


def _probe(path: str, *, seconds: int, failures: int, **request: str) -> dict[str, Any]:
    return {
        "httpGet": {"path": path, "port": "probes", **request},
        "periodSeconds": seconds,
        "timeoutSeconds": 2,
        "failureThreshold": failures,
    }
