"""Draws the chart of the README from the comparison with Redis Sentinel in performance.md.

.venv/bin/python -m bin.references.sentinel_chart
"""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
CHART = DOCS / "pictures/sentinel.svg"
SYSTEMS = ("Raft Cache", "Redis with Sentinel", "… and min-replicas-to-write 1")
"""The rows of the table, in its order."""
BAR_WIDTH_MAX = 190
FRAME = """\
<svg xmlns="http://www.w3.org/2000/svg" width="800" height="184" viewBox="0 0 800 184" role="img">
<title>Lost writes and the pause in a failover, compared with Redis Sentinel</title>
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
<rect class="back" width="800" height="184" rx="6"/>
{shapes}
<text x="12" y="170">The leader or primary of three servers is cut off for 4 s.</text>
</svg>
"""


def figures() -> list[tuple[int, int]]:
    """Return the lost writes of each system, and the milliseconds without a write that was kept."""
    page = (DOCS / "concepts/performance.md").read_text(encoding="utf-8")
    section = page.partition("# Compared with Redis Sentinel\n")[2].partition("\n#")[0]
    rows = re.findall(r"\| ([\d,]+) \| [\d,]+ ms \| ([\d,]+) ms \|", section)
    return [(int(lost.replace(",", "")), int(pause.replace(",", ""))) for lost, pause in rows]


def top(row: int) -> int:
    """Return the upper edge of a row."""
    return 44 + 34 * row


def bars(left: int, title: str, values: list[int], unit: str) -> list[str]:
    """Return the shapes of one measure. All its bars begin at zero."""
    shapes = [f'<text class="bold" x="{left}" y="28">{title}</text>']
    for row, value in enumerate(values):
        width = round(BAR_WIDTH_MAX * value / max(values))
        color, weight = ("other", "") if row else ("ours", ' class="bold"')
        shapes += [
            f'<rect class="{color}" x="{left}" y="{top(row)}" width="{width}" height="24"/>',
            f'<text{weight} x="{left + width + 6}" y="{top(row) + 17}">{value:,}{unit}</text>',
        ]
    return shapes


def draw() -> str:
    """Return the chart as SVG."""
    lost, pauses = zip(*figures(), strict=True)
    shapes = [
        *(f'<text x="12" y="{top(row) + 17}">{name}</text>' for row, name in enumerate(SYSTEMS)),
        *bars(240, "Acknowledged writes lost", [*lost], ""),
        *bars(510, "Pause until writes are kept again", [*pauses], " ms"),
    ]
    return FRAME.format(shapes="\n".join(shapes))


if __name__ == "__main__":
    CHART.write_text(draw(), encoding="utf-8")
