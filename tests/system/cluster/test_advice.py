"""An operator who types the printed commands gets a working cluster, with its data."""

import errno
import io
import os
import re
import shutil
import signal
from contextlib import closing
from pathlib import Path

import pytest

from orchestrator.admin.membership.requests import MembershipRequests
from orchestrator.cli.commands.top.terminal import Monitor
from orchestrator.hosting.access import LocalAccess, observe
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.lifecycle import new_cluster, recover, recovery_folder
from raftcache.client import Client
from raftcache.errors import StorageError
from raftcache.storage.wal_format import SECTOR_BYTES
from tests.support.damaged_folders import flipped
from tests.support.folders_in_use import copy_in_use, delete_in_use
from tests.support.settling import settle
from tests.support.shell import cluster_in
from tests.support.views import FixedStatuses
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

YAML = "base_port: auto\nstorage: {segment: 64KiB, snapshot_wal: 256KiB}\nchaos: {enabled: true}\n"


class Operator:
    """Breaks a cluster, and repairs it as advised."""

    def __init__(self, shell):
        self.shell = shell
        self.cluster = Cluster.at(shell.folder / "cluster.yaml")
        self.paths = self.cluster.paths
        self._value = None

    def write(self):
        self._value = os.urandom(10_000).hex()
        with Client(self.cluster.client_endpoints, timeout=BOUND_S) as client:
            client.set("key", self._value)

    def compact_logs(self):
        while list(self.paths.nodes.glob("n?/wal-00000001.seg")):
            self.write()
        settle(self.cluster)

    def damage(self, pattern):
        files = list(self.paths.nodes.glob(pattern))
        assert files
        for file in files:
            data = file.read_bytes()
            file.write_bytes(flipped(data, min(SECTOR_BYTES + 8, len(data) // 2)))

    def advice(self, *arguments, code=None):
        """Return the first command that a command prints, apart from quoted log lines."""
        found, out, err = self.shell(*arguments)
        assert code in {None, found}, (out, err)
        command = re.search(r"  (bin/cluster .*?)(   |$)", out + err, re.MULTILINE)
        return command and command[1]

    def follow(self, expected):
        """Check that `status` and `top` advise this command, and type it."""
        line = f"bin/cluster {expected}"
        wait_until(lambda: self.advice("status") == line, f"status advises {expected}")
        with closing(Monitor(self.cluster)) as top:
            wait_until(
                lambda: (
                    top.refresh() or f"run:  {line}" in [p.text for p in top.screen.lines(200, 50)]
                ),
                f"top advises {expected}",
            )
        printed = ""
        for command in line.split(" && "):
            code, out, err = self.shell(*command.split()[1:])
            assert code == 0, (out, err)
            printed += out
        return printed

    def assert_repaired(self):
        self.shell.status("ok")
        with Client(self.cluster.client_endpoints, timeout=BOUND_S) as client:
            assert client.get("key") == self._value.encode()
        self.write()


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("shared"), YAML) as shell:
        yield shell


@pytest.fixture
def operator(shared, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    if shared("status")[0]:
        shared.document("up", "--wipe")
    operator = Operator(shared)
    # A recovery would also read the folders that earlier tests have set aside.
    for kept in operator.paths.nodes.glob("*.*-*"):
        shutil.rmtree(kept)
    operator.write()
    settle(operator.cluster)
    return operator


def contents(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.glob("n?/*")}


@pytest.mark.parametrize(
    ("fault", "command"),
    [
        ("kill n1", "start n1"),
        ("pause n1", "resume n1"),
        ("pause n1,n2", "resume n1,n2"),
        ("partition n1|n2|n3", "heal"),
    ],
)
def test_a_fault_is_undone(operator, fault, command):
    operator.shell.document(*fault.split(), "--no-wait")

    assert operator.advice("recover", "--yes", code=64) == f"bin/cluster {command}"
    operator.follow(command)

    operator.assert_repaired()


def test_a_damaged_node_is_replaced_once_the_others_run(operator):
    operator.cluster.kill("n1,n2")
    operator.damage("n1/wal-0*")

    for *command, code in (("recover", 64), ("start", "n1", 78), ("replace", "n1", 69)):
        assert operator.advice(*command, code=code) == "bin/cluster start n2"
    assert f" {operator.paths.data('n1')}/wal-0" in operator.shell("logs", "n1")[1]
    operator.follow("start n2")
    for *command, code in (("recover", 64), ("up", 78), ("replace", "n2", 69)):
        assert operator.advice(*command, code=code) == "bin/cluster replace n1"
    operator.follow("replace n1")

    operator.assert_repaired()


def test_two_damaged_logs_are_recovered_after_a_question(operator, monkeypatch):
    operator.cluster.kill("n1,n2")
    operator.damage("n[12]/wal-0*")
    for *command, code in (("start", 78), ("up", 78), ("replace", "n1,n2", 69), ("wait", 75)):
        assert operator.advice(*command, code=code) == "bin/cluster recover"
    before = contents(operator.paths.nodes)

    monkeypatch.setattr("sys.stdin", io.StringIO("n\ny\n"))
    assert operator.shell("recover")[0] == operator.shell("recover", "--json")[0] == 1
    assert contents(operator.paths.nodes) == before
    assert operator.cluster.status().running == ["n3"]
    printed = operator.follow("recover")

    assert printed.index("acknowledged writes may be missing") < printed.index("[y/N]")
    operator.assert_repaired()


def test_the_snapshot_of_one_node_is_combined_with_the_log_of_another(operator):
    operator.compact_logs()
    operator.cluster.kill("n3")
    operator.write()
    operator.cluster.kill("n1,n2")
    operator.damage("n[12]/snapshot-0*")

    assert operator.advice("start", "n1,n3", code=0) == "bin/cluster start n2"
    for *command, code in (("start", "n2", 75), ("up", 75), ("add", 69), ("get", "key", 69)):
        assert operator.advice(*command, code=code) == "bin/cluster recover"

    assert "no acknowledged write is missing" in operator.follow("recover")
    operator.assert_repaired()


def test_data_that_is_only_in_the_memory_of_the_last_node_is_recovered(operator):
    operator.cluster.kill("n1,n2")
    for name, command in (("n1", "start n2"), ("n2", "recover"), ("n3", "recover")):
        delete_in_use(operator.paths.data(name))
        assert operator.advice("status") == f"bin/cluster {command}"

    assert operator.advice("start", code=75) == "bin/cluster recover"
    operator.cluster.kill("n1")  # The start has not given it a state.
    operator.follow("recover")

    operator.assert_repaired()


def test_a_backup_is_restored_if_no_snapshot_is_left(operator):
    command = "snapshot restore FILE --wipe --nodes 3 && bin/cluster up"
    operator.compact_logs()
    operator.shell.document("snapshot", "save", "FILE")
    operator.cluster.kill("all")
    operator.damage("n?/snapshot-0*")

    assert operator.advice("recover", code=1) == f"bin/cluster {command}"
    assert operator.advice("start", code=75) == f"bin/cluster {command}"
    operator.follow(command)

    operator.assert_repaired()


def test_a_recovery_is_repeated_after_an_interruption_at_each_step(operator, monkeypatch):
    operator.cluster.down()
    operator.damage("n[12]/wal-0*")
    before = contents(operator.paths.nodes)
    steps = [(recover, name) for name in ("replay", "save_backup")]
    steps += [(recovery_folder, "move_data")] * 2
    steps += [(new_cluster, "bootstrap"), (recover, "save"), (recover, "keep_old_folders")]

    for number, (module, name) in enumerate(steps):
        step = getattr(module, name)

        def interrupted(*arguments, step=step, **options):
            step(*arguments, **options)
            raise KeyboardInterrupt

        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
            patch.setattr(module, name, interrupted)
            recover.recover_cluster(operator.paths, lambda _: None, lambda _: None)
        if 0 < number < len(steps) - 1:
            assert operator.advice("up", code=78) == "bin/cluster recover"
            assert operator.advice("status", code=69) == "bin/cluster recover"
            operator.shell.document("down")

    result = operator.shell.document("recover", "--yes")
    assert contents(Path(result["kept"])) == before
    assert result["writes_may_be_missing"] is True
    assert [folder["damaged"] for folder in result["folders"]] == [True, True, False]
    operator.assert_repaired()
    assert operator.shell("recover", "--yes")[0] == 64


@pytest.mark.parametrize("is_third_damaged", [False, True])
def test_a_node_starts_with_an_old_copy_of_its_folder(tmp_path, is_third_damaged):
    with cluster_in(tmp_path, YAML + "raft: {heartbeat: 20ms, election_timeout: 1s-2s}\n") as shell:
        operator = Operator(shell)
        leader = operator.cluster.wait("ready").leader
        name, third = sorted({"n1", "n2", "n3"} - {leader})
        folder = operator.paths.data(name)
        copy_in_use(folder, tmp_path / "copy")
        operator.write()
        settle(operator.cluster)
        operator.write()
        settle(operator.cluster)
        operator.cluster.kill(name)
        shutil.rmtree(folder)
        (tmp_path / "copy").rename(folder)

        assert operator.advice("start", code=75) == f"bin/cluster replace {name}"
        if is_third_damaged:
            operator.cluster.kill(third)
            operator.damage(f"{third}/wal-0*")
            assert shell("start")[0] == 78
            operator.follow(f"restart {leader}")
        operator.follow(f"replace {third if is_third_damaged else name}")

        operator.assert_repaired()


def test_a_node_that_was_removed_by_a_request_is_ended(operator):
    requests = MembershipRequests(LocalAccess(operator.paths), operator.cluster.state)
    requests.commit({"op": "member_change", "add": [], "remove": ["n3"]})

    operator.follow("remove n3")

    operator.shell.document("add")
    operator.assert_repaired()


def test_a_node_that_keeps_crashing_is_not_called_silent(operator):
    for _ in range(2):
        operator.shell.settled("n1")
        pid = operator.shell.pids()["n1"]
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda pid=pid: operator.shell.pids().get("n1", pid) != pid, "n1 is restarted")
    operator.shell.settled("n1")

    with closing(FixedStatuses()) as no_replies:
        health = observe(operator.paths, operator.cluster.state, no_replies).assess()

    assert health.node("n1").word == "crashing"
    assert health.advice[0] == "n1 keeps crashing:  bin/cluster logs n1"
    assert health.node("n2").word in {"silent", "starting"}
    operator.assert_repaired()


def test_no_other_command_waits_for_a_new_member_that_is_cut_off_or_paused(operator):
    shell = operator.shell
    shell.document("isolate", "n1")
    shell.document("replace", "n1", "--timeout", "100ms", code=75)
    wait_until(lambda: "n1" in operator.cluster.status().statuses, "n1 answers")

    assert "not finished: n1 is cut off" in shell("status")[2]
    assert "not finished: n1 is cut off" in shell("up")[2]
    operator.cluster.pause("n1")
    shell.document("heal")
    assert "not finished: n1 is paused" in shell("status")[2]
    operator.follow("resume n1")

    operator.assert_repaired()


def test_a_recovery_on_a_full_disk_says_how_to_continue(operator, monkeypatch):
    def fail(*_):
        raise StorageError("No space left on device")

    operator.cluster.kill("n1,n2")
    operator.damage("n[12]/wal-0*")
    with monkeypatch.context() as patch:
        patch.setattr("orchestrator.admin.snapshots.write_backup", fail)
        code, _, err = operator.shell("recover", "--yes")

    assert (code, "the cluster is stopped" in err, "bin/cluster recover" in err) == (1, True, True)
    operator.shell.document("recover", "--yes")
    operator.assert_repaired()


def test_a_replacement_that_cannot_finish_breaks_no_other_command(operator, monkeypatch):
    folder, rename = operator.paths.data("n1"), Path.rename
    code = errno.EIO

    def refuse(path, target):
        if path == folder:
            raise OSError(code, os.strerror(code))
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", refuse)
    (folder / "lost+found").mkdir()

    assert operator.shell("replace", "n1")[0] == 78
    for command, expected in (("status", 1), ("down", 0), ("up", 0)):
        found, _, err = operator.shell(command)
        assert (found, "can't be moved" in err) == (expected, command != "down"), err

    code = errno.EBUSY  # The folder is a mount point.
    operator.shell.document("up")
    assert operator.cluster.state.change is None
    assert list(max(operator.paths.nodes.glob("n1.damaged-*")).glob("wal-0*"))
    (folder / "lost+found").rmdir()  # It has stayed, and later tests share this cluster.
    operator.assert_repaired()
