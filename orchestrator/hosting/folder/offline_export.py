"""Makes a snapshot of a cluster whose nodes are stopped, or whose folder was deleted.

If they are stopped, this uses the most up-to-date log of a majority, which has all committed
entries (§5.4.1 of the Raft paper). If the folder was deleted, it reads every key from one node.
"""

import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from raftcache.client import Get, Item, RequestError, WrongType
from raftcache.client.client_key import ClientKey
from raftcache.client.requests import maps
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.watch import FROM_NOW
from raftcache.common.system.clocks import since_boot_s
from raftcache.common.system.host import boot_clock_id, kernel_boot_id
from raftcache.errors import RaftCacheError
from raftcache.raft.configuration import Configuration
from raftcache.raft.types import Entry, EntryKind
from raftcache.storage.backup import SnapshotStream
from raftcache.storage.clock_file import ClockFile
from raftcache.storage.directory import open_directory
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import Identity
from raftcache.storage.recovery import Recovered
from raftcache.storage.restore import load_machine, skip_revisions
from raftcache.storage.snapshot_export import write_snapshot
from raftcache.storage.snapshot_file import SnapshotReader, StoredSnapshot
from raftcache.storage.snapshot_format import SnapshotMeta, SnapshotTime
from raftcache.store.apply.context import StoreLimits, empty_keyspace
from raftcache.store.collections.execute import execute
from raftcache.store.collections.values import Collection
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import COMMAND_VERSION
from raftcache.store.model.records import Record, RecordColumns, make_record, record_digest
from raftcache.store.snapshots.writer import SnapshotRun

from ...admin.cluster import endpoints
from ...admin.data.client import LONG_TIMEOUT_SECONDS, OneShotClient
from ...admin.data.collection_reader import CollectionReader, NoCollection
from ...admin.data.files.parts import Part
from ...admin.sender import Sender
from ...errors import CheckFailed
from ...files import temporary_folder
from ...progress import ProgressNotes
from ...units import format_size
from .paths import Paths
from .state import ClusterState

SLICE_BYTES = 256 * 1024
CLOCK_MARGIN_MS = 1_000
"""Is deducted from the time of a stopped node, which does not store small changes of its clocks."""


class ClusterData(NamedTuple):
    """The data of a cluster."""

    node: str
    """The node from which the data was read."""
    machine: StateMachine
    configuration: Configuration
    term: int
    present_ms: int = 0
    """The cluster time, including the time since the node has stopped; 0 if it is unknown."""


class _LocalReader(OneShotClient):
    """Reads what a node has applied, which needs no leader."""

    def send(self, spec: RequestSpec[Any], timeout: float | None = None) -> maps.Result:
        return super().send(replace(spec, fields=spec.fields | {"read": "local"}), timeout)


def data_on_disk(paths: Paths, state: ClusterState, notes: ProgressNotes) -> ClusterData:
    """Read the data of a stopped cluster.

    Raises:
        CheckFailed: fewer than a majority of the directories are readable.
    """
    best: tuple[str, Recovered] | None = None
    readable = 0
    problems = []
    for node in state.nodes:
        if not node.voter:
            continue
        notes.say(f"checking the files of {node.name}")
        try:
            found = _read(str(paths.data(node.name)), state.cluster_id, node.name)
        except RaftCacheError as error:
            problems.append(f"{node.name}: {error}")
            continue
        readable += 1
        if best is None or _position(found) > _position(best[1]):
            best = node.name, found
    if best is None or readable < state.quorum():
        raise CheckFailed(
            "the data directories of a majority of the nodes are needed, but can't be read:\n"
            + "\n".join(problems)
        )
    return _data(*best, str(paths.data(best[0])), notes)


def data_of_node(directory: str, cluster_id: str, name: str, notes: ProgressNotes) -> ClusterData:
    """Read the data of a single stopped node, with entries that may not have been committed.

    Raises:
        RaftCacheError: the data can't be read, or the node still runs.
    """
    return _data(name, _read(directory, cluster_id, name), directory, notes)


def data_in_memory(
    state: ClusterState, name: str, notes: ProgressNotes, key: ClientKey | None = None
) -> ClusterData:
    """Read every key of a running node with its revisions, except keys bound to a session.

    Raises:
        OrchestratorError: as for :meth:`OneShotClient.send`.
    """
    limits = StoreLimits()
    keyspace = empty_keyspace(limits)
    keyspace.raise_version(COMMAND_VERSION)
    source = replace(state, nodes=[node for node in state.nodes if node.name == name])
    sender = Sender(endpoints(source), None, key)
    with closing(_LocalReader(source, seconds=LONG_TIMEOUT_SECONDS, sender=sender)) as client:
        for page in client.pages(b"", keys_only=True, snapshot=False):
            if records := dict(_records(client, page)):
                digests = list(map(record_digest, records, records.values()))
                keyspace.table.load(
                    list(records), RecordColumns.of(list(records.values())), digests
                )
            notes.say(f"reading the keys: {len(keyspace):,} so far")
        reply = client.send(FROM_NOW)
        skip_revisions(keyspace, FROM_NOW.read(reply))
    machine = StateMachine.resume(limits, keyspace, 1, [keyspace.digest()])
    return ClusterData(name, machine, Configuration(voters=()), 1)


def present_time_ms(directory: str, identity: Identity | None) -> int:
    """Return the cluster time with which a stopped node would continue now; 0 if it is unknown."""
    record = None if identity is None else ClockFile(OS_FILES, directory, identity).read()
    if record is None:
        return 0
    clock_id = boot_clock_id(kernel_boot_id())
    real_ms = record.real_ms(clock_id, int(since_boot_s() * 1_000), time.time_ns() // 1_000_000)
    return max(0, real_ms - record.stopped_ms - CLOCK_MARGIN_MS)


def snapshot_stream(data: ClusterData, cluster_id: str, notes: ProgressNotes) -> SnapshotStream:
    """Begin a snapshot of the data."""
    run = data.machine.begin_snapshot()
    meta = SnapshotMeta(
        last_included_index=run.last_applied,
        last_included_term=data.term,
        configuration=data.configuration,
        store_rev=run.store_rev,
        contents=run.contents_version,
        taken=SnapshotTime(time.time_ns() // 1_000_000, max(data.machine.time_ms, data.present_ms)),
    )
    return SnapshotStream(cluster_id, meta, _slices(run, notes))


@contextmanager
def open_snapshot(
    data: ClusterData, cluster_id: str, folder: Path, notes: ProgressNotes
) -> Iterator[SnapshotReader]:
    """Write a temporary snapshot below ``folder``; yield a reader for it."""
    with temporary_folder(folder) as scratch:
        stored = write_snapshot(OS_FILES, str(scratch), *snapshot_stream(data, cluster_id, notes))
        with closing(SnapshotReader(OS_FILES, stored.path, cluster_id=cluster_id)) as reader:
            reader.verify()
            yield reader


def _slices(run: SnapshotRun, notes: ProgressNotes) -> Iterator[bytes]:
    written_bytes = 0
    while (piece := run.next_slice(SLICE_BYTES)) is not None:
        yield piece
        written_bytes += len(piece)
        notes.say(f"writing the snapshot: {format_size(written_bytes)} so far")


def _read(directory: str, cluster_id: str, node_id: str) -> Recovered:
    wal, found = open_directory(
        directory,
        cluster_id=cluster_id,
        node_id=node_id,
        incarnation=None,
        durability="fsync",
        boot_id=kernel_boot_id(),
    )
    wal.close(clean=True)
    return found


def _data(name: str, found: Recovered, directory: str, notes: ProgressNotes) -> ClusterData:
    return ClusterData(
        name,
        replay(found.snapshot, found.entries, notes),
        found.identity.configuration,
        _position(found)[0],
        present_time_ms(directory, found.identity),
    )


def _position(found: Recovered) -> tuple[int, int]:
    """Return term and index of the last entry; the larger pair is more up to date (§5.4.1)."""
    if found.entries:
        return found.entries[-1].term, found.entries[-1].index
    index, term = found.base
    return term, index


def replay(
    snapshot: StoredSnapshot | None, entries: Sequence[Entry], notes: ProgressNotes
) -> StateMachine:
    """Return the state after a verified snapshot and the entries that follow it."""
    machine = StateMachine()
    if snapshot is not None:
        reader = SnapshotReader(OS_FILES, snapshot.path, cluster_id=None)
        with closing(reader):
            machine = load_machine(reader, lambda share: notes.share("reading the snapshot", share))
    for number, entry in enumerate(entries):
        notes.share("applying the log", number / len(entries))
        if entry.index <= machine.last_applied:
            continue
        if entry.kind is EntryKind.COMMANDS:
            machine.apply(entry.index, entry.data)
        else:
            machine.apply_empty(entry.index, begins_term=entry.kind is EntryKind.NOOP)
    return machine


def _records(client: OneShotClient, items: Sequence[Item[bytes]]) -> Iterator[tuple[bytes, Record]]:
    """Yield the keys that still exist with their records, for a cluster whose time is 0."""
    reader = CollectionReader(client, items)
    outcomes = client.batch([Get(item.key) for item in items])
    for item, outcome in zip(items, outcomes, strict=True):
        found: Any = outcome
        if isinstance(outcome, WrongType):
            with suppress(NoCollection):
                value = _collection_of(reader.parts(item.key))
                found = None if value is None else replace(item, value=value)
        if isinstance(found, RequestError):  # Its string did not fit in the reply, or is new.
            found = client.get_record(item.key)
        if found is None or found.session:
            continue
        revisions = found.mod_rev, found.create_rev, found.key_version
        deadline_ms = 0 if found.ttl is None else max(1, round(found.ttl * 1_000))
        yield item.key, make_record(found.value, revisions, deadline_ms)


def _collection_of(parts: Iterable[Part]) -> Collection | None:
    collection = None
    for part in parts:
        for action in part.actions():
            collection, _ = execute(part.type, collection, action)
    return collection
