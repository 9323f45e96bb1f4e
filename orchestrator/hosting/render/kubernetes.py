"""Generates the objects that run a cluster on Kubernetes."""

from copy import deepcopy
from typing import Any

from raftcache.common.network.addresses import EVENTS_OFFSET
from raftcache.gateway.settings import PLANNED_STOP_SECONDS

from ..config.spec import Spec
from . import commands, gateway_probe, gateway_wait
from .commands import (
    DEFAULT_CONTAINERS,
    Containers,
    client_port,
    kubernetes_name,
    node_arguments,
    probes_port,
)
from .sizes import disk_gib, gateway_memory_mib, memory_mib, silent_seconds, start_seconds
from .yaml_files import Document, write_documents

FILE = "raftcache.yaml"
USER_ID = 10_001
"""The user in docs/deployment/Dockerfile."""
_PRE_STOP_SECONDS = 10
"""How long a gateway goes on listening while all hosts learn that its Service has dropped it."""
_START_SECONDS = 300
"""How long a process may take to open its ports, with a wide margin for a busy host."""
_AFFINITY_SECONDS = 86_400
"""The most that Kubernetes allows. It counts from a client's last new connection."""
_DATA = "/data"
_KEYS = "/keys"
_WITHOUT_PRIVILEGES = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "capabilities": {"drop": ["ALL"]},
}


def render_kubernetes(spec: Spec, containers: Containers = DEFAULT_CONTAINERS) -> dict[str, str]:
    """Return the content of each file by its name."""
    name = kubernetes_name(spec.cluster)
    pods = [f"{name}-{place}" for place in range(len(spec.hosts) or spec.nodes)]
    return {
        FILE: write_documents(
            (_first_lines(name, pods), _nodes_service(name, spec)),
            (f"Clients connect to tcp://{name}:{client_port(spec)}.", _client_service(name, spec)),
            (
                "A pod may be evicted only while all others are ready.",
                _disruption_budget(name, name, _labels(name)),
            ),
            (_SET_COMMENT, _stateful_set(name, pods, spec, containers)),
            *(_gateways(name, spec, containers.image) if spec.redis_host else ()),
        )
    }


def _first_lines(name: str, pods: list[str]) -> str:
    return f"""
A cluster of Raft Cache with {len(pods)} nodes. Create its credentials first:
  raftcache credentials create keys --nodes {",".join(pods)}
  mkdir secret && cp keys/trusted.json keys/node-*.json secret    # no client credentials
  kubectl create secret generic {name}-keys --from-file=secret
  kubectl apply -f {FILE}
docs/operate/containers.md describes what can be changed.

The names of the pods. They have to be known before the pods are ready, or no cluster could form."""


_SET_COMMENT = """
The option --image of `raftcache render` sets the image.
- replicas: before you lower it, remove the nodes from the cluster with `raftcache remove`.
- updateStrategy: a rolling update would stop a pod while another one is down, which costs the
  majority. After a change, replace the pods with docs/deployment/update-pods.sh.
- affinity: a host never runs two nodes. For a test cluster with fewer hosts, render with
  --share-hosts.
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
        "events": port + EVENTS_OFFSET,
        "probes": probes_port(spec),
    }
    headless = {"clusterIP": "None", "publishNotReadyAddresses": True}
    return _service(f"{name}-nodes", name, ports, **headless, selector=_labels(name))


def _client_service(name: str, spec: Spec) -> dict[str, Any]:
    port = client_port(spec)
    ports = {"clients": port, "events": port + EVENTS_OFFSET}
    return _service(name, name, ports, selector=_labels(name))


def _disruption_budget(name: str, cluster: str, labels: dict[str, str]) -> dict[str, Any]:
    selector = {"matchLabels": labels}
    return _object(
        "PodDisruptionBudget",
        "policy/v1",
        name,
        cluster,
        {"maxUnavailable": 1, "selector": selector},
    )


def _stateful_set(name: str, pods: list[str], spec: Spec, containers: Containers) -> dict[str, Any]:
    pod = _running(_container(name, pods, spec, containers.image), f"{name}-keys")
    if not containers.share_hosts:
        pod = {"affinity": _on_different_hosts(name), **pod}
    return _object(
        "StatefulSet",
        "apps/v1",
        name,
        name,
        {
            "serviceName": f"{name}-nodes",
            "replicas": len(pods),
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": _labels(name)},
            "template": {"metadata": {"labels": _labels(name)}, "spec": pod},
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


def _on_different_hosts(name: str) -> dict[str, Any]:
    term = {
        "labelSelector": {"matchLabels": _labels(name)},
        "topologyKey": "kubernetes.io/hostname",
    }
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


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


def _container(name: str, pods: list[str], spec: Spec, image: str) -> dict[str, Any]:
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
        "image": image,
        "args": ["node", f"--advertise=$(POD_NAME).{domain}:{port}", *arguments],
        "env": [_from_field("POD_NAME", "name"), _from_field("NAMESPACE", "namespace")],
        "ports": [
            {"name": "clients", "containerPort": port},
            {"name": "probes", "containerPort": probes_port(spec)},
        ],
        "startupProbe": _startup_probe("/livez", _START_SECONDS + start_seconds(spec)),
        "readinessProbe": _probe("/readyz", seconds=2, failures=2),
        "livenessProbe": _probe("/livez", seconds=10, failures=silent_seconds(spec) // 10),
        "resources": {"requests": {"cpu": "250m", **memory}, "limits": memory},
        "securityContext": _WITHOUT_PRIVILEGES,
        "volumeMounts": [
            {"name": "data", "mountPath": _DATA},
            {"name": "keys", "mountPath": _KEYS, "readOnly": True},
        ],
    }


def _gateways(cluster: str, spec: Spec, image: str) -> list[Document]:
    """Return two gateways, with a Service for caches and a Service for job systems."""
    name = f"{cluster}-gateway"

    def labels() -> dict[str, str]:
        return _labels(cluster) | {"app.kubernetes.io/name": "raftcache-gateway"}

    ports = {"redis": commands.redis_port(spec), "https": commands.https_port(spec)}
    service = _service(name, cluster, ports, selector=labels())
    spread = {  # Hosts that are cordoned do not count, and neither do the pods of an old version.
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor",
        "matchLabelKeys": ["pod-template-hash"],
        "labelSelector": {"matchLabels": labels()},
    }
    container = _gateway_container(cluster, spec, ports, image)
    pod = {"initContainers": [_wait_for_nodes(cluster, spec, container)]} | _running(
        container, name
    )
    # A gateway that is killed while it stops may deliver the elements of its pops twice.
    pod["terminationGracePeriodSeconds"] = _PRE_STOP_SECONDS + PLANNED_STOP_SECONDS
    deployment = {
        "replicas": 2,
        "strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
        "selector": {"matchLabels": labels()},
        "template": {
            "metadata": {"labels": labels()},
            "spec": {"topologySpreadConstraints": [spread], **pod},
        },
    }
    files = [f"keys/{commands.CREDENTIAL}", commands.CERTIFICATE, commands.CERTIFICATE_KEY]
    comment = f"""
Gateways for clients of Redis. They start when their secret exists, with a certificate for
{name}.NAMESPACE.svc and {cluster}-jobs.NAMESPACE.svc, and a file of tokens.
The nodes need the new trusted.json.
  raftcache credentials add keys gateway --role write
  kubectl create secret generic {name} --from-file={",".join([*files, commands.TOKENS])}
- initContainers: an upgrade must replace the gateways after the nodes. So a new gateway waits
  while a node runs an older build, unless no other gateway serves.
- readinessProbe: a gateway that can't serve requests is ready only if no other gateway can, so
  that workers can connect and wait while the nodes have no majority."""
    url = f"rediss://:TOKEN@{name}.NAMESPACE.svc:{ports['redis']}"
    return [
        (f"Clients of Redis connect to {url}.", service),
        _jobs_service(cluster, spec, labels()),
        ("One gateway at a time may be evicted.", _disruption_budget(name, cluster, labels())),
        (comment, _object("Deployment", "apps/v1", name, cluster, deployment)),
    ]


def _jobs_service(cluster: str, spec: Spec, selector: dict[str, str]) -> Document:
    name = f"{cluster}-jobs"
    port = commands.redis_port(spec)
    comment = f"""
Job systems connect to rediss://:TOKEN@{name}.NAMESPACE.svc:{port}.
- sessionAffinity: a worker may take a job on one connection and record it on another. If these
  reach different gateways, the loss of one gateway can lose the job."""
    return comment, _service(
        name,
        cluster,
        {"redis": port},
        selector=selector,
        sessionAffinity="ClientIP",
        sessionAffinityConfig={"clientIP": {"timeoutSeconds": _AFFINITY_SECONDS}},
    )


def _gateway_container(
    cluster: str, spec: Spec, ports: dict[str, int], image: str
) -> dict[str, Any]:
    # The Service stays the same when nodes are added or removed, and any node names all members.
    nodes = [f"{cluster}.$(NAMESPACE).svc"]
    arguments = commands.gateway_arguments(spec, nodes, files=_KEYS, http_host="0.0.0.0")  # noqa: S104
    service = f"{cluster}-gateway.$(NAMESPACE).svc"
    https = {"port": "https", "scheme": "HTTPS"}
    return {
        "name": "gateway",
        "image": image,
        "args": ["gateway", f"--names={service}", *arguments],
        "env": [_from_field("NAMESPACE", "namespace")],
        "ports": [
            {"name": port_name, "containerPort": number} for port_name, number in ports.items()
        ],
        "startupProbe": _startup_probe("/healthz", _START_SECONDS, **https),
        "readinessProbe": {
            "exec": {"command": gateway_probe.probe_command(f"{cluster}-gateway", ports["https"])},
            "periodSeconds": 5,
            "timeoutSeconds": gateway_probe.SECONDS_MAX,
            "failureThreshold": 2,
        },
        "livenessProbe": _probe("/healthz", seconds=10, failures=6, **https),
        "lifecycle": {"preStop": {"exec": {"command": ["sleep", str(_PRE_STOP_SECONDS)]}}},
        "resources": {
            "requests": {"cpu": "100m", "memory": "512Mi"},
            "limits": {"memory": f"{gateway_memory_mib(spec)}Mi"},
        },
        "securityContext": _WITHOUT_PRIVILEGES,
        "volumeMounts": [{"name": "keys", "mountPath": _KEYS, "readOnly": True}],
    }


def _wait_for_nodes(cluster: str, spec: Spec, gateway: dict[str, Any]) -> dict[str, Any]:
    shared = ("image", "env", "resources", "securityContext", "volumeMounts")
    nodes = [f"{cluster}-nodes.$(NAMESPACE).svc", str(client_port(spec))]
    gateways = [f"{cluster}-gateway.$(NAMESPACE).svc", str(commands.https_port(spec))]
    return {
        "name": "wait-for-nodes",
        "command": gateway_wait.COMMAND,
        "args": [*nodes, *gateways, f"{_KEYS}/{commands.CREDENTIAL}"],
        **{field: deepcopy(gateway[field]) for field in shared},
    }


def _from_field(variable: str, field: str) -> dict[str, Any]:
    return {"name": variable, "valueFrom": {"fieldRef": {"fieldPath": f"metadata.{field}"}}}


def _startup_probe(path: str, seconds_max: int, **request: str) -> dict[str, Any]:
    """Return the probe that has to succeed once before the other probes begin."""
    return _probe(path, seconds=2, failures=seconds_max // 2, **request)


def _probe(path: str, *, seconds: int, failures: int, **request: str) -> dict[str, Any]:
    return {
        "httpGet": {"path": path, "port": "probes", **request},
        "periodSeconds": seconds,
        "timeoutSeconds": 2,
        "failureThreshold": failures,
    }
