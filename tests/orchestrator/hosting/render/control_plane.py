"""The API server and the controllers of Kubernetes, on a loopback address of their own."""

import json
import os
import secrets
import ssl
import subprocess
from contextlib import closing, suppress
from http.client import HTTPSConnection

from tests.support.programs import KUBERNETES, program
from tests.support.standalone_nodes import own_network
from tests.support.waiting import wait_until

PATH = f"{KUBERNETES}:{os.environ['PATH']}"
PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
_PORT = 6443
_CONTROLLERS = "statefulset,deployment,replicaset,endpointslice,disruption,garbagecollector"
HOST = "host"
"""The only Node object. A Service leaves out pods whose host is unknown."""


def skip_unless_installed():
    program("openssl", "system")
    for name in PROGRAMS:
        program(name, "kubernetes")


class ControlPlane:
    """etcd, the API server and the controllers. There is no scheduler, and no real host."""

    def __init__(self, folder):
        self._folder = folder
        self._host = f"{own_network()}.1"
        self._token = secrets.token_hex(16)
        self._certificate = folder / "tls/apiserver.crt"
        self._tls = None
        self._processes = []
        self.environment = {"PATH": PATH, "HOME": str(folder), "KUBECONFIG": str(folder / "config")}

    def start(self):
        etcd = f"http://{self._host}:2379"
        self._write_files()
        self._run(
            "etcd --data-dir=etcd --unsafe-no-fsync",
            f"--listen-client-urls={etcd} --advertise-client-urls={etcd}",
            f"--listen-peer-urls=http://{self._host}:2380",
        )
        self._run(
            f"kube-apiserver --etcd-servers={etcd} --cert-dir=tls --token-auth-file=tokens",
            f"--bind-address={self._host} --advertise-address={self._host} --secure-port={_PORT}",
            "--endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24",
            "--service-account-key-file=accounts --service-account-signing-key-file=accounts",
            "--service-account-issuer=https://test.invalid",
            "--disable-admission-plugins=ServiceAccount",
        )
        wait_until(self._is_ready, "the API server is ready", seconds=180, pause_s=0.3)
        self.request("POST", "/api/v1/nodes", {"metadata": {"name": HOST}})
        self._run(
            "kube-controller-manager --kubeconfig=config --secure-port=0 --leader-elect=false",
            f"--controllers={_CONTROLLERS}",
        )

    def close(self):
        for process in reversed(self._processes):
            process.kill()
            process.wait()

    def request(self, method, path, body=None):
        """Return the answer of the API server; None if the object is gone or has changed."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{kind}"}
        with closing(HTTPSConnection(self._host, _PORT, context=self._tls, timeout=60)) as api:
            api.request(method, path, body and json.dumps(body), headers)
            response = api.getresponse()
            content = response.read()
        if response.status in {404, 409}:
            return None
        assert response.status < 300, content
        return content if path == "/readyz" else json.loads(content)

    def _is_ready(self):
        for process in self._processes:
            assert process.poll() is None, (self._folder / "log").read_text()
        with suppress(OSError, AssertionError):
            self._tls = self._tls or ssl.create_default_context(cafile=self._certificate)
            return self.request("GET", "/readyz")
        return False

    def _write_files(self):
        (self._folder / "tokens").write_text(f"{self._token},test,1,system:masters\n")
        server = {
            "server": f"https://{self._host}:{_PORT}",
            "certificate-authority": str(self._certificate),
        }
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        (self._folder / "config").write_text(json.dumps(config))
        subprocess.run(
            ["openssl", "genrsa", "-out", self._folder / "accounts", "2048"],
            env=self.environment,
            check=True,
            capture_output=True,
        )

    def _run(self, *parts):
        with (self._folder / "log").open("ab") as log:
            self._processes.append(
                subprocess.Popen(
                    " ".join(parts).split(),
                    cwd=self._folder,
                    env=self.environment,
                    stdout=log,
                    stderr=log,
                )
            )
