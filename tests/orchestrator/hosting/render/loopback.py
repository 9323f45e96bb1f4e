"""Runs the commands of generated files on loopback addresses."""

import os
import re
import shlex
import signal
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.certificates import make_certificate
from tests.support.paths import ROOT
from tests.support.standalone_nodes import own_network

RAFTCACHE = [sys.executable, "-m", "orchestrator.cli"]


class Node:
    """A node of a generated file, on a loopback address of its own."""

    def __init__(self, command, addresses, folder, program=None, source=ROOT):
        """``program`` replaces the command `raftcache`, as `command` does in a container."""
        self._source = source
        own = addresses[command.host]
        self.endpoint = f"tcp://{own}:7400"
        self.name = command.environment.get("RAFTCACHE_NODE_NAME", command.host.partition(".")[0])
        self._log = folder / f"{own}.log"
        paths = {"--data": folder / own / "node", "--keys": folder / "keys"}

        def adapted(text):
            flag, _, value = text.partition("=")
            if flag in paths:
                assert value.startswith("/")
                return f"{flag}={paths[flag]}"
            return re.sub(r"[\w.-]+(?=:\d)", lambda host: addresses.get(host[0], own), text)

        self._program = RAFTCACHE
        if program:
            self._program = [
                word.replace("raftcache", shlex.join(RAFTCACHE)).replace("/data", str(folder / own))
                for word in program
            ]
        self._arguments = [adapted(argument) for argument in command.arguments]
        self._environment = {
            **os.environ,
            **{name: adapted(value) for name, value in command.environment.items()},
            "RAFTCACHE_NODE_NAME": self.name,
        }

    def start(self):
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [*self._program, *self._arguments],
                cwd=self._source,
                env=self._environment,
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    def kill(self):
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()

    def stop(self):
        self._process.terminate()
        self._process.wait(60)


class GatewayService(ThreadingHTTPServer):
    """Stands for the gateways' Service. ``status`` returns its HTTP status; None: no answer."""

    def __init__(self, folder, status):
        self.host = f"{own_network()}.1"
        self.status = status
        super().__init__((self.host, 7480), _Readyz)
        made = make_certificate(folder, "gateways")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(made.certificate, made.key)
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.02]).start()

    def close(self):
        self.shutdown()
        self.server_close()


class _Readyz(BaseHTTPRequestHandler):
    def do_GET(self):
        if status := self.server.status():
            self.send_response_only(status if self.path == "/readyz" else 404)
            self.end_headers()


def start_init_container(container, addresses, gateways, keys, log, *, source=ROOT):
    """Start the init container of a gateway. The nodes' Service resolves to ``addresses``."""
    *python, program = container["command"]
    services = {"demo-nodes": addresses, "demo-gateway": [gateways.host]}
    resolver = f"""\
import socket
def resolve(name, *more, real=socket.getaddrinfo, **options):
    hosts = {services}.get(name.partition(".")[0], [name])
    return [found for host in hosts for found in real(host, *more, **options)]
socket.getaddrinfo = resolve
"""
    arguments = [word.replace("/keys", str(keys)) for word in container["args"]]
    with log.open("wb") as file:
        command = [sys.executable, *python[1:], resolver + program, *arguments]
        return subprocess.Popen(command, cwd=source, stdout=file, stderr=file)
