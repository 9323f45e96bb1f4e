"""The settings of one simulated run; by default nothing fails."""

from typing import Annotated, Final, Literal

import msgspec

from raftcache.node.snapshots.setup import SnapshotSizes
from raftcache.raft.election_timeout import BACKOFF_MS_MAX
from raftcache.raft.types import RaftOptions
from raftcache.settings import DEFAULTS, Durability, Eviction, Limits, ReadLease
from raftcache.sizing import Sizing

NO_LIMIT_BYTES = 512 * 1024 * 1024
JOB_DATABASE: Final = 15
JOB_DATABASE_PREFIX = f"redis/{JOB_DATABASE}/"


class Profile(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a run. Times are in microseconds, probabilities in thousandths."""

    nodes: int = 3
    learners: int = 0
    """How many further nodes are learners, and are never promoted."""
    tick_ms: int = 10
    heartbeat_ticks: int = 5
    election_ticks_min: int = 15
    election_ticks_max: int = 30
    clock_rates: tuple[int, ...] = (1000,)
    """The rate of each node's clock, in thousandths. The last one is used for all further nodes."""
    read_lease: ReadLease = "never"
    """Each node has a host of its own, so only `always` turns read leases on."""
    segment_bytes: int = 8192
    cache_bytes: int = NO_LIMIT_BYTES
    """The size of keys and values above which keys are evicted."""
    history_bytes: int = DEFAULTS.history_bytes
    value_bytes_max: int = DEFAULTS.value_bytes
    request_bytes: int = DEFAULTS.request_bytes
    eviction: Eviction = DEFAULTS.eviction
    """The keys that may be evicted."""
    disk_share: int = 0
    """The size of each disk, in thousandths of the formula. With it, the formulas for disk space
    and memory are checked; 0: disks are unlimited."""
    add_two_nodes: bool = False
    """Each node that is added is followed by another one at once."""
    diverge_state: bool = False
    """At the end, the state of one node is made to diverge."""
    checks_outages: bool = False
    """Check how much keys age in each outage. All running nodes must reach each other."""
    narrow: bool = False
    """Limits are tiny; see ``world.patches``."""
    page_items: int = 0
    """The most items in a page of a collection, whose tree is then deep; 0: as shipped."""
    durability: Durability = "fsync"

    append_bytes: int = 1024 * 1024
    """The most bytes of entries in one message between nodes; one entry always fits."""

    snapshot_log_bytes: int = DEFAULTS.snapshot_wal_bytes
    """The size of the log that triggers a snapshot. By default no run reaches it."""
    snapshots_kept: int = DEFAULTS.snapshots_kept
    quick_start: bool = DEFAULTS.quick_start
    slice_bytes: int = 4096
    block_bytes: int = 512
    chunk_bytes: int = 4096
    pace_bytes: int = 128 * 1024
    """The size of the part of a snapshot that is written in a tick."""
    applied_bytes: int = 8 * 1024 * 1024
    """The size of the log that stays in memory though all followers have it."""
    tail_bytes: int = 4 * 1024 * 1024
    """The size of the log that stays in memory after a snapshot."""
    held_bytes: int = DEFAULTS.snapshot_wal_bytes
    """The same while a snapshot is being sent."""
    replay_seconds: float = SnapshotSizes().replay_seconds
    """After how much applying a snapshot is due. Each entry counts as a step of a turn's budget."""
    job_us: tuple[int, int] = (50, 1_000)
    """How long a job on a snapshot file takes."""
    bulk_loss: int = 0
    """The probability that a chunk of a snapshot is lost."""

    turn_us: tuple[int, int] = (20, 200)
    """How long input waits for the loop."""
    disk_us: tuple[int, int] = (100, 2_000)
    """How long a write and its sync take."""
    slow_disk: int = 0
    """The probability that a write takes a hundred times as long."""
    delay_us: tuple[int, int] = (50, 1_000)
    """How long a message between nodes takes."""
    loss: int = 0
    duplicate: int = 0
    reorder: int = 0
    """The probability that messages on a link are reordered."""
    late_us: int = 50_000
    """How late duplicates and reordered messages arrive."""
    steady_disk_us: int = 0
    """At the end, the leader is lost while every sync has this delay; see ``slow_elections``."""
    steady_link_us: int = 0
    """The same for every message between nodes."""

    detect: int = 0
    """The probability that a node notices by a lost connection that a process has ended."""
    detect_us: tuple[int, int] = (2_000, 13_000)
    """How long that takes."""

    cpu_ns_per_byte: int = 0
    """How long a node's loop is busy for each byte that it decodes; see ``world.patches``."""
    overload_clients: int = 0
    """How many clients overload the cluster at the start; see ``overload``."""
    overload_timeout_ms: int = 0
    """The time after which these repeat a request; 0: they learn it."""

    fault_pause_us: tuple[int, int] = (20_000, 400_000)
    """The time between two faults."""
    faults: tuple[str, ...] = ()
    """The kinds of faults, repeated by frequency; see ``nemesis.all_faults``."""
    strikes: tuple[int, ...] | None = None
    """The numbers of the faults that happen, from 0; None: all."""
    away_us: tuple[int, int] = (10_000, 800_000)
    """How long a fault lasts, and a dead process stays down."""
    points: tuple[str, ...] = ()
    """The crash points at which something is forced; see ``crash_points``."""
    point_passes: int = 12
    """How often, at most, a point is passed before something is forced."""
    point_effects: tuple[str, ...] = ("crash", "crash", "power", "pause", "isolate")
    """What is forced there; drawn each time."""
    events: int = 4_000
    """The number of events after which no more faults are injected; see ``Trace``."""
    faulty_ms: int = 20_000
    """The time after which no more faults are injected."""

    clients: int = 4
    sessions: int = 0
    """How many clients have sessions and repeat their writes."""
    deeds: tuple[str, ...] = ("incr", "set", "cas", "create", "delete", "bind")
    """The operations of these clients, repeated by frequency; see ``requests.SESSION_KEYS``."""
    invalid_seqs: int = 0
    """The probability that such a client uses an invalid sequence number."""
    watchers: int = 0
    """How many clients watch keys; see ``watch_clients``."""
    script_clients: int = 0
    """How many clients hold back the writes of others; see ``script_clients``."""
    transaction_clients: int = 0
    """How many clients run large transactions; see ``transaction_clients``."""
    reserve_clients: int = 0
    """How many clients use the reserves above a changing limit; see ``reserve_clients``."""
    heavy_writers: int = 0
    """How many clients write large values without a pause; see ``clients``."""
    think_us: tuple[int, int] = (0, 20_000)
    """How long a client waits between an answer and its next request."""
    value_bytes: int = 0
    """How many bytes are added to each value, so that log frames span several sectors."""
    mix: tuple[str, ...] = ("set", "set", "get", "get", "incr", "cas")
    """The operations of the other clients, repeated by frequency; see ``requests.PLAIN_KEYS``."""

    gateways: Annotated[int, msgspec.Meta(ge=0, le=2)] = 0
    """How many Redis gateways run in front of the nodes. The next fields need at least one."""
    cache_clients: Annotated[int, msgspec.Meta(ge=0)] = 0
    """How many Redis clients use a cache database."""
    workers: tuple[str, ...] = ()
    """The model of each worker; see ``gateways.job_clients``. Each model has one producer."""
    database_of_jobs: Literal[0, 15] = JOB_DATABASE
    """15: a job database. 0: the database of the cache clients, with an empty ``never_evict``. The
    gateways then have to recognize the libraries, which the model ``group`` does not show."""
    small_input_bytes: Annotated[int, msgspec.Meta(ge=0)] = 0
    """From which size on the gateways make input wait. Their other limits for input shrink with it.
    0: the shipped limits, which no simulated client reaches."""
    aims: tuple[str, ...] = ()
    """The moments of gateways at which a fault is forced; see ``gateways.aims``."""
    aim_effects: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] = ("kill_gateway",)
    """The kinds of these faults; drawn each time."""

    def options(self) -> RaftOptions:
        """Return Raft's options."""
        return RaftOptions(
            heartbeat_ticks=self.heartbeat_ticks,
            election_ticks_min=self.election_ticks_min,
            election_ticks_max=self.election_ticks_max,
            backoff_ticks_max=BACKOFF_MS_MAX // self.tick_ms,
            append_bytes_max=self.append_bytes,
        )

    def limits(self) -> Limits:
        """Return the nodes' limits for clients."""
        return Limits(
            value_bytes=self.value_bytes_max,
            request_bytes=self.request_bytes,
            cache_bytes=self.cache_bytes,
            eviction=self.eviction,
            history_bytes=self.history_bytes,
            never_evict=(JOB_DATABASE_PREFIX,) if self.gateways and self.database_of_jobs else (),
        )

    def sizing(self) -> Sizing:
        """Return the settings from which the most disk space and memory follow."""
        settings = {
            **msgspec.structs.asdict(self),
            **msgspec.structs.asdict(self.limits()),
            "snapshot_wal_bytes": self.snapshot_log_bytes,
        }
        return msgspec.convert(settings, Sizing)

    @property
    def prefix_of_jobs(self) -> str:
        """Return the prefix of the keys that the workers behind gateways use."""
        return f"redis/{self.database_of_jobs}/"

    @property
    def is_full(self) -> bool:
        """Return whether a write may be refused because the cache is full."""
        return self.cache_bytes < NO_LIMIT_BYTES

    def sizes(self) -> SnapshotSizes:
        """Return the sizes of a snapshot's parts."""
        return msgspec.convert(self, SnapshotSizes, from_attributes=True)

    def clock_rate(self, number: int) -> int:
        """Return the rate of the clock of the node with this number, from 0."""
        return self.clock_rates[min(number, len(self.clock_rates) - 1)]


CALM = Profile()
