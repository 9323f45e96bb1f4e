"""The generated unit under a real systemd, installed as docs/operate/deployment.md says."""

import shutil

import pytest

from orchestrator.cli import main
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.render.systemd import render_systemd
from tests.support.waiting import wait_until

from . import machine

pytestmark = pytest.mark.processes


@pytest.fixture
def host(tmp_path, request):
    """The first of the hosts in the parameter, by default the only one."""
    if reason := machine.missing():
        pytest.skip(reason)
    made = machine.Machine(tmp_path)
    try:
        binds = made.install()
        _install_service(made.root, tmp_path, getattr(request, "param", ("n1.example",)))
        if reason := made.boot("booted.target", binds):
            pytest.skip(f"needs a kernel with support for systemd in a container: {reason}")
        yield made
    finally:
        made.close()


def _install_service(root, folder, hosts):
    machine.run_outside("useradd", "--root", root, "--system", "--user-group", "raftcache")
    assert main(["credentials", "create", str(folder / "keys"), "--nodes", "n1"]) == 0
    files = render_systemd(Spec(hosts=hosts))
    (root / "etc/hosts").write_text("127.0.0.1 localhost n1.example\n")
    (root / "etc/systemd/system/raftcache.service").write_text(files["raftcache.service"])
    # Like multi-user.target, but without the other services of this machine.
    (root / "etc/systemd/system/booted.target").write_text("[Unit]\nWants=raftcache.service\n")
    keys = root / "etc/raftcache/keys"
    keys.mkdir(parents=True)
    (root / "etc/raftcache/node.env").write_text(files["n1.example.env"])
    for name in ("trusted.json", "node-n1.json"):
        shutil.copyfile(folder / "keys" / name, keys / name)
        (keys / name).chmod(0o640)
        shutil.chown(keys / name, 0, _group_of(root))
    shutil.copyfile(folder / "keys/client-admin.json", root / "etc/raftcache/admin.json")
    (root / "etc/raftcache/admin.json").chmod(0o600)


def _group_of(root):
    lines = (root / "etc/group").read_text().splitlines()
    return next(int(line.split(":")[2]) for line in lines if line.startswith("raftcache:"))


def test_the_service_starts_restarts_and_stops(host):
    def shown(name):
        return host.run("systemctl", "show", "--value", "--property", name, "raftcache").stdout[:-1]

    def use(*command):
        place = ("--endpoints", "n1.example", "--key", "/etc/raftcache/admin.json")
        return host.run("raftcache", *command, *place)

    wait_until(lambda: shown("ActiveState") == "active", "it is ready", pause_s=0.2)
    assert use("set", "greeting", "hello").returncode == 0

    first = shown("MainPID")
    host.run("systemctl", "kill", "--signal=KILL", "raftcache")
    wait_until(
        lambda: shown("NRestarts") == "1" and shown("ActiveState") == "active",
        "it is back",
        pause_s=0.2,
    )
    assert shown("MainPID") != first
    assert use("get", "greeting").stdout == "hello\n"

    host.run("systemctl", "stop", "raftcache")
    assert (shown("Result"), shown("ExecMainStatus")) == ("success", "0")
    said = host.run("journalctl", "--unit=raftcache", "--priority=info", "--output=cat").stdout
    assert "n1 stopped" in said.splitlines()


@pytest.mark.parametrize("host", [("n1.example", "n2.example")], indirect=True)
def test_the_boot_completes_while_the_node_waits_for_other_hosts(host):
    def shown(name, unit):
        return host.run("systemctl", "show", "--value", "--property", name, unit).stdout[:-1]

    wait_until(
        lambda: "waiting for an answer" in shown("StatusText", "raftcache"), "it waits", pause_s=0.2
    )

    wait_until(lambda: shown("ActiveState", "booted.target") == "active", "the boot is complete")
    assert shown("ActiveState", "raftcache") == "activating"
    assert "shutdown.target" in shown("Conflicts", "raftcache")
