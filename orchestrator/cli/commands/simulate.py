"""`simulate`: runs simulated clusters from seeds until one violates a guarantee."""

import shlex
import sys
import time
from collections import Counter
from typing import Any

import msgspec

from raftcache.common.system.host import usable_processors
from raftcache.common.text.program import PROGRAM_NAME

from ...display import counted, from_here
from ...documentation import find_page
from ...errors import EXIT_CHECK_FAILED, EXIT_INTERRUPTED, EXIT_OK, UsageError
from ...verification.chaos.reporting.results import create_runs, runs_beside
from ...verification.simulation.gateways.aims import AIMS
from ...verification.simulation.gateways.faults import GATEWAY_FAULTS
from ...verification.simulation.gateways.job_clients import MODELS
from ...verification.simulation.gateways.job_verdict import ALLOWED
from ...verification.simulation.json_names import FAULT_KEYS, POINT_KEYS
from ...verification.simulation.nemesis.all_faults import ALL_KINDS
from ...verification.simulation.nemesis.crash_points import POINTS
from ...verification.simulation.parallel import Lost, Tally, run_seeds
from ...verification.simulation.profile import CALM, Profile
from ...verification.simulation.profiles import PROFILES
from ...verification.simulation.run import Outcome, RunOptions, run_seed
from ...verification.simulation.shrink import Shrunk, shrink
from ...verification.simulation.workload.requests import PLAIN_KEYS, SESSION_KEYS
from ..command import CommandCall, argument, command, number, switch
from ..console import Console

SEED_MAX = 2**53
SEEDS_MAX = 100_000_000
MINUTES_MAX = 10_000
NODES_MAX = 9
MINUTES = 1
"""How long to run by default."""
PROGRESS_SECONDS = (1.0, 10.0)
"""Seconds between two lines of progress, on a terminal and elsewhere."""
SHRINK_SECONDS = 120.0
TAIL_LINES = 20
ENOUGH_SEEDS = 500
"""After this many seeds, crash points that were never reached are listed."""


@command(
    argument(
        "--seed",
        type=number(0, SEED_MAX),
        metavar="N",
        help="first seed; without --seeds and --minutes, the only seed",
    ),
    argument("--seeds", type=number(1, SEEDS_MAX), metavar="N", help="number of seeds"),
    argument(
        "--minutes",
        type=number(1, MINUTES_MAX),
        metavar="M",
        help="duration in minutes (default: 1, unless --seeds is given)",
    ),
    argument(
        "--nodes", type=number(1, NODES_MAX), metavar="N", help="number of nodes (default: by seed)"
    ),
    argument(
        "--profile",
        metavar="P",
        default="swarm",
        help="kind of configurations and faults (default: swarm)",
    ),
    argument(
        "--with", dest="changes", metavar="JSON", help="fields of the configuration to override"
    ),
    argument(
        "--salt",
        type=number(0, SEED_MAX),
        metavar="N",
        default=0,
        help="vary the course of events for the same seed",
    ),
    switch("--trace", help="print the settings, messages and events of one seed"),
    switch("--keep-going", help="continue after a seed that fails"),
    switch("--no-shrink", help="do not reduce a failing seed"),
)
def run_simulate(call: CommandCall) -> int:
    """Run the real node code on simulated disks, networks and clocks, in virtual time.

    - Each seed determines a configuration and its faults. One that fails is reduced to fewer
      faults, and printed with the command that repeats it.
    - The simulator checks Raft's invariants at every step. Acknowledged writes must be on disk, a
      majority must make progress once its faults end, all nodes must reach the same state, and the
      history must be linearizable.

    Profiles:

    - Faults: swarm (any faults), frequent_faults, no_faults, snapshots, reconfiguration (members
      and leaders change), points (crashes at chosen steps), slow_elections (all disks or links stay
      slow), and read_lease.
    - One group of faults: process, link, leader, disk, directory, member and operator.
    - Times to live: real_time (reboots and wrong clocks), and sleep (suspended hosts).
    - Permanent learners: learners, learners_read_lease and learners_real_time.
    - Limits: small_limits, full_cache, reserves (locks and workers in a full cache), overload (too
      many clients), and bounded (heavy writes, a finite disk).
    - What clients use: sessions, watch, admin_writes, edits (appends, copies, groups and WATCH
      tokens), jobs (a work queue), collections, consumer_groups, scripts, and transactions.
    - gateways adds the real Redis gateway, cache clients and job workers, and counts the losses and
      repeats of jobs that the manual allows.

    Exit codes: 0 all guarantees held; 1 a guarantee was violated; 64 usage; 130 interrupted.

    Examples:
        bin/cluster simulate                     # one minute on all cores
        bin/cluster simulate --seeds 2000
        bin/cluster simulate --minutes 60 --profile snapshots --nodes 5
        bin/cluster simulate --seed 83           # one seed
        bin/cluster simulate --seed 83 --trace   # with every message
        bin/cluster simulate --seeds 100 --with '{"faults": ["kill"], "loss": 100}'
    """
    options = _options(call)
    given = call.options
    if given.seed is not None and given.seeds is None and given.minutes is None:
        return _one(call, given.seed, options)
    if given.trace:
        raise UsageError(
            "--trace is for one seed", hint=f"{PROGRAM_NAME} simulate --seed N --trace"
        )
    return _many(call, options)


def _options(call: CommandCall) -> RunOptions:
    given = call.options
    if given.profile not in PROFILES:
        raise UsageError(f"no profile '{given.profile[:40]}'", hint=f"one of {', '.join(PROFILES)}")
    changes: dict[str, Any] = {}
    try:
        if given.changes is not None:
            changes = msgspec.json.decode(given.changes.encode(), type=dict[str, Any])
        if changes.get("faults"):
            # With weaker durability, losing data may be correct.
            changes.setdefault("durability", "fsync")
        if given.nodes is not None:
            changes["nodes"] = given.nodes
        options = RunOptions(
            profile=given.profile, changes=changes, salt=given.salt, verbose=given.trace
        )
        world = options.world(given.seed or 1)
        _check_names(world)
        _check_gateways(world)
    except msgspec.MsgspecError as error:
        raise UsageError(
            f"--with: {error}",
            hint=f"the fields are in {find_page('docs/internals/testing.md')}",
        ) from None
    return options


def _check_names(world: Profile) -> None:
    for what, given, known in (
        ("fault", world.faults + world.aim_effects, ALL_KINDS),
        ("aim", world.aims, AIMS),
        ("worker", world.workers, MODELS),
        ("point", world.points, POINTS),
        ("operation", world.mix, PLAIN_KEYS),
        ("operation", world.deeds, SESSION_KEYS),
    ):
        for name in given:
            if name not in known:
                raise UsageError(f"no {what} '{name[:60]}'", hint=f"one of: {'; '.join(known)}")


def _check_gateways(world: Profile) -> None:
    """Refuse settings that would have no effect without gateways, or fail every run with them."""
    has_faults = not GATEWAY_FAULTS.keys().isdisjoint(world.faults)
    if not world.gateways and (has_faults or world.workers or world.aims or world.cache_clients):
        raise UsageError(
            "--with: workers, cache clients, aims and faults of gateways need a gateway",
            hint='use --profile gateways, with "gateways" 1 or 2',
        )
    if world.gateways and (world.narrow or world.eviction.startswith("allkeys")):
        raise UsageError(
            "--with: gateways need the shipped limits, and their history allows no evictions",
            hint='use "narrow": false and "eviction": "none"',
        )


def _one(call: CommandCall, seed: int, options: RunOptions) -> int:
    console = call.console
    began = time.process_time()
    nodes = counted(options.world(seed).nodes, "node")
    console.say(f"seed {seed}, profile {options.profile}: {nodes}")
    if options.verbose:
        console.say(f"settings: {world_in_words(options, seed)}")
    runs = runs_beside(call.paths_if_any)
    create_runs(runs)
    picture = runs / f"seed-{seed}.html"
    outcome = run_seed(seed, options, picture)
    if options.verbose:
        for line in outcome.trace:
            console.say(line)
    console.say(
        f"{outcome.events:,} events, {outcome.operations:,} requests of clients, "
        f"{outcome.virtual_ms / 1_000:.1f} s of virtual time, "
        f"{time.process_time() - began:.2f} s of processor time, trace {outcome.trace_hash}"
    )
    _say_counts(console, "faults", outcome.faults)
    _say_counts(console, "points", outcome.points)
    _say_allowed(console, outcome.counts)
    console.say(f"picture: {from_here(picture)}")
    found = None if outcome.ok else _report_failure(call, outcome, options)
    console.say(console.paint("all guarantees were kept" if outcome.ok else "FAILED", "bold"))
    console.document(
        ok=outcome.ok,
        shrunk=found and as_json(found.outcome, found.options),
        **as_json(outcome, options),
    )
    return EXIT_OK if outcome.ok else EXIT_CHECK_FAILED


def _many(call: CommandCall, options: RunOptions) -> int:
    given = call.options
    console = call.console
    first = 1 if given.seed is None else given.seed
    end = first + (given.seeds if given.seeds is not None else SEEDS_MAX)
    minutes = given.minutes or (None if given.seeds is not None else MINUTES)
    until = f"{given.seeds:,} seeds" if given.seeds is not None else ""
    until += (" or " if until and minutes else "") + (f"{minutes} min" if minutes else "")
    workers = min(usable_processors(), end - first)
    console.say(
        f"seeds from {first}, profile {options.profile}, {until}, {workers} "
        f"workers{_changes_in_words(options)}"
    )
    tally = Tally()
    interrupted = False
    progress = _Progress(console)
    series = run_seeds(first, end, options)
    shrunk = None
    try:
        for report in series:
            if report is not None:
                tally.add(report)
                if isinstance(report, Lost):
                    console.note(f"seed {report.seed}: {report.what}")
                elif report.failure is not None:
                    console.note(f"seed {report.seed}: {report.failure}")
            progress.update(tally)
            if not tally.ok and not given.keep_going:
                break
            if minutes is not None and tally.seconds >= minutes * 60:
                break
    except KeyboardInterrupt:
        interrupted = True
    finally:
        series.close()
    progress.end()
    _say_tally(console, tally, options)
    if tally.failed and not interrupted:
        shrunk = _report_failure(call, min(tally.failed, key=lambda outcome: outcome.seed), options)
    _say_verdict(console, tally, interrupted=interrupted)
    console.document(
        ok=tally.ok,
        interrupted=interrupted,
        profile=options.profile,
        changes=options.changes,
        seeds=tally.seeds,
        seconds=round(tally.seconds, 3),
        events=tally.events,
        operations=tally.operations,
        faults=_with_keys(FAULT_KEYS, tally.faults),
        points=_with_keys(POINT_KEYS, tally.points),
        counts=dict(sorted(tally.counts.items())),
        failed=[as_json(outcome, options) for outcome in tally.failed],
        lost=[{"seed": lost.seed, "what": lost.what} for lost in tally.lost],
        shrunk=shrunk and as_json(shrunk.outcome, shrunk.options),
    )
    if not tally.ok:
        return EXIT_CHECK_FAILED
    return EXIT_INTERRUPTED if interrupted else EXIT_OK


class _Progress:
    """Prints the progress: one line that is updated on a terminal, else a new line now and then."""

    def __init__(self, console: Console) -> None:
        self._on_terminal = sys.stderr.isatty()
        self._console = console
        self._next = PROGRESS_SECONDS[0]

    def update(self, tally: Tally) -> None:
        """Print the progress if it is time to."""
        if tally.seconds < self._next:
            return
        self._next = tally.seconds + PROGRESS_SECONDS[0 if self._on_terminal else 1]
        line = (
            f"{tally.seeds:>9,} seeds  {tally.seeds / tally.seconds:6.1f} seeds/s  "
            f"{tally.events:>13,} events  {tally.fault_count:>11,} faults injected  "
            f"{len(tally.failed) + len(tally.lost)} failed"
        )
        if self._on_terminal:
            sys.stderr.write(f"\r{line}")
            sys.stderr.flush()
        else:
            self._console.note(line)

    def end(self) -> None:
        """Continue on the next line."""
        if self._on_terminal:
            sys.stderr.write("\n")


def world_in_words(options: RunOptions, seed: int) -> str:
    """Return what is special about the profile of a seed."""
    usual = msgspec.to_builtins(CALM)
    drawn = msgspec.to_builtins(options.world(seed))
    return "  ".join(
        f"{name}={_value_in_words(value)}" for name, value in drawn.items() if value != usual[name]
    )


def _value_in_words(value: Any) -> str:
    if not isinstance(value, list | tuple):
        return str(value)
    counts = Counter(map(str, value))
    parts = [name if count == 1 else f"{name}*{count}" for name, count in counts.items()]
    return ",".join(parts) or "none"


def _changes_in_words(options: RunOptions) -> str:
    told = ", ".join(f"{name}={_value_in_words(it)}" for name, it in options.changes.items())
    return f", with {told}" if told else ""


def how_to_repeat(outcome: Outcome, options: RunOptions) -> str:
    """Return the command that repeats a run."""
    parts = [PROGRAM_NAME, "simulate", "--seed", str(outcome.seed)]
    if options.profile != "swarm":
        parts += ["--profile", options.profile]
    if options.changes:
        parts += ["--with", msgspec.json.encode(options.changes).decode()]
    if options.salt:
        parts += ["--salt", str(options.salt)]
    return shlex.join(parts)


def _report_failure(call: CommandCall, failed: Outcome, options: RunOptions) -> Shrunk | None:
    """Print what failed, the command that repeats it, and the faults that are needed."""
    _say_failure(call.console, failed, options)
    if call.options.no_shrink:
        return None
    call.console.note("shrinking the failing run; Ctrl-C ends that")
    deadline = time.monotonic() + SHRINK_SECONDS
    try:
        found = shrink(failed, options, go_on=lambda: time.monotonic() < deadline)
    except KeyboardInterrupt:
        call.console.note("the run was not shrunk")
        return None
    call.console.say()
    call.console.say(f"the smallest run that fails like this, found in {found.runs} runs:")
    call.console.say(f"  {world_in_words(found.options, failed.seed)}")
    faults = ", ".join(f"{number} {kind}" for number, kind in found.outcome.strikes)
    call.console.say(f"  faults: {faults or 'none'}")
    if found.outcome.profile.aims:
        _say_counts(call.console, "  all faults, with those at aims", found.outcome.faults)
    _say_failure(call.console, found.outcome, found.options)
    return found


def _say_failure(console: Console, outcome: Outcome, options: RunOptions) -> None:
    console.say()
    for line in outcome.trace[-TAIL_LINES:]:
        console.say(f"  {line}"[:200])
    console.say(f"seed {outcome.seed} breaks this: {console.paint(str(outcome.failure), 'red')}")
    console.say(f"  {how_to_repeat(outcome, options)}")
    console.say(f"  {how_to_repeat(outcome, options)} --trace")


def _say_counts(console: Console, what: str, counts: dict[str, int]) -> None:
    told = ", ".join(f"{name} {count:,}" for name, count in sorted(counts.items()))
    console.say(f"{what}: {told or 'none'}")


def _say_allowed(console: Console, counts: dict[str, int]) -> None:
    """Print how many jobs were lost, repeated or delayed for each cause that allows it."""
    if "jobs" in counts:
        allowed = {name: count for name, count in counts.items() if name.startswith(ALLOWED)}
        console.say(f"jobs: {counts['jobs']:,}, allowed exceptions: {sum(allowed.values()):,}")
        for name, count in sorted(allowed.items()):
            console.say(f"  {count:>9,}  {name}")


def _say_tally(console: Console, tally: Tally, options: RunOptions) -> None:
    _say_counts(console, "faults", tally.faults)
    if tally.points:
        known = [name for table in (POINTS, AIMS) if tally.points.keys() & table for name in table]
        console.say(f"points, {len(tally.points)} of {len(known)}:")
        for name, count in sorted(tally.points.items(), key=lambda item: -item[1]):
            console.say(f"  {count:>9,}  {name}")
    _say_allowed(console, tally.counts)
    missing = sorted(set(POINTS) - set(tally.points))
    if missing and tally.seeds >= ENOUGH_SEEDS and options.profile == "swarm":
        console.say(f"never reached: {'; '.join(missing)}")


def _say_verdict(console: Console, tally: Tally, *, interrupted: bool) -> None:
    rate = tally.seeds / tally.seconds if tally.seconds else 0.0
    console.say(
        f"{'interrupted: ' if interrupted else ''}{tally.seeds:,} seeds in {tally.seconds:.0f} s "
        f"({rate * 3_600:,.0f} an hour), {tally.events:,} events, {tally.operations:,} operations "
        f"of clients, {tally.fault_count:,} faults injected"
    )
    failed = sorted([outcome.seed for outcome in tally.failed] + [lost.seed for lost in tally.lost])
    verdict = f"FAILED: {len(failed)}, seeds {', '.join(map(str, failed[:10]))}"
    verdict += " and more" if failed[10:] else ""
    console.say(console.paint("all guarantees were kept" if tally.ok else verdict, "bold"))


def as_json(outcome: Outcome, options: RunOptions) -> dict[str, Any]:
    """Return an outcome for JSON."""
    return {
        **msgspec.to_builtins(outcome),
        "strikes": [(number, FAULT_KEYS.get(kind, kind)) for number, kind in outcome.strikes],
        "faults": _with_keys(FAULT_KEYS, outcome.faults),
        "points": _with_keys(POINT_KEYS, outcome.points),
        "repeat": how_to_repeat(outcome, options),
    }


def _with_keys(keys: dict[str, str], counts: dict[str, int]) -> dict[str, int]:
    return dict(sorted((keys.get(name, name), count) for name, count in counts.items()))
