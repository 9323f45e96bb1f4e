"""The parts of generated files fit each other, and the node that they start."""

import re

import pytest
import yaml

from orchestrator.cli.commands.render import TARGETS, write_files
from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.render.commands import kubernetes_name, names_of
from orchestrator.hosting.render.compose import render_compose
from orchestrator.hosting.render.kubernetes import render_kubernetes
from orchestrator.hosting.render.systemd import render_systemd
from orchestrator.hosting.render.timing import with_round_trip
from orchestrator.hosting.standalone.options import read_options
from raftcache.settings import to_sections
from tests.support.paths import ROOT

from .generated import COMMANDS

SPEC = parse_spec(
    b"""
cluster: shop
hosts: [a.example, b.example, c.example, d.example, e.example]
base_port: 9000
raft: {heartbeat: 40ms}
storage: {durability: os}
limits: {clients: 70}
cache: {max_bytes: 100MiB, eviction: none}
"""
).spec


def options_of(target):
    """Return the settings of each node, as it reads them."""
    found = []
    for command in COMMANDS[target](TARGETS[target](SPEC)):
        flags = dict(one.removeprefix("--").split("=", 1) for one in command.arguments[1:])
        found.append(read_options(flags, command.environment, None))
    return found


@pytest.fixture(scope="module")
def objects():
    documents = yaml.safe_load_all(render_kubernetes(SPEC)["raftcache.yaml"])
    return {(one["kind"], one["metadata"]["name"]): one["spec"] for one in documents}


@pytest.fixture
def pod(objects):
    return objects["StatefulSet", "shop"]["template"]["spec"]


@pytest.mark.parametrize("target", COMMANDS)
def test_each_node_expects_all_nodes_and_has_the_settings_of_the_cluster(target):
    nodes = options_of(target)

    assert len({node.name for node in nodes}) == 5
    for node in nodes:
        assert (node.join, node.expect) == (tuple(one.advertise for one in nodes), 5)
        assert (node.cluster, node.listen.port, node.advertise.port) == ("shop", 9000, 9000)
        assert node.listen.is_wildcard
        assert to_sections(node.spec) == to_sections(SPEC)


@pytest.mark.parametrize("target", COMMANDS)
def test_the_command_in_the_file_creates_a_credential_for_each_node(target):
    text = "".join(TARGETS[target](SPEC).values())

    [names] = re.findall(r"credentials\s+create\s+\S+\s+--nodes\s+([\w,-]+)", text)

    assert names.split(",") == [node.name for node in options_of(target)]


@pytest.mark.parametrize("target", ["systemd", "compose"])
def test_the_http_port_without_tokens_is_only_on_loopback(target):
    assert {node.http for node in options_of(target)} == {"127.0.0.1:9090"}


def test_services_have_the_ports_of_the_node_and_clients_get_only_ready_pods(objects, pod):
    def ports(name):
        return {one["name"]: one["port"] for one in objects["Service", name]["ports"]}

    assert ports("shop") == {"clients": 9000, "events": 9200}
    assert ports("shop-nodes") == ports("shop") | {"nodes": 9100, "probes": 9090}
    assert not objects["Service", "shop"].get("publishNotReadyAddresses")
    declared = {one["name"]: one["containerPort"] for one in pod["containers"][0]["ports"]}
    assert declared.items() <= ports("shop-nodes").items()


def test_selectors_choose_the_pods_of_this_cluster_only(objects):
    nodes = objects["StatefulSet", "shop"]
    labels = nodes["template"]["metadata"]["labels"]

    assert "shop" in labels.values()
    assert nodes["selector"] == {"matchLabels": labels}
    assert [objects["Service", one]["selector"] for one in ("shop", "shop-nodes")] == [labels] * 2


def test_a_pod_has_its_data_on_its_volume_and_its_credentials_read_only(objects, pod):
    [container], node = pod["containers"], options_of("kubernetes")[0]
    [claim] = objects["StatefulSet", "shop"]["volumeClaimTemplates"]
    mounts = {one["name"]: one for one in container["volumeMounts"]}

    assert node.data.startswith(mounts[claim["metadata"]["name"]]["mountPath"] + "/")
    assert mounts["keys"] == {"name": "keys", "mountPath": node.keys, "readOnly": True}
    fields = {one["name"]: one["valueFrom"]["fieldRef"]["fieldPath"] for one in container["env"]}
    assert fields == {"POD_NAME": "metadata.name", "NAMESPACE": "metadata.namespace"}


def test_a_pod_runs_as_the_user_of_the_image_without_privileges(pod):
    [container], context = pod["containers"], pod["securityContext"]
    [user] = {context[name] for name in ("runAsUser", "runAsGroup", "fsGroup")}

    assert re.search(
        rf"^USER {user}\b", (ROOT / "docs/deployment/Dockerfile").read_text(), re.MULTILINE
    )
    assert context["seccompProfile"] == {"type": "RuntimeDefault"}
    assert (pod["automountServiceAccountToken"], pod["enableServiceLinks"]) == (False, False)
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert "cpu" not in container["resources"]["limits"]


def test_a_container_starts_after_the_credentials_exist_and_uses_its_volumes():
    services = yaml.safe_load(render_compose(SPEC)["compose.yaml"])["services"]

    for node in options_of("compose"):
        service = services[node.name]
        mounts = dict(one.split(":") for one in service["volumes"])
        assert node.data.startswith(mounts[node.name] + "/")
        assert services["keys"]["volumes"] == [f"keys:{node.keys}"] == [f"keys:{mounts['keys']}"]
        assert service["depends_on"] == {"keys": {"condition": "service_completed_successfully"}}
        assert service["environment"]["RAFTCACHE_KEY"] == f"{node.keys}/client-admin.json"
        endpoints = service["environment"]["RAFTCACHE_ENDPOINTS"].split(",")
        assert endpoints == [one.client for one in node.join]
        assert f"http://{node.http}/readyz" in service["healthcheck"]["test"][-1]


def test_a_service_has_its_data_in_its_state_directory_and_no_privileges():
    unit = dict(
        re.findall(r"^(\w+)=(.*)$", render_systemd(SPEC)["raftcache.service"], re.MULTILINE)
    )

    assert options_of("systemd")[0].data.startswith(f"/var/lib/{unit['StateDirectory']}/")
    assert {
        "Type": "notify",
        "Restart": "always",
        "StartLimitIntervalSec": "0",
        "User": "raftcache",
        "StateDirectoryMode": "0700",
        "UMask": "0077",
        "NoNewPrivileges": "yes",
        "CapabilityBoundingSet": "",
        "ProtectSystem": "strict",
    }.items() <= unit.items()
    assert {"AF_UNIX", "AF_INET", "AF_INET6"} <= set(unit["RestrictAddressFamilies"].split())


def test_names_may_be_as_long_as_a_node_allows():
    assert names_of([f"{'a' * 32}.example", "b"]) == ["a" * 32, "b"]
    assert names_of([f"{'a' * 33}.example", "b"]) == ["n1", "n2"]
    assert kubernetes_name("a" * 29) == "a" * 29
    with pytest.raises(BadConfiguration, match="too long"):
        kubernetes_name("1" * 20)  # It gets a prefix.


def test_timeouts_are_fixed_multiples_of_a_long_round_trip():
    spec = with_round_trip(SPEC, 100)

    assert spec.heartbeat_ms == 300
    assert (spec.election_timeout_min_ms, spec.election_timeout_max_ms) == (1_000, 2_000)
    assert spec.hosts == SPEC.hosts


def test_no_file_is_written_if_a_later_one_was_changed(tmp_path):
    (tmp_path / "b").write_text("changed")

    with pytest.raises(BadConfiguration, match="nothing was written"):
        write_files(tmp_path, {"a": "new", "b": "new"}, force=False)

    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"b": "changed"}
