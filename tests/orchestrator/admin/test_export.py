"""`export`, `import` and backups with a real cluster, through its folder and its endpoints."""

import json
import os
import socket
import subprocess
import sys
import time
from contextlib import chdir
from pathlib import Path

import pytest

from orchestrator.admin import snapshots
from orchestrator.admin.data.exporter import Exporter
from orchestrator.admin.data.files.rows import Row
from orchestrator.errors import TryAgain
from raftcache.client import Client
from raftcache.status import Status
from tests.support.paths import ROOT
from tests.support.shell import BOUND_S, cluster_in, run_here
from tests.support.skips import needs_linux
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

SMALL_CLUSTER = """
nodes: 1
base_port: auto
cache: {max_bytes: 1MiB}
limits: {value: 16KiB, request: 64KiB}
"""
VALUES = {b"a/\xff": bytes(range(256)), b"a/formula": b"=1+1", b"a/empty": b"", b"b": b"x\r\ny"}


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path):
    with chdir(tmp_path):
        yield


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("export"), SMALL_CLUSTER) as shell:
        yield shell


@pytest.fixture
def cache(shell):
    with Client([shell.remembered()["nodes"][0]["client"]], timeout=BOUND_S) as cache:
        cache.delete_range("")
        yield cache


@pytest.fixture(params=["local", "remote"])
def target(request, shell, local):
    if request.param == "remote":
        return ["--endpoints", shell.remembered()["nodes"][0]["client"]]
    return local


@pytest.fixture
def local(shell, cache):
    return ["--file", str(shell.folder / "cluster.yaml")]


def contents(cache):
    return {item.key: item.value for item in cache.items()}


def piped(target, *arguments, data=b""):
    command = [sys.executable, "-P", "-m", "orchestrator.cli", *target, *arguments]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return subprocess.run(command, input=data, env=environment, capture_output=True, check=True)


@pytest.mark.parametrize(
    ("target", "name"), [("local", "keys.jsonl"), ("remote", "keys.CSV")], indirect=["target"]
)
def test_values_and_times_to_live_come_back_and_bound_keys_do_not(cache, target, name):
    for key, value in VALUES.items():
        cache.set(key, value, ttl=36_000 if key == b"b" else None)
    cache.set("bound", "", bind=True)

    exported = json.loads(run_here(*target, "export", name, "--json")[1])
    cache.delete_range("")
    imported = json.loads(run_here(*target, "import", name, "--json")[1])

    assert (exported["keys"], exported["bound_keys"], imported["written"]) == (4, 1, 4)
    assert exported["format"] == name.partition(".")[2].lower()
    assert contents(cache) == VALUES
    assert [item.ttl and 30_000 < item.ttl <= 36_000 for item in cache.items()] == [
        *[None] * 3,
        True,
    ]


def test_pipes_and_prefixes_work_both_ways(cache, local):
    for key, value in VALUES.items():
        cache.set(key, value)

    data = piped(local, "export", "--prefix", "a/", "--format", "csv").stdout
    cache.delete_range("")
    piped(local, "import", "--prefix", "a/f", data=data)

    assert len(data.splitlines()) == 4
    assert contents(cache) == {b"a/formula": b"=1+1"}


def test_a_queue_is_imported_only_where_it_does_not_exist(cache, target, tmp_path):
    mail = cache.queue("mail")
    mail.put("old")
    cache.set("a", "old")
    run_here(*target, "export", "keys")
    cache.set("a", "new")

    code, _, err = run_here(*target, "import", "keys")

    assert (code, cache.get("a"), "--skip-queues" in err) == (64, b"new", True)
    mail.get().ack()
    assert run_here(*target, "import", "keys", "--skip-queues")[0] == 0
    assert (cache.get("a"), mail.stats().waiting) == (b"old", 0)
    cache.delete_range("queue/mail/")
    piped(target, "import", data=(tmp_path / "keys").read_bytes())
    assert mail.stats().waiting == 1
    _, _, err = run_here(*target, "export", "part", "--prefix", "queue/mail/d")
    assert "only a part of a queue" in err
    cache.delete_range("queue/mail/")
    code, _, err = run_here(*target, "import", "part")
    assert (code, "only a part of the queue" in err, mail.stats().failed) == (0, True, 1)


@pytest.mark.parametrize("kind", ["jsonl", "csv"])
def test_the_output_of_a_failed_export_is_refused(cache, local, tmp_path, monkeypatch, kind):
    def pages(_exporter):
        yield [Row(b"a", b"1")]
        raise TryAgain("no node answered")

    monkeypatch.setattr(Exporter, "pages", pages)
    (tmp_path / "in").write_text(run_here(*local, "export", "--format", kind)[1])

    assert (run_here(*local, "import", "in")[0], cache.count()) == (64, 0)
    assert run_here(*local, "export", "keys")[0] == 75
    assert list(tmp_path.iterdir()) == [tmp_path / "in"]


def test_export_replaces_a_file_only_with_force(local, tmp_path):
    (tmp_path / "keys").write_text("old")

    assert run_here(*local, "export", "keys")[0] == run_here(*local, "export", "--json")[0] == 64
    assert (tmp_path / "keys").read_text() == "old"
    assert run_here(*local, "export", "keys", "--force")[0] == 0
    assert (tmp_path / "keys").read_text() == ""
    assert (tmp_path / "keys").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("last", ["no value", "large," + "v" * (16 * 1024 + 1)], ids=len)
def test_nothing_is_imported_if_the_last_line_has_a_mistake(cache, local, tmp_path, last):
    (tmp_path / "in").write_text("key,value\n" + "k,v\n" * 1_500 + last)

    code, _, err = run_here(*local, "import", "in")

    assert (code, cache.count()) == (64, 0)
    assert "in, line 1502: " in err


def test_import_splits_large_batches_and_a_dry_run_writes_nothing(cache, local, tmp_path):
    (tmp_path / "in").write_text("key,value\n" + "".join(f"k,{n:16384}\n" for n in range(20)))

    assert (run_here(*local, "import", "in", "--dry-run")[0], cache.count()) == (0, 0)
    assert (run_here(*local, "import", "in")[0], int(cache.get("k"))) == (0, 19)


@pytest.mark.parametrize(("ttl", "message"), [("", "up to line"), ("10h", "evicted again")])
def test_import_says_that_the_cache_is_too_small(cache, target, tmp_path, ttl, message):
    lines = [f"{number},{'v' * 8_000},{ttl}\n" for number in range(200)]
    (tmp_path / "in").write_text("key,value,ttl\n" + "".join(lines))

    dry_run = run_here(*target, "import", "in", "--dry-run", "--json")
    code, _, err = run_here(*target, "import", "in")

    [warning] = json.loads(dry_run[1])["warnings"]
    assert warning.startswith("the data needs about 1.6MiB, but cache.max_bytes allows")
    assert code == 1
    assert err.index(warning) < err.index("the cache is too small")
    assert message in err
    assert f"{200 - cache.count() if ttl else cache.count()} of " in err


def test_a_snapshot_from_standard_output_is_inspected_without_a_cluster(cache, local, tmp_path):
    cache.set("a", "")
    cache.set("b", "", ttl=36_000)
    cache.set("c", "", bind=True)
    data = piped(local, "snapshot", "save", "-").stdout
    (tmp_path / "whole").write_bytes(data)

    found = json.loads(run_here("snapshot", "inspect", "whole", "--json")[1])

    counts = [found[name] for name in ("keys", "expiring_keys", "bound_keys", "bytes")]
    assert counts == [3, 1, 1, len(data)]
    middle = len(data) // 2
    for damaged in (b"", data[:-1], data[:middle] + bytes([data[middle] ^ 1]) + data[middle + 1 :]):
        (tmp_path / "damaged").write_bytes(damaged)
        assert run_here("snapshot", "inspect", "damaged")[0] == 1


@pytest.mark.parametrize("options", [[], ["--force"], ["--json"]])
def test_a_snapshot_is_written_into_a_named_pipe(cache, local, tmp_path, options):
    cache.set("a", "")
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)

    with os.fdopen(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        code, out, _ = run_here(*local, "snapshot", "save", "pipe", *options)
        assert (code, pipe.is_fifo()) == (0, True)
        (tmp_path / "received").write_bytes(reader.read())

    found = json.loads(run_here("snapshot", "inspect", "received", "--json")[1])
    assert found["keys"] == 1
    if "--json" in options:
        assert (json.loads(out)["file"], json.loads(out)["bytes"]) == (str(pipe), found["bytes"])


@pytest.mark.parametrize("command", [["export"], ["snapshot", "save"]])
def test_force_replaces_only_a_regular_file(local, tmp_path, command):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")

        code, _, err = run_here(*local, *command, "socket", "--force")

    assert (code, (tmp_path / "socket").is_socket()) == (64, True)
    assert "socket is not a regular file" in err


@needs_linux
def test_only_a_save_that_reaches_its_destination_counts_as_a_backup(shell, cache, local):
    def status():
        return Status.of(cache.status(shell.remembered()["nodes"][0]["client"]))

    before = status().backup_unix_ms
    assert run_here(*local, "snapshot", "save", "/dev/full")[0] == 1
    assert run_here(*local, "snapshot", "save", "/dev/null")[0] == 0
    assert status().backup_unix_ms == before

    for arguments in (["saved"], ["-", "--from", "n1"]):
        began_ms = time.time_ns() // 1_000_000
        piped(local, "snapshot", "save", *arguments)
        assert status().backup_unix_ms >= began_ms


def test_a_folder_keeps_the_last_snapshots_and_all_other_files(local, tmp_path):
    def save(*options):
        return json.loads(run_here(*local, "snapshot", "save", "backups", "--json", *options)[1])

    saved = [save("--keep", "2")["file"]]
    others = [
        tmp_path / "backups" / name
        for name in ("a.snapshot", "other-20200101T000000.000Z.snapshot")
    ]
    for path in others:
        path.touch()
    saved += [save()["file"], save()["file"]]
    assert not save("--keep", "1", "--from", "n9")["ok"]
    last = save("--keep", "2")

    assert sorted(last["deleted"]) == saved[:2]
    left = set(map(str, (tmp_path / "backups").iterdir()))
    assert left == {saved[2], last["file"], *map(str, others)}
    code, _, err = run_here(*local, "import", "backups")
    assert (code, f"the newest is backups/{Path(last['file']).name}" in err) == (64, True)


@pytest.mark.parametrize("damaged_count", [1, snapshots.TRIES_MAX])
def test_a_save_lets_the_node_replace_the_snapshots_that_it_finds_damaged(
    shell, cache, local, monkeypatch, damaged_count
):
    damaged = []
    download = snapshots.SnapshotDownload

    def damage_and_download(node, prober, taken, seconds):
        if len(damaged) < damaged_count:
            damaged.append(shell.folder / ".cluster/run" / taken["path"])
            data = bytearray(damaged[-1].read_bytes())
            data[-100] ^= 1
            damaged[-1].write_bytes(data)
            cache.incr("writes")
        return download(node, prober, taken, seconds)

    monkeypatch.setattr(
        "orchestrator.hosting.lifecycle.snapshots.SnapshotDownload", damage_and_download
    )

    code, _, err = run_here(*local, "snapshot", "save", "saved")

    assert all(path.with_name(f"damaged-{path.name}").exists() for path in damaged)
    if damaged_count < snapshots.TRIES_MAX:
        assert (code, run_here("snapshot", "inspect", "saved")[0]) == (0, 0)
    else:
        assert (code, Path("saved").exists()) == (1, False)
        assert f"{damaged[-1].name} on n1 is damaged" in err


def test_a_node_that_nobody_asks_replaces_its_deleted_snapshot(shell, local):
    assert run_here(*local, "snapshot", "save", "saved")[0] == 0
    folder = shell.folder / ".cluster/nodes/n1"

    for path in list(folder.glob("snapshot-0*")):
        path.unlink(missing_ok=True)

    wait_until(lambda: list(folder.glob("snapshot-0*")), "there is a new snapshot")
