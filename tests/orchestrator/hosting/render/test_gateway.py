"""The gateways for clients of Redis in generated files."""

import os
import re
import shlex
import subprocess
import sys

import pytest
import yaml

from orchestrator.cli.commands.render import TARGETS
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from raftcache import sizing
from raftcache.common.formats import redis_state
from raftcache.gateway.redis.limits import CONNECTIONS_BYTES_MAX, RUNNING_BYTES_MAX
from raftcache.gateway.settings import Address, Tls
from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store

from .checkers import complaints_of
from .generated import COMMANDS

pytest_plugins = ["tests.support.installed"]

TEXT = b"cluster: shop\nhosts: [a.example, b.example]\nbase_port: 9000\nlimits: {value: 2MiB}\n"
GATEWAY = b"gateway: {redis: auto, large_transactions: split, unconfirmed_pops: drop}"
SPEC = parse_spec(TEXT + GATEWAY).spec
FILES = {target: render(SPEC) for target, render in TARGETS.items()}
OBJECTS = {
    (one["kind"], one["metadata"]["name"]): one["spec"]
    for one in yaml.safe_load_all(FILES["kubernetes"]["raftcache.yaml"])
}
POD = OBJECTS["Deployment", "shop-gateway"]["template"]
SERVICES = yaml.safe_load(FILES["compose"]["compose.yaml"])["services"]


def settings_of(target):
    """Return the settings of the first gateway, as it reads them."""
    environment = {}
    if target == "systemd":
        unit = FILES[target]["raftcache-gateway.service"].replace("\\\n", " ")
        words = shlex.split(re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)[0])[1:]
        environment = COMMANDS[target](FILES[target])[0].environment
    elif target == "kubernetes":
        [container] = POD["spec"]["containers"]
        words = [word.replace("$(NAMESPACE)", "default") for word in container["args"]]
    else:
        words = SERVICES["gateway"]["command"]
    assert words[0] == "gateway"
    flags = dict(word.removeprefix("--").split("=", 1) for word in words[1:])
    return read_gateway_settings(flags, environment)


@pytest.mark.parametrize("target", TARGETS)
def test_there_is_no_gateway_without_the_setting(target):
    assert "gateway" not in "".join(TARGETS[target](parse_spec(TEXT).spec).values()).lower()


@pytest.mark.parametrize("target", TARGETS)
def test_a_gateway_finds_the_nodes_and_needs_tls_and_tokens(target):
    settings = settings_of(target)
    hosts = [node.host for node in COMMANDS[target](FILES[target])]
    if target == "kubernetes":
        hosts = ["shop.default.svc"]

    assert settings.seeds == [f"tcp://{host}:9000" for host in hosts]
    assert (settings.redis.port, settings.value_bytes) == (9079, 2 * 1024 * 1024)
    assert (settings.connections, settings.large_transactions) == (SPEC.clients, "split")
    assert settings.unconfirmed_pops == "drop"
    assert settings.tls
    assert settings.tokens_file


@pytest.mark.parametrize(("clients", "connections"), [(100, 200), (50_000, 52_000)])
def test_the_memory_limit_has_room_for_all_connections_and_their_commands(clients, connections):
    text = b"limits: {clients: %d}\ngateway: {redis: auto}" % clients
    rendered = TARGETS["kubernetes"](parse_spec(text).spec)["raftcache.yaml"]
    *_, deployment = yaml.safe_load_all(rendered)
    [container] = deployment["spec"]["template"]["spec"]["containers"]

    limit = int(container["resources"]["limits"]["memory"].removesuffix("Mi")) << 20

    data = 3 * (CONNECTIONS_BYTES_MAX + RUNNING_BYTES_MAX) + 4 * redis_state.BYTES_MAX
    assert limit > data + sizing.GATEWAY_LUA_BYTES + connections * sizing.GATEWAY_CLIENT_BYTES


def test_each_gateway_names_an_address_that_its_clients_reach():
    assert settings_of("systemd").redis_advertised == Address("a.example", 9079)
    assert settings_of("kubernetes").names == ["shop-gateway.default.svc"]
    assert settings_of("compose").redis_advertised == Address("127.0.0.1", 9079)
    assert SERVICES["gateway"]["ports"] == ["127.0.0.1:9079:9079", "127.0.0.1:9080:9080"]
    assert settings_of("compose").host == "0.0.0.0"  # noqa: S104


def test_a_rollout_or_a_drain_leaves_a_gateway_that_listens():
    [container] = POD["spec"]["containers"]
    [spread] = POD["spec"]["topologySpreadConstraints"]
    selector = {"matchLabels": POD["metadata"]["labels"]}

    assert container["lifecycle"]["preStop"]["exec"]["command"][0] == "sleep"
    assert OBJECTS["Deployment", "shop-gateway"]["strategy"]["rollingUpdate"]["maxUnavailable"] == 0
    assert OBJECTS["PodDisruptionBudget", "shop-gateway"] == {
        "maxUnavailable": 1,
        "selector": selector,
    }
    assert (spread["whenUnsatisfiable"], spread["labelSelector"]) == ("DoNotSchedule", selector)


def test_a_gateway_has_ten_minutes_to_stop():
    [container] = POD["spec"]["containers"]
    _, pause = container["lifecycle"]["preStop"]["exec"]["command"]

    assert POD["spec"]["terminationGracePeriodSeconds"] >= int(pause) + 600
    assert int(SERVICES["gateway"]["stop_grace_period"].removesuffix("s")) >= 600


def test_a_draining_gateway_keeps_its_nodes_and_its_lua_processes():
    unit = FILES["systemd"]["raftcache-gateway.service"].splitlines()

    assert "KillMode=mixed" in unit
    assert "After=network-online.target time-sync.target raftcache.service" in unit
    assert set(SERVICES["gateway"]["depends_on"]) == {"keys", "n1", "n2"}


def test_only_the_services_of_the_gateways_select_their_pods():
    labels = POD["metadata"]["labels"].items()
    services = {name: spec for (kind, name), spec in OBJECTS.items() if kind == "Service"}

    selecting = [name for name, spec in services.items() if spec["selector"].items() <= labels]
    assert selecting == ["shop-gateway", "shop-jobs"]
    assert [port["port"] for port in services["shop-gateway"]["ports"]] == [9079, 9080]


def test_no_service_leads_to_a_gateway_that_is_not_ready():
    assert OBJECTS["Service", "shop-jobs"]["ports"] == [{"name": "redis", "port": 9079}]
    for name in ("shop-gateway", "shop-jobs"):
        assert "publishNotReadyAddresses" not in OBJECTS["Service", name]


def test_only_the_service_for_jobs_keeps_a_client_with_one_gateway():
    jobs = OBJECTS["Service", "shop-jobs"]

    assert [name for (_, name), one in OBJECTS.items() if "sessionAffinity" in one] == ["shop-jobs"]
    assert jobs["sessionAffinity"] == "ClientIP"
    assert jobs["sessionAffinityConfig"] == {"clientIP": {"timeoutSeconds": 24 * 60 * 60}}
    assert "clusterIP" not in jobs  # The connections to a headless Service pass no proxy.


def test_a_gateway_has_minutes_to_start():
    [container] = POD["spec"]["containers"]
    probe = container["startupProbe"]

    assert probe["httpGet"] == {"path": "/healthz", "port": "https", "scheme": "HTTPS"}
    assert probe["periodSeconds"] * probe["failureThreshold"] >= 300


def test_the_objects_of_the_gateways_do_not_depend_on_the_number_of_nodes():
    def gateways(nodes):
        spec = parse_spec(b"nodes: %d\n" % nodes + GATEWAY).spec
        return TARGETS["kubernetes"](spec)["raftcache.yaml"].partition("# Clients of Redis")[2]

    assert gateways(1) == gateways(3) == gateways(5) != ""


@pytest.mark.parametrize(
    ("target", "name", "checker"),
    [
        ("kubernetes", "raftcache.yaml", "kubernetes_validate --strict --quiet"),
        ("compose", "compose.yaml", "check_jsonschema -q --builtin-schema vendor.compose-spec"),
        ("systemd", "raftcache-gateway.service", "systemd-analyze verify --man=no"),
    ],
)
def test_the_files_are_accepted(tmp_path, target, name, checker):
    text = FILES[target][name].replace("/opt/raftcache/bin/raftcache", "/bin/true")
    (tmp_path / name).write_text(text)

    assert complaints_of(*checker.split(), f"./{name}", cwd=tmp_path) == ""


@pytest.mark.processes
def test_compose_creates_the_files_with_which_its_gateway_is_healthy(programs, tmp_path):
    def run(words):
        environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
        words = [word.replace("/keys", str(tmp_path)) for word in words]
        subprocess.run(words, env=environment, check=True, capture_output=True)

    run(SERVICES["keys"]["entrypoint"])
    settings = settings_of("compose")
    paths = (settings.key, settings.tls.certificate, settings.tls.key)
    credential, *certificate = (path.replace("/keys", str(tmp_path)) for path in paths)

    assert os.access(credential, os.R_OK)
    with (
        FakeNode(Store()) as node,
        Running([node.endpoint], tls=Tls(*certificate), ready_timeout_ms=60_000) as gateway,
    ):
        program = SERVICES["gateway"]["healthcheck"]["test"][-1]
        run([sys.executable, "-c", program.replace(":9080", f":{gateway.port}")])


def test_every_service_starts_after_the_clock_is_set():
    units = [text for name, text in FILES["systemd"].items() if name.endswith(".service")]

    assert {"After=network-online.target time-sync.target" in text for text in units} == {True}
