"""The pods of Kubernetes with their real names: they are all deleted, and get other addresses."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from orchestrator.cli import main
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.render.kubernetes import render_kubernetes
from raftcache.client import Client
from tests.support.paths import ROOT
from tests.support.standalone_nodes import own_network
from tests.support.waiting import wait_until

from .generated import kubernetes_commands

pytestmark = pytest.mark.processes

WITH_HOSTS = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"']
"""Runs a command that finds the names of a file, which other processes do not."""
RESTORING = 'test ! -e /data/old || export RAFTCACHE_NODE_RESTORE=/data/old; exec raftcache "$@"'
"""The patch in the manual of 0.2.0, which StatefulSets may still have."""


@pytest.fixture
def running():
    """The processes of the pods, by name."""
    processes = {}
    yield processes
    kill(processes, *processes)


def kill(running, *names):
    for name in names:
        running[name].kill()
    for name in names:
        running.pop(name).wait()


@pytest.fixture
def pods(tmp_path, running):
    """Start all pods at new addresses; return their endpoints. Those that run are killed first."""
    hosts = tmp_path / "hosts"
    hosts.touch()
    if subprocess.run([*WITH_HOSTS, hosts, "true"], capture_output=True, check=False).returncode:
        pytest.skip("a mount namespace needs root and the command `unshare`")
    commands = kubernetes_commands(render_kubernetes(Spec()))
    names = ",".join(command.host.partition(".")[0] for command in commands)
    assert main(["credentials", "create", str(tmp_path / "keys"), "--nodes", names]) == 0
    image = tmp_path / "image"
    image.mkdir()
    (image / "raftcache").write_text(
        f'#!/bin/sh\nexec "{sys.executable}" -m orchestrator.cli "$@"\n'
    )
    (image / "raftcache").chmod(0o755)
    environment = {**os.environ, "PATH": f"{image}:{os.environ['PATH']}"}

    def start(program=("raftcache",)):
        """``program`` is the command of the container, without the arguments."""
        kill(running, *running)
        network = own_network()
        addresses = {command.host: f"{network}.{k}" for k, command in enumerate(commands, 1)}
        hosts.write_text("".join(f"{address} {host}\n" for host, address in addresses.items()))
        for command in commands:
            data = tmp_path / command.host.partition(".")[0]
            arguments = [
                re.sub(r"0\.0\.0\.0", addresses[command.host], each)
                .replace("/data", f"{data}")
                .replace("/keys", f"{tmp_path}/keys")
                for each in (*program, *command.arguments)
            ]
            running[data.name] = subprocess.Popen(
                [*WITH_HOSTS, hosts, *arguments], cwd=ROOT, env=environment
            )
        return [f"tcp://{address}:7400" for address in addresses.values()]

    return start


def test_pods_come_back_at_other_addresses_and_two_lost_volumes_are_replaced(
    pods, running, tmp_path
):
    key = tmp_path / "keys" / "client-admin.json"
    with Client(pods(), key=key, timeout=60) as client:
        client.set("greeting", "hello")

    endpoints = pods()

    with Client(endpoints, key=key, timeout=60) as client:
        assert client.get("greeting") == b"hello"
    with Client(endpoints[2], key=key, timeout=60) as client:
        wait_until(lambda: client.get("greeting", local=True), "the last pod has the write")

    for lost in ("demo-0", "demo-1"):
        kill(running, lost)
        shutil.rmtree(tmp_path / lost)
    # As in that manual: the node runs until its pod is deleted.
    (tmp_path / "demo-2" / "node").rename(tmp_path / "demo-2" / "old")

    with Client(pods(["sh", "-c", RESTORING, "sh"]), key=key, timeout=60) as client:
        assert client.get("greeting") == b"hello"
        wait_until(
            lambda: {member.id for member in client.members()} == {"demo-0", "demo-1", "demo-2"},
            "the other two have joined",
        )
