"""The objects for Kubernetes."""

import pytest
import yaml

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.render.kubernetes import render_kubernetes

from .checkers import complaints_of


def rendered(text=""):
    return render_kubernetes(parse_spec(text.encode()).spec)["raftcache.yaml"]


def objects(text=""):
    return {
        (each["kind"], each["metadata"]["name"]): each["spec"]
        for each in yaml.safe_load_all(rendered(text))
    }


def pod(text=""):
    return objects(text)["StatefulSet", "demo"]["template"]["spec"]


@pytest.mark.slow
def test_kubernetes_accepts_the_objects(tmp_path):
    text = rendered()

    def complaints(text):
        (tmp_path / "raftcache.yaml").write_text(text)
        arguments = ["--strict", "--quiet", "raftcache.yaml"]
        return complaints_of("kubernetes_validate", *arguments, cwd=tmp_path)

    assert complaints(text) == ""
    assert "replicas" in complaints(text.replace("replicas: 3", "replicas: many"))


def test_nodes_find_each_other_before_they_are_ready():
    found = objects()
    nodes, service = found["StatefulSet", "demo"], found["Service", "demo-nodes"]

    assert nodes["podManagementPolicy"] == "Parallel"
    assert nodes["serviceName"] == "demo-nodes"
    assert service["publishNotReadyAddresses"] is True
    assert service["clusterIP"] == "None"


def test_pods_stay_on_different_hosts_and_stop_one_by_one():
    labels = objects()["StatefulSet", "demo"]["selector"]
    rules = pod()["affinity"]["podAntiAffinity"]
    (rule,) = rules["requiredDuringSchedulingIgnoredDuringExecution"]

    assert rule == {"labelSelector": labels, "topologyKey": "kubernetes.io/hostname"}
    budget = objects()["PodDisruptionBudget", "demo"]
    assert budget == {"maxUnavailable": 1, "selector": labels}


def test_a_pod_without_a_leader_is_not_ready_but_alive():
    (node,) = pod()["containers"]

    assert node["readinessProbe"]["httpGet"] == {"path": "/readyz", "port": "probes"}
    assert node["livenessProbe"]["httpGet"] == {"path": "/livez", "port": "probes"}
    ports = {each["name"]: each["containerPort"] for each in node["ports"]}
    assert f"--http=0.0.0.0:{ports['probes']}" in node["args"]


def test_the_keys_are_a_secret_that_only_the_node_can_read():
    (keys,) = [each["secret"] for each in pod()["volumes"] if each["name"] == "keys"]

    assert keys == {"secretName": "demo-keys", "defaultMode": 0o440}
    assert pod()["securityContext"]["runAsNonRoot"] is True
    assert "kubectl create secret generic demo-keys " in rendered()


@pytest.mark.parametrize(
    ("text", "memory", "disk"),
    [
        ("", "2769Mi", "3Gi"),
        ("cache: {max_bytes: 4GiB}", "11729Mi", "17Gi"),
        ("cache: {eviction: allkeys-lfu}", "2833Mi", "3Gi"),
        ("limits: {clients: 1600}", "2244Mi", "3Gi"),
    ],
)
def test_the_resources_fit_the_cache(text, memory, disk):
    (node,) = pod(text)["containers"]
    (claim,) = objects(text)["StatefulSet", "demo"]["volumeClaimTemplates"]

    assert node["resources"]["limits"] == {"memory": memory}
    assert node["resources"]["requests"]["memory"] == memory
    assert claim["spec"]["resources"]["requests"] == {"storage": disk}


def test_the_startup_probe_allows_a_minute_for_each_million_keys_of_the_shipped_cache():
    (node,) = pod("cache: {max_bytes: 1536MiB}")["containers"]

    probe = node["startupProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] >= 300 + 5 * 60


def test_a_node_with_much_data_has_time_to_read_it():
    (node,) = pod("cache: {max_bytes: 64GiB}")["containers"]

    for probe in (node["startupProbe"], node["livenessProbe"]):
        assert probe["httpGet"]["path"] == "/livez"
        assert probe["periodSeconds"] * probe["failureThreshold"] >= 30 * 60


@pytest.mark.parametrize(
    ("text", "replicas"), [("nodes: 5", 5), ("nodes: 5\nhosts: [a, b, c]", 3), ("nodes: 1", 1)]
)
def test_there_is_a_pod_for_each_host_or_node(text, replicas):
    assert objects(text)["StatefulSet", "demo"]["replicas"] == replicas


@pytest.mark.parametrize(
    ("cluster", "name"), [("My_Cache", "my-cache"), ("'2024'", "raftcache-2024"), ("a_", "a")]
)
def test_names_are_what_kubernetes_allows(cluster, name, tmp_path):
    assert ("StatefulSet", name) in objects(f"cluster: {cluster}")


def test_a_name_that_is_too_long_is_refused():
    with pytest.raises(BadConfiguration, match="at most 29 characters"):
        rendered(f"cluster: {'a' * 30}")


def test_a_service_with_all_pods_names_the_port_of_the_metrics():
    assert {"name": "probes", "port": 7490} in objects()["Service", "demo-nodes"]["ports"]


def test_kubernetes_replaces_no_pod_by_itself():
    assert objects()["StatefulSet", "demo"]["updateStrategy"]["type"] == "OnDelete"
