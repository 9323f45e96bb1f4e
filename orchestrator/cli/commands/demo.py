"""`demo`: a failover on real processes, and lessons in the simulator."""

import textwrap
from typing import TYPE_CHECKING

import msgspec

from raftcache.common.text.program import PROGRAM_NAME

from ...display import from_here
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, BadConfiguration, UsageError
from ...verification.chaos.reporting.html_report import REPORT
from ...verification.chaos.reporting.results import WIDTH, make_folder, runs_beside
from ...verification.demo import demo
from ...verification.report.report import write_report
from ..command import CommandCall, argument, command, exclusive, switch
from ..console import Console
from ..temporary_warning import warn_of_open_temporary_cluster

if TYPE_CHECKING:
    from ...verification.demo.lessons.catalogue import Lesson, Rule


@command(
    argument("lesson", nargs="?", metavar="LESSON", help="lesson to run in the simulator"),
    exclusive(
        switch("--list", help="list the lessons, and the rules for --break"),
        argument(
            "--break",
            dest="broken",
            metavar="RULE",
            help="run the lesson of this rule with the rule switched off",
        ),
    ),
    switch("--explain", help="print the rule of the Raft paper at each line"),
)
def run_demo(call: CommandCall) -> int:
    """Show a failover, or a lesson about Raft.

    Start three nodes in a temporary folder, let clients write, kill the leader with SIGKILL, print
    the election as it happens, start the old leader again, and report how many writes were
    acknowledged, lost or unknown, and for how long no write succeeded. Takes about 10 s and touches
    no other cluster. A lesson instead runs the code of the nodes in the simulator, always in the
    same way, and explains each step with the logs of all nodes; its report is kept in runs/. Exit
    code 1 if an acknowledged write is lost or another check fails, as it does with --break.

    Examples:
        bin/cluster demo
        bin/cluster demo --explain   # with the rule of the Raft paper at each line
        bin/cluster demo --json      # the report, for programs
        bin/cluster demo --list
        bin/cluster demo figure-8
        bin/cluster demo --break election-restriction   # loses a write
    """
    options = call.options
    if options.list:
        if options.lesson is not None:
            raise UsageError(f"`demo --list` takes no '{options.lesson[:40]}'")
        return _list(call.console)
    if options.lesson is None and options.broken is None:
        warn_of_open_temporary_cluster(call)
        return _failover(call)
    return _lesson(call, *_choose(options.lesson, options.broken))


def _failover(call: CommandCall) -> int:
    console = call.console
    printer = demo.DemoPrinter(
        console.paint, lines=not console.as_json, explain=call.options.explain
    )
    results = demo.run_demo(printer)
    printer.report(results)
    code = EXIT_OK if results.exit_code == EXIT_OK else EXIT_CHECK_FAILED
    lines = [
        {
            "at_ms": float(line.at_ms),
            "at_s": results.since_s(line.at_ms),
            "text": line.text,
            "rule": line.rule,
        }
        for line in sorted(printer.printed, key=lambda line: line.at_ms)
    ]
    console.document(ok=code == EXIT_OK, **demo.as_json(results), lines=lines)
    return code


def _list(console: Console) -> int:
    from ...verification.demo.lessons.catalogue import LESSONS

    rules = [(listed.rule, listed.name) for listed in LESSONS if listed.rule]
    console.say(f"Lessons, for `{PROGRAM_NAME} demo LESSON`:")
    for lesson in LESSONS:
        console.say(f"  {console.paint(lesson.name, 'bold')}\n    {lesson.about}")
    console.say(f"\nRules to switch off, for `{PROGRAM_NAME} demo --break RULE`:")
    for rule, name in rules:
        console.say(f"  {console.paint(rule.name, 'bold')}, in {name}\n    {rule.about}")
    console.document(
        lessons=[{"name": listed.name, "about": listed.about} for listed in LESSONS],
        rules=[{"name": rule.name, "about": rule.about, "lesson": name} for rule, name in rules],
    )
    return EXIT_OK


def _choose(name: str | None, broken: str | None) -> "tuple[Lesson, Rule | None]":
    """Return the lesson to run, and the rule to switch off."""
    from ...verification.demo.lessons.catalogue import BY_NAME, BY_RULE

    for what, given, known in (("lesson", name, BY_NAME), ("rule", broken, BY_RULE)):
        if given is not None and given not in known:
            raise UsageError(f"no {what} '{given[:40]}'", hint=f"one of {', '.join(known)}")
    if broken is None:
        return BY_NAME[str(name)], None
    lesson = BY_RULE[broken]
    if name not in {None, lesson.name}:
        raise UsageError(
            f"the lesson {name} does not show the rule {broken}",
            hint=f"{PROGRAM_NAME} demo --break {broken}   runs {lesson.name}",
        )
    return lesson, lesson.rule


def _lesson(call: CommandCall, lesson: "Lesson", broken: "Rule | None") -> int:
    from ...verification.demo.lessons.run import KEY, run_lesson, step_lines

    console = call.console
    run = run_lesson(lesson, broken)
    console.say(f"{console.paint(run.title, 'bold')}\n{textwrap.fill(run.about, WIDTH)}\n{KEY}\n")
    for number, step in enumerate(run.steps, 1):
        console.say("\n".join(step_lines(number, step, console.paint)))
    is_ok = run.state == "ok"
    console.say(textwrap.fill(run.summary, WIDTH))
    console.say(console.paint(textwrap.fill(run.sentence, WIDTH), "green" if is_ok else "red"))
    name = f"{lesson.name}-without-{broken.name}" if broken else lesson.name
    path = make_folder(runs_beside(call.paths_if_any), name) / REPORT
    try:
        write_report(path, run)
    except OSError as error:
        raise BadConfiguration(f"{path}: {error.strerror}") from error
    console.say(f"\nreport: {from_here(path)}")
    if lesson.rule and not broken:
        console.say(f"without its rule: {PROGRAM_NAME} demo --break {lesson.rule.name}")
    console.document(
        ok=is_ok,
        lesson=lesson.name,
        broken=broken and broken.name,
        summary=run.summary,
        verdict=run.sentence,
        steps=msgspec.to_builtins(run.steps),
        report=str(path),
    )
    return EXIT_OK if is_ok else EXIT_CHECK_FAILED
