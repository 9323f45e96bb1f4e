"""A step of a lesson as text for a terminal of 80 columns."""

import textwrap
from collections.abc import Callable, Iterable, Sequence

from ...chaos.results import WIDTH
from ...report.run import LessonStep, LogEntry, NodeState

KEY = "Log entries are shown as term:write; [committed], and (not known to be)."
_INDENT = "   "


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
