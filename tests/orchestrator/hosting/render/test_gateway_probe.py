"""The readiness probe of gateways in Kubernetes, against real gateways."""

import subprocess
import sys
from contextlib import ExitStack

import pytest
import yaml

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.render.kubernetes import render_kubernetes
from tests.support.certificates import make_certificate
from tests.support.fake_node import FakeNode, leader_at, refusal
from tests.support.gateway import Running, Store
from tests.support.node_scripts import always
from tests.support.standalone_nodes import own_network

pytestmark = pytest.mark.processes

SERVES, FAILS, ABSENT = "serves", "fails", "does not listen"
PORT = 7480


def probe(own, service):
    """Run the rendered probe with these addresses; return its exit code and its message."""
    rendered = render_kubernetes(parse_spec(b"gateway: {redis: auto}").spec)["raftcache.yaml"]
    *_, deployment = yaml.safe_load_all(rendered)
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    here = {"python3": sys.executable, "127.0.0.1": own, "demo-gateway": service}
    command = [here.get(word, word) for word in container["readinessProbe"]["exec"]["command"]]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


@pytest.mark.parametrize(
    ("own", "other", "message"),
    [
        (SERVES, SERVES, ""),
        (SERVES, FAILS, ""),
        (SERVES, ABSENT, ""),
        (FAILS, FAILS, ""),
        (FAILS, ABSENT, ""),
        (FAILS, SERVES, "the gateway can't serve requests, but another gateway can: see its log\n"),
        (ABSENT, SERVES, "the gateway does not answer\n"),
        (ABSENT, ABSENT, "the gateway does not answer\n"),
    ],
)
def test_a_gateway_that_listens_is_ready_unless_only_another_gateway_serves(
    tmp_path, own, other, message
):
    network = own_network()
    hosts = f"{network}.1", f"{network}.2"
    tls = make_certificate(tmp_path, "gateway.example")
    with ExitStack() as stack:
        for host, state in zip(hosts, (own, other), strict=True):
            if state == ABSENT:
                continue
            script = Store() if state == SERVES else always(refusal("no_leader") | leader_at(None))
            node = stack.enter_context(FakeNode(script))
            timeout_ms = 60_000 if state == SERVES else 50
            settings = {"host": host, "port": PORT, "tls": tls, "ready_timeout_ms": timeout_ms}
            stack.enter_context(Running([node.endpoint], **settings))

        assert probe(*hosts) == (1 if message else 0, message)
