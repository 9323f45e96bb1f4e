"""Draws the chart of the guide to job queues from the runs of Celery in benchmarks.md.

.venv/bin/python -m bin.references.sentinel_chart
"""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
CHART = DOCS / "pictures/sentinel.svg"
FAULTS = ("is killed", "is cut off from the servers", "… and from the worker")
SYSTEMS = ("Raft Cache", "Sentinel")
"""The table has a row for each fault and system, in this order."""
BAR_WIDTH_MAX = 150
FRAME = """\
<svg xmlns="http://www.w3.org/2000/svg" width="800" height="252" viewBox="0 0 800 252" role="img">
<title>Celery's lost tasks and pause in a failover, compared with Redis Sentinel</title>
<style>
svg {{ --back: #fff; --text: #1f2328; --ours: #0969da; --other: #8c959f }}
@media (prefers-color-scheme: dark) {{
  svg {{ --back: #0d1117; --text: #e6edf3; --ours: #4493f8; --other: #6e7681 }}
}}
text {{ font: 14px system-ui, sans-serif; fill: #1f2328; fill: var(--text) }}
.bold {{ font-weight: 600 }}
.back {{ fill: #fff; fill: var(--back) }}
.ours {{ fill: #0969da; fill: var(--ours) }}
.other {{ fill: #8c959f; fill: var(--other) }}
</style>
<rect class="back" width="800" height="252" rx="6"/>
{shapes}
<text class="bold" x="12" y="28">The leader or primary</text>
</svg>
"""


def figures() -> list[tuple[float, float, int]]:
    """Return each row's lost tasks in per cent, its pause in seconds, and its workers' exits."""
    page = (DOCS / "internals/benchmarks.md").read_text(encoding="utf-8")
    section = page.partition("# Celery in a failover\n")[2].partition("\n#")[0].replace(",", "")
    rows = re.findall(r"\| (\d+) \| (\d+) \| ([\d.]+) s \| (\d+) \|", section)
    return [
        (100 * int(lost) / int(accepted), float(pause), int(exits))
        for accepted, lost, pause, exits in rows
    ]


def top(row: int) -> int:
    """Return the upper edge of a row. The rows of one fault are close together."""
    return 44 + 26 * row + 18 * (row // len(SYSTEMS))


def label(left: int, row: int, text: str, *, is_bold: bool = False) -> str:
    """Return a text in a row."""
    weight = ' class="bold"' if is_bold else ""
    return f'<text{weight} x="{left}" y="{top(row) + 16}">{text}</text>'


def bars(left: int, title: str, values: list[float], unit: str, zero: str) -> list[str]:
    """Return the shapes of one measure. ``zero`` is the label of a value that is 0."""
    shapes = [f'<text class="bold" x="{left}" y="28">{title}</text>']
    for row, value in enumerate(values):
        width = round(BAR_WIDTH_MAX * value / max(values))
        is_ours = row % len(SYSTEMS) == 0
        color = "ours" if is_ours else "other"
        shapes += [
            f'<rect class="{color}" x="{left}" y="{top(row)}" width="{width}" height="22"/>',
            label(left + width + 6, row, f"{value:.1f} {unit}" if value else zero, is_bold=is_ours),
        ]
    return shapes


def draw() -> str:
    """Return the chart as SVG."""
    lost, pauses, exits = zip(*figures(), strict=True)
    shapes = [
        *(label(12, number * len(SYSTEMS), fault) for number, fault in enumerate(FAULTS)),
        *(label(230, row, system) for row, system in enumerate(SYSTEMS * len(FAULTS))),
        *bars(330, "Accepted Celery tasks lost", list(lost), "%", "0"),
        *bars(570, "Longest pause of the worker", list(pauses), "s", "under 0.1 s"),
        *(label(576, row, "the worker exited") for row, count in enumerate(exits) if count),
    ]
    return FRAME.format(shapes="\n".join(shapes))


if __name__ == "__main__":
    CHART.write_text(draw(), encoding="utf-8")
