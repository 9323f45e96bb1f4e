"""Mistakes with the cluster's clock, deadlines of keys and missed ticks."""

from ..bug import Edit, bug

_TIME = "raftcache.node.maintenance.cluster_clock"
_MACHINE = "raftcache.store.machine"
_KEYSPACE = "raftcache.store.state.keyspace"

TIME_BUGS = (
    bug(
        "begins its office with an older time than its log tells",
        "cluster time never falls, whoever leads",
        Edit(
            f"{_TIME}:ClusterTime._start",
            "range(state.log.last_index, store.last_applied, -1)",
            "range(0)",
        ),
    ),
    bug(
        "lets cluster time jump over its own stop",
        "nothing ends early because a leader was paused",
        Edit(
            f"{_TIME}:ClusterTime._time_at",
            "min(clock_ms - self._clock_ms, self._step_ms_max - self._slept_ms)",
            "clock_ms - self._clock_ms",
        ),
    ),
    bug(
        "lets cluster time pass while nobody answers",
        "time stands still without a majority",
        Edit(f"{_TIME}:ClusterTime._time_at", "self._quorum_answers", "True"),
    ),
    bug(
        "takes a new leader's own clock for the cluster's",
        "only differences of a clock count",
        Edit(
            f"{_TIME}:ClusterTime._time_at",
            "if self._clock_ms is None or not self._quorum_answers:",
            "if self._clock_ms is None:\n"
            "    return max(self.now_ms, clock_ms)\n"
            "if not self._quorum_answers:",
        ),
    ),
    bug(
        "lets keys go by the time that it has heard of",
        "only the log decides what is due",
        Edit(
            f"{_MACHINE}:StateMachine.apply",
            "keyspace.time_ms = stamp_ms",
            "keyspace.time_ms = max(stamp_ms, self.latest_time_ms)",
        ),
        Edit(
            f"{_MACHINE}:StateMachine.apply",
            'assert stamp_ms >= keyspace.time_ms, "cluster time never falls"',
            "stamp_ms = max(stamp_ms, keyspace.time_ms)",
        ),
    ),
    bug(
        "keeps a deadline that a later write has replaced",
        "a key has one deadline",
        Edit(
            "raftcache.store.state.expiry:DeadlineIndex._find_due",
            "if header_of(self._records[key])[_DEADLINE] == self.next_ms:",
            "if True:",
        ),
    ),
    bug(
        "forgets deadlines when a snapshot is restored",
        "§7: all that answers depend on is in the snapshot",
        Edit(
            "raftcache.store.snapshots.reader:Restorer._on_records",
            "columns = columns_of(made)",
            "columns = columns_of(made)._replace(deadlines_ms=[])",
        ),
    ),
    bug(
        "does not tell a snapshot that a deadline moves",
        "§7: a snapshot is of one index",
        Edit(f"{_KEYSPACE}:Keyspace.extend", "if self.observer is not None:", "if False:"),
    ),
    bug(
        "lets `incr` take a key's deadline away",
        "`incr` keeps the time that a key has left",
        Edit("raftcache.store.apply.writes:replace_value", "before.deadline_ms", "0"),
    ),
    bug(
        "lets nothing go while nobody writes",
        "a key goes soon after its deadline, whatever else happens",
        Edit(
            "raftcache.node.maintenance.expiry_trigger:Expiry.on_tick",
            "if self._must_expire_keys(deadline_ms):",
            "if False:",
        ),
    ),
    bug(
        "counts the ticks that it slept through",
        "a node's own stall is nobody's silence",
        Edit(
            "raftcache.node.scheduler:Scheduler._count_ticks",
            "self.next_tick_ms += passed * tick_ms",
            "self.next_tick_ms += min(passed, planned) * tick_ms",
        ),
    ),
    bug(
        "serves before it has raised the version",
        "no cluster serves below the version that every running node reads",
        Edit(
            "raftcache.node.maintenance.cluster_clock:ClusterTime._skip_gap",
            "store.command_version < SERVED_VERSION_MIN",
            "False",
        ),
    ),
    bug(
        "proposes what some member can't read yet",
        "a new version waits for the last member that does not know it",
        Edit(
            "raftcache.node.maintenance.versions:ClusterVersion._members_below",
            "self._known.get(member, SERVED_VERSION_MIN) < version",
            "self._known.get(member, version) < version",
        ),
    ),
    bug(
        "goes on though its state is not what most have",
        "whoever went astray stops before it answers",
        Edit(
            f"{_MACHINE}:StateMachine._check_digest",
            "if own is not None and own != command.digest:",
            "if own is None and command.digest:",
        ),
        world="small_limits",
    ),
)
