"""Data that a release has stored opens completely. ``stored_data`` describes it."""

import lzma
import re
from contextlib import closing

import pytest

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.client import Client
from raftcache.storage.backup import stream_of, write_backup
from raftcache.storage.files import OS_FILES
from raftcache.storage.restore import load_keyspace
from raftcache.storage.snapshot_file import SnapshotReader
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import TransactionCommit, encode_commands
from tests.support.fake_node import FakeNode
from tests.support.gateway import Store
from tests.support.paths import MACHINE_TRACES
from tests.support.redis_gateway import RedisGateway, single_node
from tests.support.waiting import BOUND_S

from .moved import move_cluster
from .releases import HERE, RELEASES, decompress, recorded, releases_with, unpack
from .situations import endpoints_here, succeed
from .stored_data import (
    BOUND,
    EXPORTS,
    IN_3021_MS,
    ITEMS,
    JOBS,
    OFFSETS,
    OPEN_TRANSACTION,
    SETTINGS,
    STAGED,
    describe_collections,
    describe_items,
)

WITH_QUEUE = RELEASES[RELEASES.index("0.1.0") :]
WITH_DELAYS = RELEASES[RELEASES.index("0.2.0") :]
"""Their exports also leave out the attempt of a job that is claimed."""


def expected_items(release, name):
    found = recorded(release, ITEMS[name])
    return {"items": found["items"], "expiring": found.get("expiring", [])}


def unbound(described):
    items = described["items"].items()
    return {key: item for key, item in items if not bytes.fromhex(key).startswith(BOUND)}


def digests(items):
    """Leave out the values of the states of jobs, whose times differ in each cluster."""
    return {
        key: None if b"/state/jobs/" in bytes.fromhex(key) else digest
        for key, (digest, _) in items.items()
    }


@pytest.fixture
def stopped(release, name, folder):
    """Unpack a stopped cluster, and move it to free ports."""
    unpack(release, name, folder).rename(folder / ".cluster")
    text = (HERE / release / SETTINGS[name]).read_text()
    old_base = int(re.search(r"base_port: (\d+)", text)[1])
    with closing(reserve_ports("127.0.0.1", OFFSETS, start=id(folder))) as ports:
        move_cluster(folder / ".cluster", old_base, ports.base)
        for offset in (0, 80):
            text = text.replace(str(old_base + offset), str(ports.base + offset))
        (folder / "cluster.yaml").write_text(text)
        yield


def check_queue(cache, *, is_claimed, claim_counts=True):
    """Take all jobs. The claim lasts as long as the session of the release."""
    mail = cache.queue("mail", max_attempts=2)
    stats, [failed] = mail.stats(), mail.failed()
    assert (stats.waiting, stats.claimed, stats.failed) == (4 - is_claimed, is_claimed, 1)
    assert mail.retry(failed.id)
    assert mail.put("new") == 7

    taken = []
    while job := mail.get(timeout=0):
        taken.append((job.value, job.attempt))
        job.ack()

    jobs = [*zip(JOBS, [1, 1 + claim_counts, 2, 1, 1], strict=True), (b"new", 1)]
    assert taken == [job for job in jobs if not is_claimed or job[0] != b"claimed"]


def check_collections(release, name, endpoints):
    if expected := recorded(release, ITEMS[name]).get("collections"):
        assert describe_collections(endpoints).items() >= expected.items()


def check_delayed_job(cache):
    reports = cache.queue("reports-a")

    assert reports.stats().waiting == 1
    assert reports.get(timeout=0) is None
    assert [job.error for job in reports.failed()] == ["OSError: no printer"]


@pytest.mark.processes
@pytest.mark.usefixtures("stopped")
@pytest.mark.parametrize(
    ("release", "name"),
    [
        (RELEASES[0], "young"),
        (RELEASES[-1], "young"),
        *((release, "state") for release in RELEASES[:-1]),
        pytest.param(RELEASES[-1], "state", marks=pytest.mark.feature("upgrade")),
    ],
)
def test_a_stopped_cluster_opens(release, name):
    succeed("up")

    with Client.local(".", timeout=BOUND_S) as cache:
        assert describe_items(cache) == expected_items(release, name)
        check_collections(release, name, endpoints_here())
        if release in WITH_QUEUE:
            check_queue(cache, is_claimed=True)
        if release in WITH_DELAYS:
            check_delayed_job(cache)


def items_in(snapshot):
    """Describe the data of a snapshot without starting a node."""
    store = Store()
    with closing(SnapshotReader(OS_FILES, str(snapshot), None)) as reader:
        store.machine = StateMachine(keyspace=load_keyspace(reader, lambda *_: None))
    with FakeNode(store) as node, Client(node.endpoint, timeout=BOUND_S) as cache:
        return describe_items(cache)


@pytest.mark.slow
@pytest.mark.usefixtures("stopped")
@pytest.mark.parametrize("name", SETTINGS)
@pytest.mark.parametrize("release", RELEASES)
def test_the_log_and_the_snapshots_of_a_stopped_cluster_can_be_read(release, name):
    succeed("snapshot save saved --offline")

    assert items_in("saved") == expected_items(release, name)


@pytest.mark.parametrize("release", RELEASES)
def test_a_saved_snapshot_can_be_read(release, tmp_path):
    snapshot = decompress(release, "kept.snapshot", tmp_path)

    assert items_in(snapshot) == expected_items(release, "state")


@pytest.mark.parametrize("release", RELEASES)
def test_a_backup_of_a_released_snapshot_has_all_its_keys(release, tmp_path):
    snapshot = decompress(release, "kept.snapshot", tmp_path)

    with closing(SnapshotReader(OS_FILES, str(snapshot), None)) as reader:
        write_backup(stream_of(reader, reader.path), str(tmp_path / "backup"))

    assert items_in(tmp_path / "backup") == expected_items(release, "state")


def test_a_transaction_that_is_open_in_a_snapshot_can_be_committed(tmp_path):
    snapshot = decompress("0.4.0", "kept.snapshot", tmp_path)
    with closing(SnapshotReader(OS_FILES, str(snapshot), None)) as reader:
        keyspace = load_keyspace(reader, lambda *_: None)
    commit = encode_commands([TransactionCommit(OPEN_TRANSACTION)], keyspace.time_ms)
    machine = StateMachine(keyspace=keyspace)

    [result] = machine.apply(machine.last_applied + 1, commit)

    assert result.succeeded
    assert {key: keyspace.get(key).value for key in STAGED} == STAGED


@pytest.mark.processes
@pytest.mark.parametrize("release", [RELEASES[0], RELEASES[-1]])
def test_a_saved_snapshot_is_restored_without_the_keys_of_sessions(release, folder):
    (folder / "cluster.yaml").write_text("nodes: 1\nbase_port: auto\n")
    succeed(f"snapshot restore {decompress(release, 'kept.snapshot', folder)} --keep-ttl", "up")

    with Client.local(".", timeout=BOUND_S) as cache:
        expected = expected_items(release, "state")
        assert describe_items(cache) == expected | {"items": unbound(expected)}
        check_collections(release, "state", endpoints_here())
        if release in WITH_QUEUE:
            check_queue(cache, is_claimed=False)
            with RedisGateway(endpoints_here()) as gateway, gateway.wire() as wire:
                replies = wire.ask_all([["INCR", "n"], ["SELECT", 15], ["PEXPIRETIME", "b"]])
            assert replies == [b":5\r\n", b"+OK\r\n", b":%d\r\n" % IN_3021_MS]


@pytest.mark.processes
@pytest.mark.parametrize("release", releases_with(f"{EXPORTS[0]}.xz"))
def test_exported_files_are_imported(release, tmp_path):
    expected = expected_items(release, "young")
    with single_node(tmp_path) as endpoints, Client(endpoints, timeout=BOUND_S) as cache:
        for name in EXPORTS:
            cache.delete_range(b"")

            succeed(f"import {decompress(release, name, tmp_path)} --endpoints {endpoints[0]}")

            found = describe_items(cache)
            assert found["expiring"] == expected["expiring"]
            assert digests(found["items"]) == digests(unbound(expected))
            if name.endswith(".jsonl"):
                check_collections(release, "young", endpoints)
            check_queue(cache, is_claimed=False, claim_counts=release not in WITH_DELAYS)
            if release in WITH_DELAYS:
                check_delayed_job(cache)


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_recorded_files_have_no_paths_of_the_recording_host(release):
    traces = re.compile(f"{MACHINE_TRACES.pattern}|/tmp/".encode())
    for path in (HERE / release).iterdir():
        content = lzma.decompress(path.read_bytes()) if path.suffix == ".xz" else path.read_bytes()
        assert not traces.search(content), path
