"""Hosts in network namespaces, each with an address, a name, a disk and a cable of its own."""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from orchestrator.hosting.credentials import CredentialFolder
from raftcache.client import Client, RequestError
from tests.support.leftovers import clean_up_after_the_run
from tests.support.paths import ROOT
from tests.support.shell import run_here
from tests.support.waiting import wait_until

from .switch import CUT, Link, Switch, open_tap

_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


def missing():
    """Return why this machine can't have such hosts; empty if it can."""
    if os.geteuid() != 0:
        return "a network namespace needs root"
    if not Path("/dev/net/tun").exists():
        return "needs a kernel with /dev/net/tun"
    if shutil.which("ip") is None:
        return "ip is not installed: run `tests/install.sh system`"
    return ""


def _ip(*arguments):
    subprocess.run(["ip", *arguments], check=True, capture_output=True, timeout=60)


class Host:
    """A network namespace with a folder as its disk."""

    def __init__(self, network, number):
        self.name = f"n{number}"
        self.dns_name = f"{self.name}.example"
        self.number = number
        self.namespace = f"{network.prefix}{self.name}"
        self.folder = network.folder / self.name
        self.folder.mkdir()
        self.network = network
        self.log = self.folder / "log"
        self.process = None

    @property
    def address(self):
        return self.network.addresses[self.name]

    @property
    def endpoint(self):
        return f"tcp://{self.address}:7400"

    def run(self, *command, **settings):
        """Start a program on this host, in its folder."""
        return subprocess.Popen(
            ["ip", "netns", "exec", self.namespace, *command], cwd=self.folder, **settings
        )

    def start(self, *arguments, by_name=False, module="orchestrator.cli"):
        """Start the node. Others reach it by its address, or by its name."""
        hosts = self.network.hosts
        shown = {host: host.dns_name if by_name else host.address for host in hosts}
        command = [sys.executable, "-m", module, "node", "--data", "data"]
        command += ["--listen", "*", "--advertise", shown[self], "--name", self.name]
        command += ["--join", ",".join(list(shown.values())[:3]), *self.network.arguments]
        with self.log.open("ab") as log:
            self.process = self.run(
                *command,
                *arguments,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    def stop(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        return self.process.wait(60)

    def kill(self):
        if self.process is not None and self.process.poll() is None:
            self.stop(signal.SIGKILL)

    def status(self):
        with self.network.client([self], exactly_once=False) as client:
            try:
                return client.status(self.endpoint, timeout=1)
            except RequestError:
                return {}


class Network:
    """Hosts that are connected by a switch. The test itself is one of them, without a node.

    Names such as ``n1.example`` are in the hosts' own ``/etc/hosts``.
    """

    def __init__(self, folder, count, arguments=()):
        self.folder = folder
        keys = folder / "keys"
        self.client_key = keys / "client-admin.json"
        CredentialFolder.create(keys, [f"n{number + 1}" for number in range(count)])
        self.arguments = ("--keys", str(keys), *arguments)
        """Further arguments of all nodes."""
        self.prefix = f"rc{os.getpid()}"
        self.hosts = [Host(self, number + 1) for number in range(count)]
        self._observer = f"{self.prefix}observer"
        self._own = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        namespaces = {host.name: host.namespace for host in self.hosts}
        namespaces["observer"] = self._observer
        devices = {}
        for number, (name, namespace) in enumerate(namespaces.items(), 1):
            device = f"{self.prefix}t{number}"[-15:]
            devices[name] = open_tap(device)
            clean_up_after_the_run("ip", "netns", "delete", namespace)
            clean_up_after_the_run("rm", "-r", Path("/etc/netns") / namespace)
            _ip("netns", "add", namespace)
            _ip("link", "set", device, "netns", namespace)
            inside = ("-n", namespace)
            _ip(*inside, "link", "set", "lo", "up")
            _ip(*inside, "link", "set", device, "name", "eth0", "up")
            _ip(*inside, "address", "add", f"10.77.0.{number}/24", "dev", "eth0")
        self.addresses = {host.name: f"10.77.0.{host.number}" for host in self.hosts}
        self._namespaces = list(namespaces.values())
        self._write_names()
        self.switch = Switch(devices)
        self._enter(f"/var/run/netns/{self._observer}")

    def _write_names(self):
        lines = "".join(f"{self.addresses[h.name]} {h.dns_name}\n" for h in self.hosts)
        for namespace in self._namespaces:
            etc = Path("/etc/netns") / namespace
            etc.mkdir(parents=True, exist_ok=True)
            (etc / "hosts").write_text(f"127.0.0.1 localhost\n{lines}")

    @staticmethod
    def _enter(path):
        namespace = os.open(path, os.O_RDONLY)
        if _libc.setns(namespace, _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")
        os.close(namespace)

    @contextmanager
    def inside(self, host):
        """Let the sockets that this thread creates in the block belong to a host."""
        self._enter(f"/var/run/netns/{host.namespace}")
        try:
            yield
        finally:
            self._enter(f"/var/run/netns/{self._observer}")

    def client(self, hosts=None, **settings):
        """Return a client on the host of the test."""
        settings = {"key": self.client_key, **settings}
        return Client([host.endpoint for host in hosts or self.hosts[:3]], **settings)

    def command(self, *arguments):
        """Run a command on the host of the test; return its exit code, output and errors."""
        endpoints = ",".join(host.address for host in self.hosts[:3])
        return run_here(*arguments, "--endpoints", endpoints)

    def leader(self, hosts=None):
        """Return the host whose node leads, out of those that run a node."""
        running = hosts or [host for host in self.hosts if host.process is not None]

        def find():
            return next((host for host in running if host.status().get("role") == "leader"), None)

        return wait_until(find, "a leader", pause_s=0.05)

    def link(self, first, second, link):
        """Change both directions between two hosts."""
        self.switch.set_link(first.name, second.name, link)
        self.switch.set_link(second.name, first.name, link)

    def link_all(self, link):
        """Change the links between all hosts, the one of the test included."""
        names = [*(host.name for host in self.hosts), "observer"]
        for source in names:
            for target in names:
                self.switch.set_link(source, target, link)

    def unplug(self, host):
        self.switch.set_plugged(host.name, plugged=False)

    def plug(self, host):
        self.switch.set_plugged(host.name, plugged=True)

    def move(self, host, address):
        """Give a host another address, to which its name resolves from now on."""
        _ip("-n", host.namespace, "address", "flush", "dev", "eth0")
        _ip("-n", host.namespace, "address", "add", f"{address}/24", "dev", "eth0")
        self.addresses[host.name] = address
        self._write_names()

    def close(self):
        for host in self.hosts:
            host.kill()
        if _libc.setns(self._own, _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")
        os.close(self._own)
        self.switch.close()
        for namespace in self._namespaces:
            _ip("netns", "delete", namespace)
            shutil.rmtree(Path("/etc/netns") / namespace, ignore_errors=True)


__all__ = ["CUT", "Link", "Network", "missing"]
