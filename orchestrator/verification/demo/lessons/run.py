"""Runs a lesson, lets the checker judge it, and formats its steps for a terminal."""

import textwrap
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext

from ...chaos.reporting.analysis import States, judge
from ...chaos.reporting.results import WIDTH
from ...checker.check import judge as verify
from ...checker.history import Header, History
from ...report.run import LessonStep, LogEntry, NodeState, Run
from .catalogue import Lesson, Rule
from .planting import plant
from .script import Script

KEY = "Log entries are shown as term:write; [committed], and (not known to be)."
_INDENT = "   "


def run_lesson(lesson: Lesson, broken: Rule | None = None) -> Run:
    """Run a lesson. A ``broken`` rule is switched off meanwhile, in this process only."""
    with plant(broken.name, broken.edits) if broken else nullcontext():
        script = Script(lesson.profile, is_broken=broken is not None)
        lesson.play(script)
        script.end()
    operations = script.history.operations()
    verified = verify(History(Header(started_ns=0), tuple(operations)))
    is_equal = len(set(script.cluster.digests().values())) == 1
    judgement = judge(verified, States(is_equal, "their digests are not the same"))
    writes = verified.summary.writes
    return Run(
        title=f"Lesson: {lesson.name}" + (f", without the rule {broken.name}" if broken else ""),
        about=f"Switched off in the simulator: {broken.about}" if broken else lesson.about,
        summary=(broken or lesson).summary,
        state=judgement.verdict,
        sentence=judgement.sentence,
        violations=judgement.violations if len(judgement.violations) > 1 else (),
        blamed=[
            operation
            for found in verified.violations
            for operation in found.contradiction.operations
        ],
        facts=[
            ("operations", str(len(operations))),
            ("acknowledged writes", str(writes.acknowledged)),
            ("virtual time", f"{script.now_ms / 1_000:.1f} s"),
        ],
        nodes=script.cluster.names,
        began_ms=0.0,
        ended_ms=script.now_ms,
        operations=operations,
        events=script.events,
        faults=script.faults,
        steps=script.steps,
    )


def step_lines(number: int, step: LessonStep, paint: Callable[[str, str], str]) -> Iterable[str]:
    """Yield the title and the explanation of a step, the logs, the requests and the rule."""
    yield paint(f"{number}. {step.title}", "red" if step.is_wrong else "bold")
    yield from textwrap.wrap(step.text, WIDTH, initial_indent=_INDENT, subsequent_indent=_INDENT)
    if step.rule:
        yield _INDENT + paint(f"{'broken' if step.is_wrong else 'rule'}: {step.rule}", "dim")
    yield ""
    yield from (_INDENT * 2 + line for line in (*_logs(step.nodes), *step.requests))
    yield ""


def _logs(nodes: Sequence[NodeState]) -> Iterable[str]:
    states = [_state(node) for node in nodes]
    for node, state in zip(nodes, states, strict=True):
        entries = "".join(_entry(entry).ljust(10) for entry in node.log)
        yield f"{node.name} {state.ljust(max(map(len, states)))}  {entries}".rstrip()


def _state(node: NodeState) -> str:
    return f"term {node.term} {node.role}" + (", cut off" if node.condition == "cut off" else "")


def _entry(entry: LogEntry) -> str:
    text = f"{entry.term}:{entry.text}"
    return f"[{text}]" if entry.is_committed else f"({text})"
