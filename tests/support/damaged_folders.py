"""The files of three simulated nodes at several times, and ways to damage them."""

from functools import cache

import msgspec

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.storage.salvage import Directory, salvage
from raftcache.storage.wal_format import SECTOR_BYTES
from tests.support.simulated_nodes import SNAPPY, fill, ready

PROFILE = msgspec.structs.replace(SNAPPY, segment_bytes=4096, slice_bytes=16_384)
WRITES = 60


@cache
def history():
    """Return the last index and the files of all nodes, after each write."""
    cluster, leader, _ = ready(1, PROFILE)
    found = []
    # A majority can lack the last write only if it is not known to be committed.
    while len(found) < WRITES or any(
        found[-1][0] in host.snapshots() for host in cluster.hosts.values()
    ):
        fill(cluster, leader, 1)
        cluster.run_ms(100)
        files = {name: host.contents() for name, host in cluster.hosts.items()}
        found.append((cluster.process(leader).server.raft.state.log.last_index, files))
    assert "wal-00000001.seg" not in files[leader]
    return found


def last_index(missed=0):
    return history()[-1 - missed][0]


def files_of(name, missed=0):
    """Return the files of a node that has missed so many of the last writes."""
    return dict(history()[-1 - missed][1][name])


def segments_in(files):
    return sorted(name for name in files if name.startswith("wal-0"))


def flipped(data, offset):
    return data[:offset] + bytes([data[offset] ^ 4]) + data[offset + 1 :]


def with_damaged_snapshots(files):
    return {
        name: flipped(data, len(data) // 2) if name.startswith("snapshot-0") else data
        for name, data in files.items()
    }


def with_damaged_log(files, segment=-1):
    name = segments_in(files)[segment]
    return files | {name: flipped(files[name], SECTOR_BYTES + 8)}


def cluster_with(*folders):
    """Return a stopped cluster whose nodes have these files."""
    cluster = SimulatedCluster(2, PROFILE)
    cluster.checks.enabled = False  # The checks have not seen how the files were written.
    cluster.on_open = lambda *_: lambda _: None
    for host, files in zip(cluster.hosts.values(), folders, strict=True):
        host.disk.replace_files(host.directory, files)
        others = [other for other in cluster.hosts.values() if other is not host]
        host.join_peers = [other.member.peer_endpoint for other in others]
    return cluster


def salvage_of(cluster, diverged=()):
    """Read the folders of a cluster, and check that this changes no file."""
    hosts = cluster.hosts
    before = [host.contents() for host in hosts.values()]
    directories = {
        name: Directory(host.disk, host.directory, CLUSTER_ID, host.boot_id, name in diverged)
        for name, host in hosts.items()
    }
    found = salvage(directories, lambda _: None)
    assert [host.contents() for host in hosts.values()] == before
    return found
