"""Runs `top`: asks the nodes twice a second, listens for events, and handles the keys.

A key starts a command in a thread of its own, so that the screen goes on while a node stops.
"""

import curses
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import partial

from raftcache.common.formats.incidents import monotonic_ms
from raftcache.common.system.process_state import Sample, sample
from raftcache.monitoring.health.history import History
from raftcache.monitoring.health.load import Load, LoadMeter
from raftcache.monitoring.health.model import Health
from raftcache.monitoring.narration.elections import Elections, explain

from ....admin.cluster import endpoints
from ....admin.observe.events import HOLD_MS, EventQueue, subscribe
from ....errors import OrchestratorError
from ....hosting.access import observe, prober_of
from ....hosting.cluster import Cluster
from ....hosting.config.spec import GATEWAY
from ....hosting.folder.authentication import owner_key_file
from ....hosting.folder.logs import CrashFollower, last_lines
from ....hosting.folder.state import ClusterState
from ....hosting.lifecycle import process_control
from ....hosting.membership.commands import begin
from ....hosting.supervision.gateway import problem_of, read_status
from ...console import ROLE_COLOURS
from .screen import HISTORY, REFRESH_SECONDS, Screen
from .usage import collect

_USAGE_PAUSE = 2
"""After asking for the usage, `top` pauses this many times as long, to spare the nodes."""
_KEY_MS = 50
_ESCAPE = 27
_EVENTS_KEPT = 200
_LOG_LINES = 100
_STYLES = {
    "good": curses.COLOR_GREEN,
    "warning": curses.COLOR_YELLOW,
    "bad": curses.COLOR_RED,
    **{role: getattr(curses, f"COLOR_{name.upper()}") for role, name in ROLE_COLOURS.items()},
}


class Monitor:
    """Collects what the screen shows, and carries out keys."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._state = cluster.state
        self._prober = prober_of(self._cluster.paths, self._state)
        self._events: deque[tuple[float, str]] = deque(maxlen=_EVENTS_KEPT)
        """Sentences with their times on the monotonic clock, in milliseconds."""
        self._answering: list[str] = []
        self._refreshed: deque[float] = deque([time.monotonic()], maxlen=HISTORY)
        self._history = History()
        self._meter = LoadMeter()
        self._crashes = CrashFollower(cluster.paths)
        self._gateway_sample: Sample | None = None
        self._asked_ms = time.monotonic() * 1_000
        self._done_ms = float("inf")
        """When the command of the last key has ended. A later change outdates its message."""
        health, load = self._assess()
        self.screen = Screen(
            cluster=self._state.cluster,
            health=health,
            load=load,
            history=deque(maxlen=HISTORY),
            chosen=health.leader or health.nodes[0].id,
        )
        self._shows_log = False
        self._closed = threading.Event()
        threading.Thread(target=self._listen, daemon=True).start()
        threading.Thread(target=self._follow_usage, daemon=True).start()

    def close(self) -> None:
        """Close the connections to the nodes."""
        self._closed.set()
        self._prober.close()

    def _needs_new_connections(self, before: ClusterState) -> bool:
        state = self._state
        has_same_nodes = endpoints(state) == endpoints(before)
        return not has_same_nodes or state.authentication != before.authentication

    def refresh(self) -> None:
        """Ask the nodes again."""
        screen = self.screen
        before = self._state
        self._state = self._cluster.state
        if self._needs_new_connections(before):
            self._prober.close()
            self._prober = prober_of(self._cluster.paths, self._state)
        screen.health, screen.load = self._assess()
        screen.history.append(screen.load.operations or 0.0)
        times = self._refreshed
        times.append(time.monotonic())
        screen.interval_seconds = (times[-1] - times[0]) / (len(times) - 1)
        self._refresh_gateway(times[-1] - times[-2])
        self.move(0)
        offset_s = time.time() - time.monotonic()
        screen.events = [
            f"{time.strftime('%H:%M:%S', time.localtime(offset_s + at_ms / 1_000))}  {text}"
            for at_ms, text in sorted(self._events.copy(), key=lambda event: event[0])
        ]
        path = self._cluster.paths.log(screen.chosen)
        screen.log = last_lines(path, _LOG_LINES) if self._shows_log else None

    def _refresh_gateway(self, elapsed_seconds: float) -> None:
        """Update the row of the gateway, and add its crashes to the events."""
        gateway = self.screen.gateway = self._gateway
        before = self._gateway_sample
        seen = self._gateway_sample = sample(gateway.pid) if gateway and gateway.pid else None
        self.screen.gateway_cpu_percent = None
        if before and seen and before.created == seen.created:
            used_seconds = seen.cpu_seconds - before.cpu_seconds
            self.screen.gateway_cpu_percent = 100 * used_seconds / elapsed_seconds
        for incident in self._crashes.new_incidents([GATEWAY]):
            self._events.append((monotonic_ms(incident.stamp), incident.text))

    def _assess(self) -> tuple[Health, Load]:
        paths = self._cluster.paths
        state = self._state
        # A change gets the earliest time at which it can have happened, so that it is listed
        # before the election that it has caused.
        since_ms, self._asked_ms = self._asked_ms, time.monotonic() * 1_000
        view = observe(paths, state, self._prober)
        self._answering = list(view.statuses)
        self._gateway = read_status(paths, state)
        health = view.assess(gateway_problem=problem_of(self._gateway))
        self._history.add(since_ms, health)
        for line in self._history.take(since_ms):
            self._events.append((line.t_ms, line.text))
            if line.t_ms > self._done_ms:
                self.screen.message = ""
        return health, self._meter.measure(view.reported, health)

    def move(self, by: int) -> None:
        """Choose another node."""
        names = [node.id for node in self.screen.health.nodes]
        if self.screen.gateway is not None:
            names.append(GATEWAY)
        at = names.index(self.screen.chosen) if self.screen.chosen in names else 0
        self.screen.chosen = names[(at + by) % len(names)]

    def press(self, key: str) -> None:
        """Carry out a key for the chosen node."""
        if key == "?" or self.screen.shows_help:
            self.screen.shows_help = not self.screen.shows_help  # Any key closes it.
            return
        if key == "l":
            self._shows_log = not self._shows_log
            return
        name = self.screen.chosen
        cluster = self._cluster
        actions: dict[str, tuple[str, Callable[[], object]]] = {
            "k": (f"kill {name}", lambda: cluster.kill(name)),
            "s": (f"start {name}", lambda: process_control.start(cluster.paths, [name])),
            "p": (f"pause {name}", lambda: cluster.pause(name)),
            "r": (f"resume {name}", lambda: cluster.resume(name)),
            "i": (f"isolate {name}", lambda: cluster.isolate(name)),
            "h": ("heal", cluster.heal),
            "t": (f"transfer {name}", lambda: self._transfer(name)),
        }
        if name == GATEWAY and key in {"i", "t"}:
            self.screen.message = "this key applies only to nodes"
        elif key in actions:
            threading.Thread(target=self._carry_out, args=actions[key], daemon=True).start()

    def _transfer(self, name: str) -> None:
        with begin(self._cluster.paths, "transfer") as operation:
            operation.transfer([name])

    def _carry_out(self, words: str, action: Callable[[], object]) -> None:
        self._done_ms = float("inf")
        self.screen.message = f"{words} ..."
        try:
            action()
        except OrchestratorError as error:
            self.screen.message = f"{words}: {error.message}"
        else:
            self.screen.message = f"{words}: done"
        self._done_ms = time.monotonic() * 1_000

    def _follow_usage(self) -> None:
        pause_seconds = 0.0
        while not self._closed.wait(pause_seconds):
            began = time.monotonic()
            state = self._state
            places = endpoints(state)
            with closing(prober_of(self._cluster.paths, state)) as prober:
                self.screen.usage = collect(prober, partial(self._answering_of, places))
            pause_seconds = max(REFRESH_SECONDS, (time.monotonic() - began) * _USAGE_PAUSE)

    def _answering_of(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if name in self._answering]

    def _listen(self) -> None:
        """Collect the elections as sentences."""
        elections = Elections()
        queue = EventQueue()
        while not self._closed.is_set():
            state = self._state
            names = [node.name for node in state.nodes]
            ports = [node.events for node in state.nodes]
            for event in subscribe(ports, _KEY_MS, key=owner_key_file(self._cluster.paths, state)):
                if event is not None:
                    queue.add(event)
                for due in queue.take(time.monotonic() * 1_000 - HOLD_MS):
                    if won := elections.add(due):
                        self._events += [(won.won_ms, text) for text in explain(won, names)[:2]]
                if self._closed.is_set() or self._needs_new_connections(state):
                    break


def run(cluster: Cluster) -> None:
    """Show the cluster until `q` is pressed."""
    with closing(Monitor(cluster)) as monitor:
        curses.wrapper(_loop, monitor)


def _loop(window: curses.window, monitor: Monitor) -> None:
    curses.curs_set(0)
    styles = _styles()
    window.timeout(_KEY_MS)
    due = 0.0
    while True:
        key = window.getch()
        if key == ord("q") or (key == _ESCAPE and not monitor.screen.shows_help):
            return
        if key in {curses.KEY_UP, curses.KEY_DOWN}:
            monitor.move(-1 if key == curses.KEY_UP else 1)
        elif 0 < key < 128:
            monitor.press(chr(key))
        elif key == -1 and time.monotonic() < due:
            continue
        if time.monotonic() >= due:
            monitor.refresh()
            due = time.monotonic() + REFRESH_SECONDS
        _draw(window, monitor.screen, styles)


def _styles() -> dict[str, int]:
    """Return the attributes of the styles; without colours, letters and signs still tell all."""
    found = {"bold": curses.A_BOLD, "dim": curses.A_DIM}
    if curses.has_colors():
        curses.use_default_colors()
        for number, (name, colour) in enumerate(_STYLES.items(), 1):
            curses.init_pair(number, colour, -1)
            found[name] = curses.color_pair(number)
    found["leader"] = found.get("leader", 0) | curses.A_BOLD
    return found


def _draw(window: curses.window, screen: Screen, styles: dict[str, int]) -> None:
    height, width = window.getmaxyx()
    window.erase()
    for row, part in enumerate(screen.lines(width - 1, height)):
        text = "".join(letter if letter.isprintable() else "?" for letter in part.text)
        marking = curses.A_REVERSE if part.is_chosen else 0
        with suppress(curses.error):  # Wide characters may reach beyond the screen.
            window.addstr(row, 0, text, styles.get(part.style, 0) | marking)
    window.refresh()
