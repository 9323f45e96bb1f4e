"""The host of a node: it has the node's disk, and outlives its processes."""

from random import Random

from raftcache.node.join.without_state import JoinTarget
from raftcache.node.maintenance.real_time import HostClocks
from raftcache.node.startup import DataDirectory
from raftcache.raft.configuration import Configuration, Member, server_id_of
from raftcache.raft.types import Index
from raftcache.storage.directory import bootstrap
from raftcache.storage.identity import Identity
from raftcache.storage.snapshot_file import snapshot_name, snapshot_position

from ..profile import Profile
from .disk import SimulatedDisk
from .process import NodeEnvironment, Process
from .scheduler import Scheduler

CLUSTER_ID = "0123456789abcdef0123456789abcdef"


class SimulatedHost:
    """A host with its disk, and the present process, if any.

    Args:
        number: the number of the node, from 1.
        profile: determines its clock and its durability.
    """

    def __init__(self, number: int, profile: Profile) -> None:
        self.member = member_at(number)
        """The node's name and endpoints. Its incarnation may have changed since."""
        self.clock_rate = profile.clock_rate(number - 1)
        self.clock_id = number
        self.durability = profile.durability
        self.boot_id = "simulated"
        """The id of the kernel's present boot."""
        self.booted_ms = -number * 1_000_000
        """The true time of that boot."""
        self.wall_offset_ms = number * 7_000
        """The wall clock less the true time."""
        self.join_peers: list[str] = []
        """The nodes that this node asks to join when it has no state. Empty: it doesn't start
        then."""
        self.capacity_bytes = profile.sizing().disk_bytes * profile.disk_share // 1_000 or None
        self.disk = SimulatedDisk(self.capacity_bytes)
        self.directory = f"/nodes/{self.member.node_id}"
        """The path of the node's data directory."""
        self.process: Process | None = None
        self.lives = 0
        self.died_us = 0
        self.replaced_files: list[str] | None = None
        """Its own durable files, while other files replace them."""
        self._segment_bytes = profile.segment_bytes

    @property
    def is_running(self) -> bool:
        """Whether a process runs."""
        return self.process is not None and self.process.alive

    def restore_capacity(self) -> None:
        """Give the node its whole disk again, after other files have taken a part."""
        self.disk.capacity_bytes = self.capacity_bytes

    def bootstrap(self, configuration: Configuration) -> None:
        """Create the data directory as the first start of a cluster does."""
        identity = Identity(
            cluster_id=CLUSTER_ID,
            node_id=self.member.node_id,
            incarnation=self.member.incarnation,
            configuration=configuration,
            durability=self.durability,
        )
        bootstrap(self.directory, identity, segment_bytes=self._segment_bytes, files=self.disk)

    def environment(self, scheduler: Scheduler) -> NodeEnvironment:
        """Return the environment of a new process."""
        member = self.member
        directory = DataDirectory(
            files=self.disk,
            directory=self.directory,
            cluster_id=CLUSTER_ID,
            node_id=member.node_id,
            incarnation=None if self.join_peers else member.incarnation,
            durability=self.durability,
            segment_bytes=self._segment_bytes,
            boot_id=self.boot_id,
        )
        target = JoinTarget("", self.join_peers, member.peer_endpoint, member.client_endpoint)
        return NodeEnvironment(
            directory,
            self.disk,
            target if self.join_peers else None,
            self.clock_rate,
            self.clock_id,
            HostClocks(
                self.boot_id,
                since_boot=lambda: (scheduler.true_ms - self.booted_ms) / 1_000,
                wall=lambda: (scheduler.true_ms + self.wall_offset_ms) / 1_000,
            ),
        )

    def files(self) -> list[str]:
        """Return the names of the files in the data directory."""
        return self.disk.names(self.directory) if self.disk.has_directory(self.directory) else []

    def contents(self) -> dict[str, bytes]:
        """Return the files in the data directory, by name."""
        return {name: self.disk.content(f"{self.directory}/{name}") for name in self.files()}

    def snapshots(self) -> list[Index]:
        """Return the indexes of the snapshots in the data directory, ascending."""
        return [position[0] for position in _snapshot_positions(self.files())]

    def newest_snapshot(self) -> Index:
        """Return the last index of the newest durable snapshot; 0: none."""
        names = self.replaced_files
        return newest_snapshot(self.disk.durable_names(self.directory) if names is None else names)

    def damage_snapshot(self, random: Random, number: int = -1) -> str:
        """Change one byte of a snapshot, counted from the oldest; return its path."""
        position = _snapshot_positions(self.files())[number]
        path = f"{self.directory}/{snapshot_name(*position)}"
        data = self.disk.content(path)
        offset = random.randrange(len(data))
        self.disk.overwrite(path, offset, bytes([data[offset] ^ 1 << random.randrange(8)]))
        return path


def newest_snapshot(names: list[str]) -> Index:
    """Return the last index of the newest snapshot in a directory with these files; 0: none."""
    return max((position[0] for position in _snapshot_positions(names)), default=0)


def _snapshot_positions(names: list[str]) -> list[tuple[int, int]]:
    return sorted(position for name in names if (position := snapshot_position(name)))


def member_at(number: int) -> Member:
    """Return the member with this number, from 1, as a new cluster has it."""
    return Member(
        server_id=server_id_of(f"n{number}", 1),
        node_id=f"n{number}",
        incarnation=1,
        peer_endpoint=f"tcp://127.0.0.1:{7500 + number}",
        client_endpoint=f"tcp://127.0.0.1:{7400 + number}",
    )
