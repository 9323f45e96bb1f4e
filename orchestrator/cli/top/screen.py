"""Lays out the screen of `top` as lines of text, for any size of the terminal."""

import time
from collections import deque
from collections.abc import Mapping, Sequence

import msgspec

from ...admin.observe.view import ClusterView, NodeView
from ...units import format_size
from .rates import NodeRates, quantile

HISTORY = 120
"""How many past rates are drawn."""
KEYS = (
    ("k", "kill"),
    ("s", "start"),
    ("p", "pause"),
    ("r", "resume"),
    ("i", "isolate"),
    ("h", "heal"),
    ("t", "make leader"),
    ("l", "log"),
    ("q", "quit"),
)
_BARS = " ▁▂▃▄▅▆▇█"
_GOOD, _BAD = "good", "bad"
_STYLES = {"ready": "", "paused": "bad", "behind": "warning", "starting": "warning"}


class Part(msgspec.Struct, frozen=True):
    """A text. Styles: ``bold``, ``dim``, ``good``, ``warning``, ``bad`` and ``chosen``."""

    text: str
    style: str = ""


class Screen(msgspec.Struct, kw_only=True):
    """What the screen shows."""

    view: ClusterView
    rates: Mapping[str, NodeRates]
    history: deque[float]
    """Operations per second of the last moments."""
    chosen: str
    """The node that keys apply to."""
    events: Sequence[str]
    log: Sequence[str] | None = None
    """Lines of the chosen node's log; None: the events are shown."""
    message: str = ""
    """The outcome of the last key."""

    def lines(self, width: int, height: int) -> list[Part]:
        """Return at most ``height`` lines, each at most ``width`` long."""
        top = [*self._summary(width), Part(""), *self._nodes(), Part("")]
        keys = "  ".join(f"{key} {what}" for key, what in KEYS)
        bottom = [Part(self.message, "bold"), Part(f"↑↓ {self.chosen}:  {keys}", "dim")]
        room = max(0, height - len(top) - len(bottom) - 1)
        if self.log is None:
            title, texts = "events", self.events
        else:
            title, texts = f"log of {self.chosen}", self.log
        shown = [Part(text) for text in texts[-room:]] if room else []
        middle = [Part(title, "bold"), *shown, *[Part("")] * (room - len(shown))]
        return [Part(one.text[:width], one.style) for one in (top + middle + bottom)[:height]]

    def _summary(self, width: int) -> list[Part]:
        view = self.view
        leader = f"{view.leader} leads in term {view.term}" if view.leader else "no leader"
        clock = time.strftime("%H:%M:%S")
        health = {"ok": _GOOD, "degraded": "warning"}.get(view.health, _BAD)
        durations = [sum(counts) for counts in zip(*self._durations(), strict=True)]
        speed = sum(rate.operations for rate in self.rates.values())
        sizes = [node.status["sizes"] for node in view.nodes if node.status]
        keys = max((size["keys"] for size in sizes), default=0)
        figures = (
            f"{speed:,.0f} operations/s   latency p50 {_time(durations, 0.5)}, "
            f"p99 {_time(durations, 0.99)}   {keys:,} keys"
        )
        return [
            Part(f"{view.cluster}: {view.health}, {leader}   {clock}", health),
            Part(figures),
            Part(_sparkline(self.history, width), "good"),
        ]

    def _durations(self) -> list[tuple[int, ...]]:
        return [rate.durations for rate in self.rates.values()]

    def _nodes(self) -> list[Part]:
        heads = ("node", "state", "role", "term", "behind", "ops/s", "p99", "CPU", "memory")
        rows = [heads, *(self._row(node) for node in self.view.nodes)]
        widths = [max(len(row[column]) for row in rows) for column in range(len(heads))]
        texts = [
            "  ".join(
                cell.ljust(width) if column < 3 else cell.rjust(width)
                for column, (cell, width) in enumerate(zip(row, widths, strict=True))
            )
            for row in rows
        ]
        parts = [Part(f"  {texts[0]}", "dim")]
        for node, text in zip(self.view.nodes, texts[1:], strict=True):
            is_chosen = node.name == self.chosen
            style = "chosen" if is_chosen else _STYLES.get(node.state, _BAD)
            parts.append(Part(f"{'>' if is_chosen else ' '} {text}", style))
        return parts

    def _row(self, node: NodeView) -> tuple[str, ...]:
        rate = self.rates.get(node.name, NodeRates())
        last = max((one.commit or 0 for one in self.view.nodes), default=0)
        behind = "" if node.applied is None else f"{max(0, last - node.applied):,}"
        memory = "" if node.resident_bytes is None else format_size(node.resident_bytes)
        return (
            node.name,
            node.state,
            node.role or "",
            str(node.term or ""),
            behind,
            f"{rate.operations:,.0f}",
            _time(rate.durations, 0.99),
            f"{rate.cpu:.0%}",
            memory,
        )


def _time(durations: Sequence[int], share: float) -> str:
    """Return a quantile as text. The buckets give upper bounds only."""
    bound = quantile(durations, share)
    if bound is None:
        return "-"
    if bound == float("inf"):
        return "> 5 s"
    return f"< {bound * 1_000:g} ms"


def _sparkline(history: Sequence[float], width: int) -> str:
    """Draw the last rates as bars, relative to the highest one."""
    shown = [*history][-min(width, HISTORY) :]
    highest = max(shown, default=0.0)
    if not highest:
        return ""
    return "".join(_BARS[round(rate / highest * (len(_BARS) - 1))] for rate in shown)
