"""Lays out the screen of `top` as lines of text, for any size of the terminal."""

import time
from collections import deque
from collections.abc import Sequence
from itertools import zip_longest
from textwrap import wrap

import msgspec

from raftcache.monitoring.health.disks import describe_disks
from raftcache.monitoring.health.load import Load, LoadStats
from raftcache.monitoring.health.model import Health, NodeHealth

from ....hosting.config.spec import GATEWAY
from ....hosting.supervision.gateway import GatewayView
from ....units import format_size
from .usage import Usage, format_number, panels

HISTORY = 120
"""How many past rates are drawn."""
REFRESH_SECONDS = 0.5
KEYS = (
    ("k", "kill", "kill the chosen node with SIGKILL"),
    ("s", "start", "start the node again"),
    ("p", "pause", "pause its process"),
    ("r", "resume", "resume its process"),
    ("i", "isolate", "cut its links to all other nodes"),
    ("h", "heal", "remove the faults of all links and disks"),
    ("t", "make leader", "transfer the leadership to the node"),
    ("l", "log", "show its log instead of the events, or the events again"),
)
"""Each key with its name in the last line, where there is room, and with its help."""
_LAST_KEYS = "? help  q quit"
_HELP = (
    "↑ ↓  choose a node or the gateway",
    *(f"{key}    {text}" for key, _, text in KEYS),
    "?    show this help; any key but q closes it",
    "q    quit",
    "",
    "behind   committed log entries that the node lacks",
    "ops/s    operations that the node executes, counting each in a batch",
    "p99      99 % of its requests were answered within this time",
    "waiting  jobs for workers, or the lag of a group; (7): length of another key",
    "workers  open connections that have asked the queue for a job, idle or busy",
    "others   sessions that wait for a lock, or share a semaphore",
    "-        not known, or not counted",
)
_BARS = "▁▂▃▄▅▆▇█"
_SCALE_CHARACTERS = len("ops/s   0 to 1,000,000, last 60 s")
_VERDICT_STYLES = {"ok": "good", "degraded": "warning", "unknown": "warning"}
_NODE_STYLES = {"ready": "", "down": "bad"}
_PANEL_GAP = "   "
_PANELS_WIDTH_MAX = 123
_PANEL_LINES_MIN = 5
_SMALLEST_GROUP_LINES = 3
"""An empty line, a head and a row."""
_PROBLEM_LINES_MAX = 2
_EVENT_LINES_MIN = 3
"""The table of nodes scrolls rather than leaving less room."""


class Part(msgspec.Struct, frozen=True):
    """A text. Styles: ``bold``, ``dim``, ``good``, ``warning``, ``bad``, and the roles."""

    text: str
    style: str = ""
    is_chosen: bool = False


class Screen(msgspec.Struct, kw_only=True):
    """What the screen shows."""

    cluster: str
    health: Health
    load: Load
    history: deque[float]
    """Operations per second of the last moments."""
    chosen: str
    """The node that keys apply to."""
    interval_seconds: float = REFRESH_SECONDS
    """The mean time between the values of ``history``. It is longer while nodes answer slowly."""
    gateway: GatewayView | None = None
    gateway_cpu_percent: float | None = None
    usage: Usage = Usage()
    events: Sequence[str] = ()
    log: Sequence[str] | None = None
    """Lines of the chosen node's log; None: the events are shown."""
    message: str = ""
    """The outcome of the last key."""
    shows_help: bool = False

    def lines(self, width: int, height: int) -> list[Part]:
        """Return at most ``height`` lines, each at most ``width`` long."""
        bottom = [Part(self.message, "bold"), Part(_keys(width), "dim")]
        room = max(0, height - len(bottom))
        if self.shows_help:
            top = [Part("help", "bold"), *map(Part, _HELP)][:room]
        else:
            top = self._content(width, room)[:room]
        lines = [*top, *[Part("")] * (room - len(top)), *bottom][-height:]
        return [msgspec.structs.replace(part, text=part.text[:width]) for part in lines]

    def _content(self, width: int, height: int) -> list[Part]:
        summary = self._summary(width)
        table = self._nodes(width, max(3, height - len(summary) - _EVENT_LINES_MIN - 2))
        if self.log is None:
            title, texts = "events", self.events
        else:
            title, texts = f"log of {self.chosen}", self.log
        top = [*summary, *table]
        if self.log is None and not texts:
            return top + self._usage(width, height - len(top))
        if self.log is None:
            free = height - len(top) - 2
            top += self._usage(width, free - min(len(texts), max(1, free // 6)))
        top += [Part(""), Part(title, "bold")]
        room = height - len(top)
        if room <= 0:
            return top
        wrapped = [
            line for text in texts[-room:] for line in wrap(text, width, subsequent_indent=" " * 2)
        ]
        return [*top, *map(Part, wrapped[-room:] or ["  none yet"])]

    def _usage(self, width: int, height: int) -> list[Part]:
        """Return as many groups of panels as there is room for.

        They share it equally, but a group gets a few rows before the next group gets any.
        """
        width = min(width, _PANELS_WIDTH_MAX)
        groups = panels(self.usage)
        parts: list[Part] = []
        for number, group in enumerate(groups):
            free = height - len(parts) - 1
            later = sum(1 + max(panel.height for panel in each) for each in groups[number + 1 :])
            room = min(free, max(_PANEL_LINES_MIN, free // (len(groups) - number), free - later))
            if free - room < _SMALLEST_GROUP_LINES:
                room = free
            if room < _SMALLEST_GROUP_LINES - 1:
                break
            share = (width - len(_PANEL_GAP) * (len(group) - 1)) // len(group)
            columns = [panel.lines(share, room) for panel in group]
            head, *rows = (
                _PANEL_GAP.join(cell.ljust(share) for cell in cells).rstrip()
                for cells in zip_longest(*columns, fillvalue="")
            )
            parts += [Part(""), Part(head, "bold"), *map(Part, rows)]
        return parts

    def _summary(self, width: int) -> list[Part]:
        health = self.health
        load = self.load
        style = _VERDICT_STYLES.get(health.verdict, "bad")
        verdict = wrap(f"{self.cluster}: {health.verdict}, {health.summary}", width)
        advice = wrap(f"run:  {health.next_command}", width) if health.next_command else []
        rates = (
            f"{format_number(load.operations)} operations/s ({format_number(load.reads)} reads, "
            f"{format_number(load.writes)} writes)"
        )
        latency = f"latency p50 {_time(load.p50_ms)}, p99 {_time(load.p99_ms)}"
        return [
            *self._problems(width),
            *(Part(line, style) for line in verdict),
            Part(health.tolerance, style),
            *(Part(line, "bold") for line in advice),
            Part(f"{time.strftime('%H:%M:%S')}   {rates}"),
            Part(f"{format_number(load.keys)} keys   {latency}"),
            Part(_cache(load)),
            Part(_sparkline(self.history, self.interval_seconds, width), "good"),
        ]

    def _problems(self, width: int) -> list[Part]:
        queues = self.usage.queues
        disks = describe_disks({node.id: node.disk_fault for node in self.health.nodes})
        text = "; ".join([*self.health.headlines(queues.problems if queues else ()), *disks])
        lines = wrap(text, width, max_lines=_PROBLEM_LINES_MAX, placeholder="…")
        return [Part(line, "warning") for line in lines]

    def _nodes(self, width: int, height: int) -> list[Part]:
        """Return the table. If it is too long, keep the chosen node and the worst nodes."""
        nodes = self.health.nodes
        heads = ("node", "state", "role", "term", "behind", "ops/s", "p99", "CPU", "memory")
        rows = [heads, *(self._row(node) for node in nodes)]
        styles = {node.id: _style(node) for node in nodes}
        if self.gateway is not None:
            rows.append(self._gateway_row(self.gateway))
            styles[GATEWAY] = "" if self.gateway.state == "ready" else "bad"
        widths = [max(len(row[column]) for row in rows) for column in range(len(heads))]
        gap = "  " if sum(widths) + 2 * len(widths) <= width else " "
        head, *texts = [
            gap.join(
                cell.ljust(size) if column < 3 else cell.rjust(size)
                for column, (cell, size) in enumerate(zip(row, widths, strict=True))
            )
            for row in rows
        ]
        parts = [
            Part(f"> {text}", style, is_chosen=True)
            if name == self.chosen
            else Part(f"  {text}", style)
            for (name, style), text in zip(styles.items(), texts, strict=True)
        ]
        if len(parts) >= height:
            count = height - 2
            more = Part(f"  {len(parts) - count} more nodes: ↑ ↓", "dim")
            parts = [*_most_urgent(parts, count), more]
        return [Part(f"  {head}", "dim"), *parts]

    def _row(self, node: NodeHealth) -> tuple[str, ...]:
        load = self.load.nodes.get(node.id, LoadStats())
        return (
            node.id,
            node.word,
            (node.role or "-").replace("_", "-"),
            format_number(node.term),
            format_number(node.lag),
            format_number(load.operations),
            _time(load.p99_ms),
            *_resources(load.cpu_percent, load.memory_bytes),
        )

    def _gateway_row(self, gateway: GatewayView) -> tuple[str, ...]:
        resources = _resources(self.gateway_cpu_percent, gateway.resident_bytes)
        return (GATEWAY, gateway.state, "", "", "", "", "", *resources)


def _resources(cpu_percent: float | None, memory_bytes: int | None) -> tuple[str, str]:
    return (
        "-" if cpu_percent is None else f"{cpu_percent:.0f}%",
        "-" if memory_bytes is None else format_size(memory_bytes),
    )


def _most_urgent(rows: list[Part], count: int) -> list[Part]:
    """Return the chosen row, the rows with problems, and then the rows around the chosen row."""
    chosen = next((place for place, row in enumerate(rows) if row.is_chosen), 0)

    def rank(place: int) -> tuple[int, ...]:
        row = rows[place]
        return not row.is_chosen, row.style != "bad", row.style != "warning", abs(place - chosen)

    kept = sorted(range(len(rows)), key=rank)[:count]
    return [rows[place] for place in sorted(kept)]


def _style(node: NodeHealth) -> str:
    """Return the style of a node's condition; if it is ready or a candidate, that of its role."""
    style = _NODE_STYLES.get(node.condition, "warning")
    is_candidate = node.role in {"candidate", "pre_candidate"} and node.condition != "cut off"
    return (node.role or "") if is_candidate or not style else style


def _keys(width: int) -> str:
    """Return as many keys as fit, and always the keys for help and for quitting."""
    names = [f"{key} {name}" for key, name, _ in KEYS]
    while names and len("  ".join([*names, _LAST_KEYS])) > width:
        names.pop()
    return "  ".join([*names, _LAST_KEYS])


def _cache(load: Load) -> str:
    used, limit = load.cache_bytes, load.cache_bytes_max
    fill = "-" if used is None else format_size(used)
    if used is not None and limit:
        fill += f" of {format_size(limit)} ({used / limit:.0%})"
    hits = "-" if load.hit_percent is None else f"{load.hit_percent:g}%"
    return f"cache {fill}   hit ratio {hits}   {format_number(load.evictions)} evictions/s"


def _time(ms: float | None) -> str:
    return "-" if ms is None else f"{ms:.{1 if ms < 10 else 0}f} ms"


def _sparkline(history: Sequence[float], interval_seconds: float, width: int) -> str:
    """Draw the last rates as bars, with their scale."""
    shown = list(history)[-max(1, min(width - _SCALE_CHARACTERS, HISTORY)) :]
    highest = max(shown, default=0.0)
    bars = "".join(_BARS[round(rate / (highest or 1) * (len(_BARS) - 1))] for rate in shown)
    return f"ops/s {bars}  0 to {highest:,.0f}, last {len(shown) * interval_seconds:.0f} s"
