"""The gateway and the probes of nodes, used from other hosts."""

import ssl
import sys
import urllib.error
import urllib.request

import pytest

from tests.support.certificates import make_certificate, trusting
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes


class Http:
    """Requests from the host of the test."""

    def __init__(self, address, context=None, headers=None):
        self.address, self.context, self.headers = address, context, headers or {}

    def ask(self, method, path, body=None, **headers):
        """Return the status and the body; 0 if there is no connection."""
        scheme = "http" if self.context is None else "https"
        request = urllib.request.Request(  # noqa: S310 - our own URL
            f"{scheme}://{self.address}{path}", body, self.headers | headers, method=method
        )
        try:
            with urllib.request.urlopen(  # noqa: S310
                request, timeout=BOUND_S, context=self.context
            ) as answer:
                return answer.status, answer.read()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read()
        except (urllib.error.URLError, ssl.SSLError, ConnectionError):
            return 0, b""


def test_clients_reach_the_gateway_while_the_host_of_the_leader_is_lost(cluster):
    fourth = cluster.hosts[3]
    certificate = make_certificate(fourth.folder, fourth.dns_name)
    tokens = fourth.folder / "tokens"
    gateway = fourth.run(
        *(sys.executable, "-m", "orchestrator.cli", "gateway", "--listen", "0.0.0.0:7480"),
        *("--endpoints", ",".join(host.address for host in cluster.hosts[:3])),
        *("--tls-certificate", certificate.certificate, "--tls-key", certificate.key),
        *("--tokens", str(tokens), "--names", fourth.dns_name, "--key", str(cluster.client_key)),
        env={"PYTHONPATH": str(ROOT)},
    )
    try:
        wait_until(tokens.exists, "the tokens are created")
        roles = dict(line.split() for line in tokens.read_text().splitlines())
        token = {"Authorization": f"Bearer {roles['write']}"}
        http = Http(f"{fourth.address}:7480", trusting(certificate), token)
        wait_until(lambda: http.ask("GET", "/readyz")[0] == 200, "the gateway serves")
        path = "/api/v1/key/a"
        assert http.ask("PUT", path, b"1")[0] == 201
        assert http.ask("GET", path, Host=f"{fourth.dns_name}:7480") == (200, b"1")
        assert http.ask("GET", path, Host="evil.example:7480")[0] == 403
        assert http.ask("GET", path, Authorization="Bearer unknown")[0] == 401

        cluster.unplug(cluster.leader())

        wait_until(lambda: http.ask("PUT", path, b"2")[0] == 204, "another node leads")
        assert http.ask("GET", path) == (200, b"2")
    finally:
        gateway.terminate()
        assert gateway.wait(60) == 0


def test_probes_report_an_isolated_node_as_alive_but_not_ready(network):
    first, *others = network.hosts[:3]
    for host in (first, *others):
        host.start("--http", "0.0.0.0:7480")
    http = Http(f"{first.address}:7480")
    wait_until(lambda: http.ask("GET", "/readyz")[0] == 200, "the node is ready")
    assert b'raftcache_up{node="n1"} 1.0' in http.ask("GET", "/metrics")[1]

    for host in others:
        network.unplug(host)

    wait_until(lambda: http.ask("GET", "/readyz")[0] == 503, "it has no leader")
    assert http.ask("GET", "/livez")[0] == 200
