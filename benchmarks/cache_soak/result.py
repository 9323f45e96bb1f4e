"""The result of a run: a summary, a chart, and the data."""

from html import escape
from pathlib import Path

import msgspec

from benchmarks.peers.report import svg

from .usage import Usage

_LEFT = 60
_WIDTH = 780
_HEIGHT = 190
_TOP = 64
_GAP = 62
_NODE_COLOURS = ("#0b6e4f", "#1f5fbf", "#a0522d")
_FAULT_COLOURS = {"killed": "#f6d5d5", "paused": "#fbeebc"}
_LIMIT = 'stroke="#c00000" stroke-dasharray="6 4"'


class Fault(msgspec.Struct):
    """A node that did not run for a while. Times are seconds since the run began."""

    kind: str
    node: str
    role: str
    began: float
    ended: float | None = None
    """None: the run ended first."""
    catch_up: float = 0.0
    """How many seconds the node then took to catch up."""


class Result(msgspec.Struct, kw_only=True):
    """Everything that a run has measured."""

    host: str
    settings: str
    volume_gib: int | None
    """The size of each node's volume, or None if the disk space was measured but not limited."""
    seconds: float
    interval_seconds: float
    counts: dict[str, int]
    faults: list[Fault]
    backups: list[float]
    """When each backup was requested."""
    memory: Usage
    disk: Usage
    violations: list[str]


def save(result: Result, folder: Path) -> None:
    """Print the summary; write it, the chart and the data to ``folder``."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "soak.md").write_text(summary(result))
    (folder / "soak.svg").write_text(chart(result))
    (folder / "soak.json").write_bytes(msgspec.json.encode(result))
    print(summary(result))


def summary(result: Result) -> str:
    """Return the figures as Markdown."""
    volume = f"tmpfs of {result.volume_gib} GiB" if result.volume_gib else "none; only measured"
    catch_up = max((fault.catch_up for fault in result.faults), default=0)
    rows = {
        "duration": f"{result.seconds / 60:.1f} min",
        "volume of each node": volume,
        **{
            f"{name}: peak, formula": f"{usage.peak_mib:,} MiB, {usage.formula_mib:,.0f} MiB"
            for name, usage in (("memory", result.memory), ("disk", result.disk))
        },
        "faults": f"{len(result.faults)}; a node took up to {catch_up:.1f} s to catch up",
        "backups": str(len(result.backups)),
        **{name: f"{count:,}" for name, count in sorted(result.counts.items())},
        "violations": str(len(result.violations)),
    }
    lines = [
        f"{result.host}, clients and nodes on one host.",
        "",
        "```yaml",
        result.settings,
        "```",
    ]
    lines += ["", "| what | result |", "| --- | --- |"]
    lines += [f"| {name} | {text} |" for name, text in rows.items()]
    return "\n".join([*lines, "", *(f"- {text}\n" for text in result.violations)])


def chart(result: Result) -> str:
    """Return an SVG image with memory and disk space over time, their formulas, and the faults."""
    parts = _legend(result)
    parts += _panel(result, "Memory of each node", result.memory, _TOP)
    parts += _panel(result, "Disk space of each node", result.disk, _TOP + _HEIGHT + _GAP)
    return svg(parts, _TOP + 2 * _HEIGHT + _GAP + 30)


def _legend(result: Result) -> list[str]:
    nodes = dict(zip(result.memory.peaks_mib, _NODE_COLOURS, strict=False))
    parts = []
    x = _LEFT
    for name, colour in (nodes | _FAULT_COLOURS).items():
        y, height = (17, 2) if name in nodes else (12, 12)
        parts.append(f'<rect x="{x}" y="{y}" width="18" height="{height}" fill="{colour}"/>')
        parts.append(_text(x + 24, 22, name))
        x += 60 if name in nodes else 90
    return [*parts, _text(x, 22, "* it was the leader"), _text(x + 140, 22, "▲ backup")]


def _panel(result: Result, title: str, usage: Usage, top: int) -> list[str]:
    highest = 1.1 * max(usage.formula_mib, usage.peak_mib)
    bottom = top + _HEIGHT

    def x_of(seconds: float) -> float:
        return _LEFT + _WIDTH * min(1.0, seconds / result.seconds)

    def y_of(mib: float) -> float:
        return bottom - _HEIGHT * mib / highest

    parts = [_text(8, top - 12, f"{title}, MiB", 'class="h"')]
    for fault in result.faults:
        left, right = x_of(fault.began), x_of(fault.ended or result.seconds)
        parts.append(
            f'<rect x="{left:.1f}" y="{top}" width="{max(1.0, right - left):.1f}" '
            f'height="{_HEIGHT}" fill="{_FAULT_COLOURS[fault.kind]}"/>'
        )
        label = fault.node + ("*" if fault.role == "leader" else "")
        parts.append(_text((left + right) / 2, top + 11, label, 'text-anchor="middle"'))
    for mib in _ticks(highest):
        parts += [_level(y_of(mib), 'stroke="#ccc"')]
        parts += [_text(_LEFT - 6, y_of(mib) + 4, f"{mib:,}", 'class="l"')]
    unit, name = (60, "min") if result.seconds >= 300 else (1, "s")
    for tick in _ticks(result.seconds / unit):
        parts.append(
            _text(x_of(tick * unit), bottom + 16, f"{tick} {name}", 'text-anchor="middle"')
        )
    parts += [_text(x_of(at), bottom, "▲", 'text-anchor="middle"') for at in result.backups]
    for peaks, colour in zip(usage.peaks_mib.values(), _NODE_COLOURS, strict=False):
        points = " ".join(
            f"{x_of(number * result.interval_seconds):.0f},{y_of(mib):.0f}"
            for number, mib in enumerate(peaks)
        )
        parts.append(f'<polyline points="{points}" fill="none" stroke="{colour}"/>')
    label = f"formula: {usage.formula_mib:,.0f}, peak: {usage.peak_mib:,}"
    parts.append(_text(_LEFT + _WIDTH, top - 12, label, 'class="l" fill="#c00000"'))
    return [*parts, _level(y_of(usage.formula_mib), _LIMIT)]


def _ticks(highest: float) -> range:
    """Return up to eight round numbers from 0 to ``highest``."""
    steps = (factor * 10**power for power in range(12) for factor in (1, 2, 5))
    return range(0, int(highest) + 1, next(step for step in steps if highest / step < 8))


def _level(y: float, attributes: str) -> str:
    return f'<path d="M{_LEFT} {y:.1f}h{_WIDTH}" {attributes}/>'


def _text(x: float, y: float, text: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(text)}</text>'
