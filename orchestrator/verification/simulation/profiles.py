"""Draws profiles from seeds ("swarm testing").

Uniformly distributed faults find little. So each seed selects some kinds of faults and their
frequency: some runs lose messages and never crash, others crash often on a perfect network.
"""

from collections.abc import Callable
from random import Random
from typing import Any, Final, TypeAlias

import msgspec

from .gateways.aims import AIMS
from .gateways.faults import GATEWAY_FAULTS
from .gateways.job_clients import LIBRARY_QUEUES, MODELS
from .nemesis.all_faults import (
    ADMIN_WRITES,
    COMPANIONS,
    GENERAL,
    GROUPS,
    LEARNER_FAULTS,
    LEASE_FAULTS,
    TIME_FAULTS,
)
from .nemesis.crash_points import NEEDS, POINTS
from .profile import CALM, Profile
from .workload.requests import PLAIN_KEYS, SESSION_KEYS

_STATE_LOSSES = ("lose_state",) * 4
_POWER_CUTS = frozenset(
    (
        "power",
        "crash_at_point",
        "kill_all",
        "kill_majority",
        "restart_at_once",
        "lose_sync",
        "corrupt_log",
    )
)
"""Faults that may cut a host's power."""
_EXITS = _POWER_CUTS | {"kill", "long_outage", "stop", "depose_leader", *GROUPS["directory"]}
"""Faults that may end a process."""
NEVER_BYTES = 64 * 1024 * 1024
"""More log than any run writes."""
_NO_LOSS: Final = {"loss": 0, "duplicate": 0, "reorder": 0}

_MIXES = (
    ("set", "set", "get", "get", "incr", "incr", "cas"),
    tuple(kind for kind in PLAIN_KEYS if kind != "ttl"),
    ("incr", "incr", "incr", "get"),
    ("ttl", "ttl", "set", "get", "incr"),
    ("set", "get", "get", "get", "range", "range_at_rev"),
    ("batch", "batch", "range", "delete", "set", "range_at_rev"),
)
_UNTRACKED_KINDS = ("untracked", "edit", "job", "collection", "consumer_group")
_TRACKED_WRITES = (
    *(kind for kind in SESSION_KEYS if kind not in _UNTRACKED_KINDS),
    *("lock", "fenced", "txn") * 2,
)
"""All operations of clients with sessions. Locks need `fenced` operations to be of use."""
_ALL_WRITES = (*_TRACKED_WRITES, *("untracked",) * 16)
_RECONFIGURATIONS = (*GROUPS["member"], "transfer", "transfer")
_STOPS = ("stop", "long_outage", "isolate")
_CLOCK_FAULTS = frozenset(("clock_rate", "clock_jump"))
_LEASE_RATES = ((1000,), (1000, 900, 1100), (1250, 1000, 1250))
"""Clocks that differ as much as read leases allow, or less."""

Draw: TypeAlias = Callable[[Random], Profile]


def one_of(*values: Any) -> Callable[[Random, Profile], Any]:
    """Let a field have one of these values."""
    return lambda random, _: random.choice(values)


def _replaced(profile: Profile, random: Random, fields: dict[str, Any]) -> Profile:
    """Return a profile with other fields: fixed values, or drawn by functions."""
    drawn = {
        name: field(random, profile) if callable(field) else field for name, field in fields.items()
    }
    return msgspec.structs.replace(profile, **drawn)


def _variant(base: Draw, **fields: Any) -> Draw:
    """Draw profiles as ``base`` does, with other fields."""
    return lambda random: _replaced(base(random), random, fields)


def draw_profile(seed: int | str, name: str = "swarm") -> Profile:
    """Return the profile of a seed, from the group ``name``."""
    return PROFILES[name](Random(f"{seed}/profile"))


def draw_swarm(random: Random) -> Profile:
    """Draw from all groups: mostly frequent faults, sometimes calm enough for snapshots."""
    number = random.random()
    draw = draw_snapshots if number < 0.42 else draw_frequent_faults
    drawn = _with_more_clients((draw_leader_changes if number < 0.12 else draw)(random), random)
    keeps_time = drawn.clock_rates in _LEASE_RATES and _CLOCK_FAULTS.isdisjoint(drawn.faults)
    if keeps_time and random.random() < 0.6:
        faults = (*drawn.faults, *LEASE_FAULTS)
        drawn = msgspec.structs.replace(drawn, read_lease="always", faults=faults)
    # With a narrower range of timeouts than the shipped one, slow votes split too often.
    is_slow = drawn.election_ticks_max == CALM.election_ticks_max and random.random() < 0.25
    return _with_steady_delay(drawn, random) if is_slow else drawn


def _with_steady_delay(profile: Profile, random: Random) -> Profile:
    """Let all disks or all links be slow at the end of the run, by up to a second."""
    field = random.choice(("steady_disk_us", "steady_link_us"))
    delay_ms = random.choice((1_000, random.randint(200, 1_000), random.randint(200, 400)))
    return _replaced(profile, random, {field: delay_ms * 1_000})


def draw_frequent_faults(random: Random) -> Profile:
    """Draw a profile in which some faults are frequent, some rare, and others absent."""
    spread = random.choice((1, 5, 15))
    quiet = _NO_LOSS if random.random() < 0.4 else {}
    drawn = _replaced(Profile(election_ticks_max=15 + spread), random, {**_CHOICES, **quiet})
    drawn = msgspec.structs.replace(
        drawn,
        applied_bytes=drawn.held_bytes // 3,
        pace_bytes=drawn.pace_bytes if drawn.held_bytes else drawn.slice_bytes,
    )
    return _completed(drawn, random)


_CHOICES: Final[dict[str, Any]] = {
    "nodes": one_of(3, 3, 3, 3, 5, 5, 2, 4, 1),
    "clock_rates": one_of((1000,), (1000,), (1000, 900, 1100), (700, 1000, 1400)),
    "segment_bytes": one_of(4096, 8192, 65536),
    "turn_us": one_of((20, 200), (20, 200), (500, 5_000), (1, 2)),
    "disk_us": one_of((50, 500), (500, 10_000), (2_000, 40_000)),
    "slow_disk": one_of(0, 0, 10),
    "delay_us": one_of((50, 500), (50, 500), (200, 20_000)),
    "append_bytes": one_of(1024 * 1024, 1024 * 1024, 400, 1),
    "loss": one_of(0, 0, 20, 200),
    "duplicate": one_of(0, 50, 300),
    "reorder": one_of(0, 50, 300),
    "late_us": one_of(5_000, 100_000, 600_000),
    "fault_pause_us": one_of((20_000, 200_000), (100_000, 900_000)),
    "away_us": one_of((1_000, 60_000), (10_000, 300_000), (10_000, 800_000)),
    "faults": lambda random, _: _draw_kinds(random),
    "points": lambda random, _: _draw_points(random),
    "point_passes": one_of(0, 3, 12, 40),
    "point_effects": one_of(
        ("crash",), ("power",), ("crash", "power", "pause", "isolate"), ("pause", "isolate")
    ),
    "clients": one_of(2, 4, 8),
    "think_us": one_of((0, 2_000), (0, 50_000)),
    "mix": one_of(*_MIXES),
    # Each entry has about a hundred bytes.
    "snapshot_log_bytes": one_of(NEVER_BYTES, 300, 700, 2_000),
    "snapshots_kept": one_of(1, 2, 2, 3),
    "slice_bytes": one_of(256, 4_096),
    "chunk_bytes": one_of(512, 4_096),
    "tail_bytes": one_of(0, 0, 500),
    "held_bytes": one_of(0, 3_000, NEVER_BYTES),
    "job_us": one_of((50, 500), (50, 500), (500, 20_000)),
    "bulk_loss": one_of(0, 0, 100),
    "detect": one_of(0, 700, 1000, 1000),
    "detect_us": one_of((2_000, 13_000), (0, 100), (0, 300_000)),
}


def draw_snapshots(random: Random) -> Profile:
    """Draw a profile that is calm enough for many snapshots.

    With permanent faults, no leader stays, and logs are too short to be compacted.
    """
    return _completed(_draw_fewer_faults(random), random)


_draw_fewer_faults = _variant(
    draw_frequent_faults,
    disk_us=one_of((50, 500), (500, 5_000)),
    delay_us=one_of((50, 500), (200, 3_000)),
    loss=one_of(0, 0, 20),
    late_us=one_of(5_000, 50_000),
    fault_pause_us=one_of((100_000, 500_000), (200_000, 1_200_000)),
    clients=8,
    think_us=one_of((0, 2_000), (0, 20_000)),
    snapshot_log_bytes=one_of(300, 1_000, 3_000),
)
draw_leader_changes = _variant(
    draw_snapshots,
    nodes=one_of(3, 3, 5),
    durability="fsync",
    faults=lambda random, _: ("depose_leader", *_draw_kinds(random)[:2], "depose_leader"),
    points=(),
    think_us=(0, 2_000),
    away_us=(10_000, 300_000),
)
"""Leaders fail one after the other, with time to commit in between."""
draw_sessions = _variant(
    draw_snapshots,
    clients=2,
    sessions=one_of(2, 4, 6),
    deeds=one_of(_TRACKED_WRITES, _ALL_WRITES),
    invalid_seqs=one_of(0, 50),
    mix=_MIXES[0],
)
"""Most clients have sessions and repeat their writes."""


def _of_group(group: str) -> Draw:
    """Draw profiles with one group of faults only."""
    calm = {} if group == "link" else {**_NO_LOSS, "bulk_loss": 0}
    kinds = tuple(GROUPS[group])
    return _variant(
        draw_frequent_faults,
        faults=lambda random, _: _draw_kinds(random, kinds),
        points=(),
        durability="fsync",
        **calm,
    )


def draw_crash_points(random: Random) -> Profile:
    """Draw a profile whose only faults are forced at crash points."""
    fields = {**_NO_LOSS, "bulk_loss": 0, "durability": "fsync", "faults": ()}
    points = {"points": lambda random, _: _draw_points(random, at_least=6)}
    return _with_needs(_replaced(draw_snapshots(random), random, {**fields, **points}))


def draw_overload(random: Random) -> Profile:
    """Draw a profile in which nodes need time for their work, and are overloaded for a while."""
    clients, timeout_ms = random.choice(((6, 50), (12, 0)))
    return Profile(
        cpu_ns_per_byte=3_000,
        overload_clients=clients,
        overload_timeout_ms=timeout_ms,
        clients=0,
        events=0,
        delay_us=(50, 500),
    )


draw_bounded = _variant(
    lambda _: Profile(),
    nodes=one_of(1, 3, 3, 3),
    cache_bytes=256 * 1024,
    history_bytes=32 * 1024,
    value_bytes_max=8 * 1024,
    request_bytes=16 * 1024,
    segment_bytes=64 * 1024,
    snapshot_log_bytes=one_of(32 * 1024, 128 * 1024),
    snapshots_kept=one_of(1, 2, 2, 3),
    disk_share=one_of(1_000, 4_000),
    append_bytes=16 * 1024,
    applied_bytes=16 * 1024,
    tail_bytes=8 * 1024,
    slice_bytes=1_024,
    pace_bytes=2_048,
    chunk_bytes=8 * 1024,
    job_us=one_of((500, 2_000), (5_000, 20_000)),
    disk_us=(2_000, 8_000),
    heavy_writers=6,
    clients=1,
    faults=lambda random, _: tuple(
        random.sample(
            (
                "kill",
                "long_outage",
                "pause",
                "isolate",
                "hang_disk",
                "fill_disk",
                "snapshot",
                "transfer",
            ),
            4,
        )
    ),
    fault_pause_us=(200_000, 800_000),
    away_us=(100_000, 1_000_000),
    events=6_000,
)
"""A full cache on a finite disk, whose clients write faster than snapshots are written."""


_BEHIND_GATEWAYS: Final = (
    *("kill", "power", "stop", "pause", "kill_all", "isolate", "split", "drop_outgoing"),
    *("unreliable_network", "hang_disk", "fill_disk", "fail_sync", "transfer", "snapshot"),
)
"""The faults of single nodes and links in runs with gateways."""


def _draw_busy_gateways(random: Random) -> Profile:
    """Draw a profile with Redis gateways, and a few kinds of faults that last for seconds."""
    kinds = (
        *random.sample(tuple(GATEWAY_FAULTS), random.choice((1, 2, 2, 4))),
        *random.sample(_BEHIND_GATEWAYS, random.choice((0, 0, 1, 3))),
        *random.choice(((), ("stop_gateway",), ("stop_in_outage",), ("slow_replies",))),
    )
    aims = random.sample(tuple(AIMS), random.choice((0, 1, 2)))
    aims += random.choice(([], ["record.before_send"]))
    others = random.choices(tuple(MODELS), k=random.choice((1, 3, 5)))
    # Large jobs fill the memory by themselves, and a few of them exceed the workers' reserve.
    value_bytes = random.choice((*(0,) * 8, 8_000, 30_000))
    return Profile(
        gateways=random.choice((1, 1, 2)),
        cache_clients=random.choice((0, 2, 3)),
        workers=(*("record",) * random.choice((1, 2, 4)), *others),
        clients=0,
        think_us=random.choice(((0, 300_000), (0, 1_500_000))),
        faults=kinds,
        fault_pause_us=random.choice(((500_000, 4_000_000), (3_000_000, 12_000_000))),
        away_us=random.choice(((10_000, 800_000), (500_000, 6_000_000))),
        aims=tuple(dict.fromkeys(aims)),
        aim_effects=kinds,
        events=20_000,
        faulty_ms=random.choice((10_000, 20_000, 40_000)),
        # The deadlines of gateways are seconds, so most of a run would be the nodes' ticks.
        tick_ms=50,
        heartbeat_ticks=2,
        election_ticks_min=6,
        election_ticks_max=12,
        detect=random.choice((0, 1000, 1000)),
        disk_us=random.choice(((100, 2_000), (1_000, 30_000))),
        read_lease=random.choice(("never", "always")),
        cache_bytes=100_000 if value_bytes or "fill_memory" in kinds else CALM.cache_bytes,
        value_bytes=value_bytes,
        eviction="none",
        small_input_bytes=random.choice((0, 0, 128 + value_bytes // 2)),
    )


_draw_quiet_gateways = _variant(
    _draw_busy_gateways,
    cache_clients=0,
    workers=one_of(("record",), ("record", "record"), ("pop",)),
    think_us=(0, 20_000_000),
    aims=("pop.before_record", "pop.near_acknowledgement"),
    point_passes=1,
    fault_pause_us=(10_000_000, 30_000_000),
    faulty_ms=40_000,
)
"""Hardly any commands meet. Otherwise, one command's timeout often ends the wait of another."""


def draw_gateways(random: Random) -> Profile:
    """Draw a profile with Redis gateways, which are mostly busy, and mostly have a job database."""
    drawn = (_draw_quiet_gateways if random.random() < 0.25 else _draw_busy_gateways)(random)
    if random.random() < 0.6:
        return drawn
    workers = tuple(model for model in drawn.workers if model in LIBRARY_QUEUES)
    return msgspec.structs.replace(drawn, database_of_jobs=0, workers=workers)


def _with_learners(base: str, kinds: tuple[str, ...], **fields: Any) -> Draw:
    """Draw from the group ``base``, add permanent learners, and make these faults frequent."""
    return _variant(
        lambda random: PROFILES[base](random),  # noqa: PLW0108 - PROFILES is defined later
        learners=one_of(1, 1, 2),
        durability="fsync",
        faults=lambda _, profile: (*profile.faults, *kinds * (1 + len(profile.faults) // 4)),
        **fields,
    )


PROFILES: Final[dict[str, Draw]] = {
    "swarm": draw_swarm,
    "frequent_faults": draw_frequent_faults,
    "snapshots": draw_snapshots,
    "points": draw_crash_points,
    "sessions": draw_sessions,
    "watch": _variant(draw_snapshots, watchers=3),
    "admin_writes": _variant(
        draw_snapshots,
        watchers=3,
        faults=lambda _, profile: (*profile.faults, *tuple(ADMIN_WRITES) * len(profile.faults)),
        fault_pause_us=(30_000, 200_000),
    ),
    "small_limits": _variant(
        draw_sessions,
        narrow=True,
        diverge_state=lambda random, _: random.random() < 0.5,
        sessions=one_of(3, 5),
        watchers=6,
    ),
    "full_cache": _variant(
        draw_sessions,
        clients=0,
        sessions=one_of(4, 8),
        watchers=2,
        deeds=("untracked",),
        cache_bytes=one_of(1_600, 2_200),
        eviction=one_of(
            "none", "none", "volatile-lru", "allkeys-lru", "volatile-lfu", "allkeys-lfu"
        ),
    ),
    "reserves": _variant(
        draw_leader_changes,
        clients=0,
        reserve_clients=8,
        cache_bytes=12_000,
        eviction=one_of("none", "allkeys-lru"),
    ),
    "edits": _variant(
        draw_sessions,
        clients=0,
        sessions=one_of(4, 8),
        watchers=2,
        deeds=("edit", "edit", "untracked"),
        cache_bytes=lambda random, profile: random.choice((profile.cache_bytes, 2_200)),
        eviction=one_of("none", "allkeys-lru"),
    ),
    "jobs": _variant(draw_sessions, clients=0, sessions=one_of(2, 4), watchers=1, deeds=("job",)),
    "collections": _variant(
        draw_sessions,
        clients=0,
        sessions=one_of(3, 6),
        watchers=1,
        deeds=("collection",),
        page_items=one_of(3, 4, 6),
        narrow=one_of(False, False, True),
        cache_bytes=lambda random, profile: random.choice((*[profile.cache_bytes] * 2, 16_000)),
        eviction=one_of("none", "allkeys-lru"),
    ),
    "consumer_groups": _variant(
        draw_sessions,
        clients=0,
        sessions=one_of(3, 6),
        watchers=1,
        deeds=("consumer_group",),
        page_items=one_of(3, 4, 6),
        narrow=one_of(False, False, True),
    ),
    "scripts": _variant(
        draw_snapshots,
        clients=1,
        script_clients=one_of(3, 6),
        watchers=1,
        narrow=one_of(False, True),
    ),
    "transactions": _variant(
        draw_snapshots,
        clients=0,
        transaction_clients=one_of(3, 5),
        watchers=1,
        page_items=3,
        narrow=one_of(False, False, True),
        cache_bytes=lambda random, profile: random.choice((profile.cache_bytes, 3_500)),
        eviction=one_of("none", "volatile-lru", "allkeys-lru"),
    ),
    # Many changes of leader and membership, with late messages. Changes are requested in pairs; the
    # second one must wait.
    "reconfiguration": _variant(
        draw_snapshots,
        nodes=one_of(1, 3, 3, 4, 5),
        durability="fsync",
        faults=lambda random, profile: (
            *profile.faults,
            *_RECONFIGURATIONS,
            *random.choice((_STOPS, _STOPS + _RECONFIGURATIONS, ("transfer",) * 4)),
        ),
        points=(),
        add_two_nodes=True,
        reorder=one_of(0, 50, 300),
        late_us=one_of(100_000, 600_000),
        fault_pause_us=one_of((20_000, 200_000), (100_000, 500_000)),
    ),
    # Elections that are shorter than a read lease, with clocks that drift.
    "read_lease": _variant(
        draw_leader_changes,
        read_lease="always",
        clock_rates=one_of(*_LEASE_RATES),
        faults=lambda random, profile: (
            *("suspect_leader",) * 4,
            "late_transfer",
            random.choice(("pause", "transfer", *GROUPS["member"])),
            *(kind for kind in profile.faults[:2] if kind not in _CLOCK_FAULTS),
        ),
        fault_pause_us=(30_000, 150_000),
        away_us=(10_000, 100_000),
        turn_us=(20, 200),
        disk_us=(50, 500),
        delay_us=one_of((50, 500), (50, 500), (200, 6_000)),
        clients=3,
        think_us=(0, 20_000),
        mix=_MIXES[4],
    ),
    # The pauses let the nodes notice a step of their wall clocks before the next fault.
    "real_time": _variant(
        draw_sessions,
        checks_outages=True,
        durability="fsync",
        clock_rates=(1000,),
        faults=(*tuple(TIME_FAULTS) * 2, "power", "stop", "kill_majority", "transfer"),
        points=(),
        slow_disk=0,
        fault_pause_us=(400_000, 1_500_000),
        think_us=(20_000, 400_000),
        mix=_MIXES[3],
    ),
    "sleep": _variant(
        draw_sessions,
        faults=lambda _, profile: (*profile.faults, *("sleep_all",) * len(profile.faults)),
    ),
    "learners": _with_learners("sessions", tuple(LEARNER_FAULTS), watchers=1, mix=_MIXES[3]),
    "learners_read_lease": _with_learners(
        "read_lease", tuple(LEARNER_FAULTS), away_us=(10_000, 1_000_000)
    ),
    "learners_real_time": _with_learners(
        "real_time", ("learner_outage", "shut_down_all"), sessions=1
    ),
    "slow_elections": _variant(
        lambda random: _with_steady_delay(Profile(events=500), random),
        nodes=one_of(3, 3, 4, 5, 5),
        detect=one_of(0, 1000),
        read_lease=one_of("never", "always"),
    ),
    "overload": draw_overload,
    "bounded": draw_bounded,
    "gateways": draw_gateways,
    **{group: _of_group(group) for group in GROUPS},
    "no_faults": lambda _: Profile(),
}
"""The groups of profiles, by name."""


def _completed(profile: Profile, random: Random) -> Profile:
    """Add what the crash points need, reduce the durability of some clusters, and draw values."""
    profile = _with_needs(profile)
    number = random.random()
    if number < 0.12:
        profile = msgspec.structs.replace(
            profile,
            durability="memory" if number < 0.05 else "os",
            faults=(*profile.faults, *_STATE_LOSSES),
        )
    return _with_values(_within_durability(profile), random)


def _draw_kinds(random: Random, kinds: tuple[str, ...] = tuple(GENERAL)) -> tuple[str, ...]:
    """Draw the kinds of faults, and their frequency."""
    share = random.choice((0.1, 0.3, 0.6))
    chosen = [kind for kind in kinds if random.random() < share]
    drawn = [
        kind for kind in chosen or [random.choice(kinds)] for _ in range(random.choice((1, 1, 4)))
    ]
    return (*drawn, *(more for kind in chosen for more in COMPANIONS.get(kind, ())))


def _within_durability(profile: Profile) -> Profile:
    """Remove faults that would lose data with this durability."""
    if profile.durability == "fsync":
        return profile
    is_memory = profile.durability == "memory"
    removed = _EXITS | GROUPS["disk"].keys() if is_memory else _POWER_CUTS
    profile = msgspec.structs.replace(
        profile, faults=tuple(kind for kind in profile.faults if kind not in removed)
    )
    if is_memory:
        points = tuple(name for name in profile.points if POINTS[name].group != "stopping")
        return msgspec.structs.replace(profile, points=points, point_effects=("pause", "isolate"))
    effects = ("crash" if effect == "power" else effect for effect in profile.point_effects)
    return msgspec.structs.replace(profile, point_effects=tuple(effects))


def _with_more_clients(profile: Profile, random: Random) -> Profile:
    """Add clients with sessions and watches to some profiles.

    This is drawn last, so that without these clients a seed stays the same run.
    """
    drawn = msgspec.structs.replace(
        profile,
        sessions=random.choice((0, 0, 0, 1, 2, 4)),
        watchers=random.choice((0, 0, 1, 3)),
        deeds=random.choice((profile.deeds, _TRACKED_WRITES)),
    )
    if drawn.sessions == 0:
        return drawn
    untracked = drawn.deeds is _TRACKED_WRITES and random.random() < 0.5
    return msgspec.structs.replace(
        drawn,
        deeds=(*_ALL_WRITES, *("job",) * 12) if untracked else drawn.deeds,
        invalid_seqs=random.choice((0, 0, 50)),
    )


def _with_values(profile: Profile, random: Random) -> Profile:
    """Use values for log frames of many sectors; snapshots then have larger parts."""
    value_bytes = random.choice((0, 0, 0, 0, 600, 2_500))
    if value_bytes == 0:
        return msgspec.structs.replace(profile, value_bytes=0)
    return msgspec.structs.replace(
        profile, value_bytes=value_bytes, slice_bytes=4_096, chunk_bytes=4_096, job_us=(50, 500)
    )


def _with_needs(profile: Profile) -> Profile:
    """Add the settings and faults that the chosen crash points need."""
    faults = profile.faults
    changes: dict[str, Any] = {}
    for group in sorted({POINTS[name].group for name in profile.points}):
        more, needed = NEEDS.get(group, ((), {}))
        faults += more
        changes.update(needed)
    return msgspec.structs.replace(profile, faults=faults, **changes)


def _draw_points(random: Random, *, at_least: int = 0) -> tuple[str, ...]:
    count = max(at_least, random.choice((0, 2, 5, 15)))
    return tuple(sorted(random.sample(tuple(POINTS), count)))
