"""Prints and stores results: a table, a chart, and the data."""

import os
from collections.abc import Mapping, Sequence
from html import escape
from pathlib import Path
from statistics import median
from typing import TypeAlias

import msgspec

from orchestrator.verification.bench.measure import describe_python

from .work import Sample, Work

RESULTS = Path(__file__).resolve().parents[1] / "results"
_WIDTH = 860
_LABEL = 250
_BAR = 16
_ROW = 22
_TITLE = 42
_HEADS = (
    "",
    "ops/s",
    "p50 ms",
    "p99 ms",
    "server us/op",
    "driver us/op",
    "MiB",
    "hits",
    "ratio to first",
)
_STYLE = "text{font:12px sans-serif}.h{font-weight:bold;font-size:13px}.l{text-anchor:end}"


class Result(msgspec.Struct, frozen=True):
    """All runs of one system under one load."""

    system: str
    durability: str
    work: Work
    samples: list[Sample]

    def median(self, field: str) -> float:
        """Return the median of one field."""
        return float(median(getattr(sample, field) for sample in self.samples))


Groups: TypeAlias = Mapping[str, Mapping[str, Result]]
"""The results that are compared with each other, by title, and by name."""


def describe_host() -> str:
    """Return what results depend on: the processors and the build of Python."""
    return f"{os.cpu_count()} processors, {describe_python()}"


def save(groups: Groups, folder: Path, name: str) -> None:
    """Print the table; write it, the chart and the data to ``folder``."""
    text = f"{describe_host()}, load generator and servers on one host.\n\n{table(groups)}"
    results = [result for group in groups.values() for result in group.values()]
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{name}.md").write_text(text)
    (folder / f"{name}.svg").write_text(chart(groups))
    (folder / f"{name}.json").write_bytes(msgspec.json.encode(results))
    print(text)


def table(groups: Groups) -> str:
    """Return Markdown: a table for each group, with the ratio to its first row."""
    lines = []
    for title, results in groups.items():
        first = next(iter(results.values())).median("per_second")
        lines += [f"### {title}", "", _line(_HEADS), _line(["---"] * len(_HEADS))]
        for name, result in results.items():
            rates = [sample.per_second for sample in result.samples]
            cells = [
                name,
                f"{median(rates):,.0f} [{min(rates):,.0f}-{max(rates):,.0f}]",
                f"{result.median('p50_ms'):.3f}",
                f"{result.median('p99_ms'):.1f}",
                f"{result.median('server_us'):,.0f}",
                f"{result.median('driver_us'):,.0f} ({result.median('driver_cores'):.2f} cores)",
                f"{result.median('resident_bytes') / 2**20:,.0f}",
                f"{result.median('hit_ratio'):.0%}" if result.samples[0].hit_ratio else "",
                f"{median(rates) / first:.2f}",
            ]
            lines.append(_line(cells))
        lines.append("")
    return "\n".join(lines)


def chart(groups: Groups) -> str:
    """Return an SVG image with the operations per second as bars."""
    parts: list[str] = []
    y = 16
    for title, results in groups.items():
        highest = max(result.median("per_second") for result in results.values())
        parts.append(f'<text x="8" y="{y + 12}" class="h">{escape(title)}</text>')
        y += _ROW + 2
        for name, result in results.items():
            rate = result.median("per_second")
            end = _LABEL + max(1.0, (_WIDTH - _LABEL - 80) * rate / highest)
            parts.append(
                f'<text x="{_LABEL - 8}" y="{y + 12}" class="l">{escape(name)}</text>'
                f'<rect x="{_LABEL}" y="{y}" width="{end - _LABEL:.1f}" height="{_BAR}" '
                f'fill="#0b6e4f"/><text x="{end + 6:.1f}" y="{y + 12}">{rate:,.0f}/s</text>'
            )
            y += _ROW
        y += _TITLE - _ROW
    return svg(parts, y)


def svg(parts: Sequence[str], height: int) -> str:
    """Return an SVG image of these elements.

    Text of class ``h`` is a heading, and text of class ``l`` is right-aligned.
    """
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{height}" '
        f'viewBox="0 0 {_WIDTH} {height}"><style>{_STYLE}</style>'
        f'<rect width="100%" height="100%" fill="white"/>{"".join(parts)}</svg>\n'
    )


def summary(name: str, values: Sequence[float], unit: str) -> str:
    """Return a line with the median, the 95th percentile and the maximum."""
    ordered = sorted(values)
    p95 = ordered[min(len(ordered) - 1, len(ordered) * 95 // 100)]
    return (
        f"{name:<24}median {median(ordered):.0f}, 95 % {p95:.0f}, maximum {ordered[-1]:.0f} {unit}"
    )


def _line(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cells) + " |"
