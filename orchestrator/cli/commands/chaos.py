"""`chaos`: runs scenarios of faults on temporary clusters, or plays them on a running cluster."""

import secrets
from collections.abc import Callable
from functools import partial
from pathlib import Path

from raftcache.common.text.program import PROGRAM, PROGRAM_NAME

from ...display import counted
from ...documentation import find_page
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, EXIT_UNKNOWN, UsageError
from ...hosting.access import LocalAccess
from ...hosting.config.characters import text_of
from ...hosting.lifecycle.disk_control import warn_of_delays
from ...hosting.supervision.gateway import owner_token
from ...verification.chaos.parser import read_scenario
from ...verification.chaos.play.admission import admit, stated_settings, why_temporary
from ...verification.chaos.play.cleanup import only_play, repair
from ...verification.chaos.play.runner import play_scenario
from ...verification.chaos.reporting.descriptions import describe_length
from ...verification.chaos.reporting.printer import Printer, timeline
from ...verification.chaos.reporting.results import Results, runs_beside
from ...verification.chaos.runner import run_scenario
from ...verification.chaos.scenario import SHIPPED, Scenario, find, foreseen, plan, shipped
from ..command import CommandCall, argument, command, number, switch
from ..connection_hints import how_to_get_page, page_address
from ..registry import SUBCOMMANDS
from ..temporary_warning import warn_of_open_temporary_cluster

_REPEATS_MAX = 1_000


@command(
    argument(
        "what",
        choices=list(SUBCOMMANDS["chaos"]),
        metavar="run|play|repair|list|show",
        help="run a scenario on a temporary cluster, play it on the running cluster, clean up "
        "after a killed play, list the included scenarios, or print a scenario",
    ),
    argument("scenario", nargs="?", metavar="FILE|NAME", help="scenario to run, play or print"),
    argument(
        "--seed",
        type=number(0, 2**32 - 1),
        metavar="N",
        help="seed for times, targets and operations (default: from the file, or random)",
    ),
    argument(
        "--repeat",
        type=number(1, _REPEATS_MAX),
        metavar="N",
        default=1,
        help="number of runs, with seed, seed+1, ... (default: 1)",
    ),
    switch("--dry-run", help="print the timeline, and start nothing"),
    switch("--step", help="play: wait for Enter before each step and each undoing"),
    switch("--no-load", help="play: only inject the faults; no key is written or checked"),
)
def run_chaos(call: CommandCall) -> int:
    """Run a scenario of faults, while clients record every reply.

    `run` starts a temporary cluster. `play` uses your running cluster, whose live page follows the
    steps; its load has a key prefix of its own, which is deleted afterwards.

    At the end, also after Ctrl-C, the scenario's faults are undone. No acknowledged write may be
    lost, and all operations must be linearizable. The results are kept in runs/. Exit codes: 0 no
    guarantee was violated; 1 a guarantee was violated, the cluster did not recover, a step
    failed, or an expectation of the scenario was missed; 2 undecided, for example because no fault
    could be injected; 64 there is no such scenario, or it can't be played; 75 another play is
    running; 78 the file has mistakes.

    Examples:
        bin/cluster chaos list
        bin/cluster chaos play tour --step
        bin/cluster chaos run leader-killed-over-and-over
        bin/cluster chaos run storm --seed 7 --repeat 5
        bin/cluster chaos show storm > mine.yaml    # a start for your own
        bin/cluster chaos run mine.yaml --dry-run   # only print the timeline
        bin/cluster chaos run mine.yaml --json
    """
    options = call.options
    is_play = options.what == "play"
    if (options.step or options.no_load) and not is_play:
        raise UsageError("--step and --no-load are only for `chaos play`")
    if options.what in {"list", "repair"}:
        if options.scenario is not None:
            raise UsageError(f"`chaos {options.what}` takes no '{options.scenario[:40]}'")
        return _list(call) if options.what == "list" else _repair(call)
    if options.scenario is None:
        raise UsageError("which scenario?", hint=f"{PROGRAM_NAME} chaos list   lists the scenarios")
    file = find(options.scenario)
    nodes = LocalAccess(call.paths).load_running().nodes if is_play else []
    scenario = read_scenario(file, members=[node.name for node in nodes])
    if options.what == "show":
        return _show(call, file, scenario)
    seed = options.seed if options.seed is not None else scenario.seed
    if seed is None:
        seed = secrets.randbelow(1_000_000)
    if is_play:
        return _play(call, file, scenario, seed)
    durability = stated_settings(scenario).get("storage.durability", "")
    for warning in warn_of_delays((step.disk for step in scenario.steps), durability):
        call.console.note(f"warning: {warning}")
    if options.dry_run:
        return _dry_run(call, scenario, seed)
    warn_of_open_temporary_cluster(call)
    return _perform(call, partial(run_scenario, scenario, file=file), seed)


def _play(call: CommandCall, file: Path, scenario: Scenario, seed: int) -> int:
    options, console, paths = call.options, call.console, call.paths
    with only_play(paths):
        if not options.dry_run and repair(paths, console.note):
            console.note("the faults and keys that an earlier play had left are removed")
        scenario, warnings = admit(
            paths,
            scenario,
            seed,
            options.scenario,
            has_load=not options.no_load,
            is_stepped=options.step,
        )
        for warning in warnings:
            console.note(f"warning: {warning}")
        if options.dry_run:
            return _dry_run(call, scenario, seed)
        state = LocalAccess(paths).load()
        tell = console.note if console.as_json else console.say_now
        if page := page_address(state.gateway_url, owner_token(paths, state)):
            tell(f"watch it at {page}" + ("   with the password" if state.plaintext else ""))
        else:
            tell(how_to_get_page(paths, state))
        play = partial(
            play_scenario, paths, scenario, file=file, is_stepped=options.step, note=console.note
        )
        return _perform(call, play, seed)


def _repair(call: CommandCall) -> int:
    if call.options.dry_run:
        raise UsageError("--dry-run is only for `chaos run` and `chaos play`")
    with only_play(call.paths):
        was_needed = repair(call.paths, call.console.note)
    done = "the faults of the last play are undone, and its keys are deleted"
    call.console.say(done if was_needed else "no play has left anything")
    call.console.document(repaired=was_needed)
    return EXIT_OK


def _list(call: CommandCall) -> int:
    scenarios = [read_scenario(SHIPPED / f"{name}.yaml") for name in shipped()]
    width = max(len(scenario.name) for scenario in scenarios)
    for scenario in scenarios:
        uses = "run only" if why_temporary(scenario) else "run or play"
        if scenario.min_nodes:
            uses += f" on {scenario.min_nodes} or more nodes"
        call.console.say(
            f"{call.console.paint(scenario.name.ljust(width), 'bold')}  "
            f"{counted(scenario.nodes, 'node')}, {describe_length(scenario)}; {uses}"
        )
        call.console.say(f"  {scenario.about}")
    call.console.say()
    page = find_page("docs/concepts/chaos.md")
    call.console.say(f"{PROGRAM} chaos run NAME    or a FILE of your own: {page}")
    call.console.say(f"{PROGRAM} chaos play NAME   on your running cluster")
    call.console.document(
        scenarios=[
            {
                "name": scenario.name,
                "about": scenario.about,
                "nodes": scenario.nodes,
                "seconds": scenario.seconds,
                "playable": not why_temporary(scenario),
                "file": str(SHIPPED / f"{scenario.name}.yaml"),
            }
            for scenario in scenarios
        ]
    )
    return EXIT_OK


def _show(call: CommandCall, file: Path, scenario: Scenario) -> int:
    text = text_of(file.read_bytes())
    call.console.say(text.rstrip("\n"))
    call.console.document(name=scenario.name, file=str(file), text=text)
    return EXIT_OK


def _dry_run(call: CommandCall, scenario: Scenario, seed: int) -> int:
    planned = foreseen(scenario, plan(scenario, seed))
    call.console.say(
        f"{scenario.name}, seed {seed}: {counted(scenario.nodes, 'node')}; selectors are "
        "resolved when their step is executed"
    )
    for line in timeline(scenario, planned):
        call.console.say(line)
    call.console.document(
        name=scenario.name,
        seed=seed,
        nodes=scenario.nodes,
        seconds=scenario.seconds,
        timeline=[
            {
                "at_s": None if planned_step.step.follows else planned_step.at_ms / 1_000,
                "action": planned_step.step.action,
                "selector": planned_step.step.selector,
                "for_s": None
                if planned_step.step.for_ms is None
                else planned_step.step.for_ms / 1_000,
                "when": "ready" if planned_step.step.when_ready else None,
                "line": planned_step.step.line,
            }
            for planned_step in planned
        ],
    )
    return EXIT_OK


def _perform(call: CommandCall, run: Callable[..., Results], seed: int) -> int:
    console = call.console
    runs = runs_beside(call.paths_if_any)
    printer = Printer(console.paint, lines=not console.as_json)
    done: list[Results] = []
    for offset in range(call.options.repeat):
        results = run(seed=seed + offset, runs=runs, observer=printer)
        printer.report(results)
        done.append(results)
        if call.options.repeat > 1:
            console.say()
    codes = {results.exit_code for results in done}
    code = next((code for code in (EXIT_CHECK_FAILED, EXIT_UNKNOWN) if code in codes), EXIT_OK)
    if len(done) == 1:
        fields = done[0].as_json()
        del fields["schema"]
        console.document(ok=code == EXIT_OK, **fields)
        return code
    _summarise(call, done)
    console.document(
        ok=code == EXIT_OK,
        name=done[0].name,
        exit_code=code,
        runs=[results.as_json() for results in done],
    )
    return code


def _summarise(call: CommandCall, done: list[Results]) -> None:
    verdicts = [results.judgement.verdict for results in done]
    counts = ", ".join(
        f"{verdicts.count(word)} {word}"
        for word in ("ok", "violated", "unknown")
        if word in verdicts
    )
    longest = sorted(results.longest_gap_ms for results in done)
    missed = sum(bool(results.missed) for results in done)
    counts += f"; {missed} missed an expectation" if missed else ""
    call.console.say(f"{len(done)} runs: {counts}")
    if done[0].has_load:
        call.console.say(
            "longest time without an acknowledged write: "
            f"median {longest[len(longest) // 2]:,.0f} ms, maximum {longest[-1]:,.0f} ms"
        )
    for results in done:
        if results.exit_code != EXIT_OK:
            call.console.say(
                " ".join([f"  seed {results.seed}:", *results.missed, results.judgement.sentence])
            )
