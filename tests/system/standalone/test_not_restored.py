"""A node that is started with ``--restore`` warns if its data does not come from that source."""

import re
import shutil
import subprocess
import sys
from contextlib import closing

import pytest

from raftcache.storage.directory import bootstrap
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import read_identity
from raftcache.storage.restore import RestoredSnapshot
from raftcache.storage.snapshot_export import read_export
from tests.released.releases import check_out
from tests.support.shell import run_here
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes


def save(hosts, host, path):
    with hosts.client([host]) as client:
        client.incr("counter")
    assert run_here("snapshot", "save", str(path), "--endpoints", host.address)[0] == 0
    return path


def complains(host, source, *arguments):
    """Restart the node with ``--restore source``; return whether it raises and logs the alarm."""
    host.kill()
    host.log.write_text("")
    host.start(*arguments, "--restore", str(source))
    wait_until(lambda: host.status().get("caught_up"), "it has its data", pause_s=0.1)
    alarms = [alarm for alarm in host.status()["alarms"] if alarm.startswith("not_restored:")]
    assert len(
        re.findall(r"WARNING alarm started on \S+: not_restored:", host.log.read_text())
    ) == len(alarms)
    return bool(alarms)


def test_an_empty_cluster_instead_of_the_restored_one_is_not_ok(hosts):
    [host] = hosts.cluster(1)
    host.stop()
    old = host.data.rename(host.data.with_name("old"))
    host.start("--name", "n1")
    host.wait_for("leader")

    assert complains(host, old, "--name", "n1")

    code, printed, _ = run_here("status", "--endpoints", host.address)
    assert code == 1
    assert "degraded" in printed
    assert f"not_restored: {old}" in printed
    assert complains(host, old.with_name("missing"), "--name", "n1")


def test_only_the_restored_snapshot_is_no_reason_for_an_alarm(hosts, tmp_path):
    [old] = hosts.cluster(1)
    monday, tuesday = (save(hosts, old, tmp_path / name) for name in ("monday", "tuesday"))
    assert complains(old, monday, "--name", "n1")
    old.stop()
    host, joined = hosts.add(2)

    assert not complains(host, monday)
    assert not complains(host, shutil.copy(monday, tmp_path / "copy"))
    assert complains(host, tuesday)
    assert complains(host, old.data)
    assert not complains(host, tmp_path / "deleted")
    assert not complains(joined, monday, "--join", host.address)
    assert complains(joined, tuesday, "--join", host.address)
    assert not complains(joined, monday, "--join", host.address)


@pytest.mark.parametrize("release", ["0.1.0a2", "0.1.0", "0.2.0"])
def test_folders_of_earlier_releases_are_judged_by_their_data(hosts, tmp_path, release):
    check_out(release, tmp_path / "source")
    in_release = ("env", "-C", str(tmp_path / "source"))
    old, empty, restored, joined, misled = hosts.add(5)
    for host in (old, empty):
        host.start(before=in_release)
        host.wait_for("leader")
    write = f"from raftcache.client import Client; Client([{old.endpoint!r}]).set('a', 'b')"
    subprocess.run([*in_release, sys.executable, "-c", write], check=True)
    old.stop()
    restored.start("--restore", str(old.data), before=in_release)
    restored.wait_for("leader")

    assert not complains(restored, old.data)
    assert not complains(joined, old.data, "--join", restored.address)
    assert complains(empty, old.data)
    assert complains(misled, old.data, "--join", empty.address)
    assert complains(restored, save(hosts, restored, tmp_path / "later"))


@pytest.mark.parametrize("unwritten", [("identity",), ("identity", "wal-*")])
def test_a_restore_that_was_interrupted_between_its_files_is_repeated(hosts, tmp_path, unwritten):
    [old] = hosts.cluster(1)
    path = save(hosts, old, tmp_path / "saved")
    [host] = hosts.add(1)
    state = host.data / "state"
    host.data.mkdir()
    with closing(read_export(str(path))) as reader:
        identity = read_identity(OS_FILES, str(old.data / "state"))
        bootstrap(str(state), identity, seed=RestoredSnapshot(reader, keep_ttl=False))
    for pattern in unwritten:
        next(state.glob(pattern)).unlink()
    host.start()
    # Without --restore, the node exits instead of creating an empty cluster.
    assert host.process.wait(60) == 78

    assert not complains(host, path)

    with hosts.client([host]) as client:
        assert client.get("counter") == b"1"
    host.stop()
    (state / "identity").unlink()
    host.start(*host.arguments)
    assert host.process.wait(60) == 78  # A log that was used is never replaced.
