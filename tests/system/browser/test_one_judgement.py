"""Under random faults, `status`, `top`, the live page and the report show what was injected.

The expectation is derived from the faults alone. Nothing is assumed about how soon it is shown.
"""

import json
import os
import random
import re
import signal
import time
from collections import Counter
from contextlib import ExitStack, closing
from itertools import islice, product
from typing import NamedTuple

import pytest

from orchestrator.cli.commands.top.terminal import Monitor
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.supervision.supervisor import Supervisor
from orchestrator.verification.chaos.injection.faults import FaultInjector
from orchestrator.verification.chaos.reporting.event_log import EventLog
from orchestrator.verification.chaos.reporting.html_report import faults_of_report
from orchestrator.verification.chaos.scenario import ScheduledStep, Step
from orchestrator.verification.report.report import Run, render
from tests.support.effort import scaled
from tests.support.shell import SMALL_LOG, Shell, cluster_in
from tests.support.waiting import BOUND_S, wait_until

from .page import LivePage

pytestmark = pytest.mark.processes

SEED = 3
NODES = ["n1", "n2", "n3", "n4", "n5"]
QUORUM = 3
YAML = """\
base_port: auto
nodes: 5
gateway: {http: auto}
chaos: {enabled: true}
raft: {election_timeout: 1s-2s}
"""
EFFECTS = {"kill": "down", "stop": "down", "pause": "paused"}
READ_PAGE = """() => ({
  ...document.querySelector("[data-verdict]").dataset,
  nodes: [...document.querySelectorAll("#ring [data-node]")].map((node) => ({ ...node.dataset })),
  history: [...document.querySelectorAll("[data-what]:not(.incident)")]
    .map((line) => line.textContent),
})"""


class Shown(NamedTuple):
    """The state of the cluster as one of the observers shows it."""

    verdict: str
    may_fail: int | None
    conditions: dict[str, str]
    leader: str | None = None


class Faults:
    """The faults that are in effect."""

    def __init__(self):
        self.processes = {}
        self.cuts = set()

    def expected(self):
        alive = [name for name in NODES if name not in self.processes]
        sides = {one: sum((one, other) not in self.cuts for other in alive) for one in alive}
        largest = max(sides.values())
        if largest < QUORUM:
            lost = "behind" if largest == len(alive) else "cut off"
            return Shown("no quorum", 0, dict.fromkeys(alive, lost) | self.processes)
        conditions = {one: "ready" if size == largest else "cut off" for one, size in sides.items()}
        verdict = "degraded" if self.processes or self.cuts else "ok"
        return Shown(verdict, largest - QUORUM, conditions | self.processes)

    def draw(self, kind, leader, rng):
        """Return a step, which hits the leader half of the time, and its line in the history."""
        alive = [name for name in NODES if name not in self.processes]
        node = leader if leader and rng.random() < 0.5 else rng.choice(alive)
        action, _, direction = kind.partition(" ")
        if action in EFFECTS:
            self.processes[node] = EFFECTS[action]
            words = "is paused" if action == "pause" else "was "
            return Step(line=1, action=action, selector=node), f"{node} {words}"
        side = {node, *rng.sample(NODES, action == "partition")}
        rest = set(NODES) - side
        self.cuts |= {*product(side, rest), *product(rest, side)}
        groups = "|".join(",".join(sorted(group)) for group in (side, rest))
        selector = groups if action == "partition" else node
        return Step(line=1, action=action, selector=selector, direction=direction), " cut"


def of_text(text, verdict):
    """Read the table and the verdict of `status` or `top`."""
    words = "ready|behind|no leader|cut off|paused|killed|stopped"
    rows = dict(re.findall(rf"^[> ]*(n\d) .*?\b({words})\b", text, re.MULTILINE))
    rows = {name: word.replace("no leader", "behind") for name, word in rows.items()}
    conditions = {name: re.sub("killed|stopped", "down", word) for name, word in rows.items()}
    found = re.search(rf"^{verdict}(?:(n\d) leads in term)?", text, re.MULTILINE)
    none = "one more failure would stop|requests are not served: "
    spare = re.search(rf"^(?:(\d) nodes? may fail|{none})", text, re.MULTILINE)
    return Shown(found[1], spare and int(spare[1] or 0), conditions, found[2])


class Observers:
    """The four ways to look at a cluster."""

    def __init__(self, shell, page, top, events):
        self._shell, self._page, self._top, self._events = shell, page, top, events
        self._began_ms = time.monotonic() * 1_000

    def status(self):
        code, out, _ = self._shell("status")
        shown = of_text(out, "(ok|degraded|no leader|no quorum|down|unknown): ")
        assert code == {"ok": 0, "degraded": 1}.get(shown.verdict, 69)
        return shown

    def _screen(self):
        self._top.refresh()
        return "\n".join(line.text for line in self._top.screen.lines(79, 500))

    def top(self):
        head, _, _ = self._screen().partition("\nevents\n")
        return of_text(head, r"\S+: ([a-z ]+), ")

    def page(self):
        found = self._page.tab.evaluate(READ_PAGE)
        conditions = {node["node"]: node["condition"] for node in found["nodes"]}
        may_fail = int(found["mayFail"]) if found["mayFail"] else None
        return Shown(found["verdict"], may_fail, conditions, found["leader"] or None)

    def histories(self, text):
        """Return the lines with a text, and their times, in `top` and on the page."""
        both = self._screen().splitlines(), self._page.tab.evaluate(READ_PAGE)["history"]
        return [Counter(line for line in lines if text in line) for lines in both]

    def report(self, faults):
        """Return the conditions and the leaders at the end of a report of the run so far."""
        events, now_ms = list(self._events), time.monotonic() * 1_000
        run = Run(
            title="",
            state="ok",
            sentence="",
            nodes=NODES,
            began_ms=self._began_ms,
            ended_ms=now_ms,
            operations=(),
            events=events,
            faults=list(faults_of_report(faults, now_ms)),
        )
        data = json.loads(re.search(r'id="run">(.*?)</script>', render(run), re.DOTALL)[1])
        last = {lane["node"]: lane for lane in data["roles"]}
        leaders = [name for name, lane in last.items() if lane["role"] == "leader"]
        return {name: lane["condition"] for name, lane in last.items()}, leaders


def eventually(check):
    """Repeat a check until its assertions hold; return its result."""
    outcome = None

    def holds():
        nonlocal outcome
        try:
            outcome = check()
        except AssertionError as error:
            outcome = error
        return not isinstance(outcome, AssertionError)

    try:
        wait_until(holds, "all show the same", pause_s=0.2)
    except AssertionError as timeout:
        raise outcome from timeout
    return outcome


def await_agreement(observers, injector, expected):
    """Wait until all four show what is expected; return the leader.

    Each is compared with a `status` of its own, because a busy host may hold an election.
    """

    def status():
        shown = observers.status()
        assert shown._replace(leader=None) == expected
        assert shown.conditions.get(shown.leader) == (
            None if shown.verdict == "no quorum" else "ready"
        )
        return shown

    def agrees(read):
        shown = read()
        assert shown == status(), read.__name__

    def report_agrees():
        shown = status()
        leaders = [shown.leader] if shown.leader else []
        assert observers.report(injector.faults) == (shown.conditions, leaders)
        return shown.leader

    eventually(lambda: agrees(observers.top))
    eventually(lambda: agrees(observers.page))
    return eventually(report_agrees)


@pytest.fixture
def watched(browser, tmp_path):
    """Return the observers of a cluster of five nodes, and an injector of faults."""
    shell, events = Shell(tmp_path, YAML), []
    with ExitStack() as stack:
        stack.callback(shell.end)
        page = stack.enter_context(LivePage(browser, shell.document("up")["page"]))
        cluster = Cluster.at(tmp_path / "cluster.yaml")
        top = stack.enter_context(closing(Monitor(cluster)))
        log = EventLog(events.append)
        stack.callback(log.stop)
        log.start([node.events for node in cluster.state.nodes])
        injector = FaultInjector(cluster, random.Random(SEED), record=log.add_fault, hold=log.hold)
        yield Observers(shell, page, top, events), injector


def episodes(rng):
    """Yield faults that are in effect together: one of the links, and one or two of processes."""
    links = rng.sample(["partition", "isolate", "isolate in", "isolate out"], 4)
    processes = rng.sample([["kill"], ["pause"], ["stop", "pause"], ["kill", "kill"]], 4)
    for link, others in zip(links, processes, strict=True):
        yield rng.sample([link, *others], 1 + len(others))


def test_status_top_page_and_report_show_the_injected_faults(watched):
    observers, injector = watched
    rng = random.Random(SEED)

    def is_listed(line, before):
        assert all(now - old for now, old in zip(observers.histories(line), before, strict=True))

    leader = await_agreement(observers, injector, Faults().expected())
    for kinds in islice(episodes(rng), scaled(4)):
        faults = Faults()
        for kind in kinds:
            step, line = faults.draw(kind, leader, rng)
            before = observers.histories(line)
            assert not injector.fire(ScheduledStep(0, step)).skipped
            leader = await_agreement(observers, injector, faults.expected())
            eventually(lambda line=line, before=before: is_listed(line, before))
        injector.heal(BOUND_S)
        leader = await_agreement(observers, injector, Faults().expected())


def test_the_page_names_a_crashing_or_damaged_node_and_the_command_that_helps(browser, tmp_path):
    yaml = SMALL_LOG + "base_port: auto\nnodes: 1\ngateway: {http: auto}\n"
    with cluster_in(tmp_path, yaml) as shell:
        shell.document("set", "key", "value")
        paths = Cluster.at(tmp_path / "cluster.yaml").paths
        with LivePage(browser, shell.document("up")["page"]) as page:
            killed = set()

            def crash():
                pid = Supervisor(paths).children()["n1"].pid
                if pid and pid not in killed:
                    killed.add(pid)
                    os.kill(pid, signal.SIGKILL)
                is_labelled = page.find("#ring", "crashing").count()
                return is_labelled and page.text("#next-command") == "bin/cluster logs n1"

            wait_until(crash, "the page advises to read the log")
            shell.document("up")
            page.see("#summary", "leads in term")
            shell.document("kill", "n1")
            (tmp_path / ".cluster/nodes/n1/identity").unlink()
            shell.document("start", code=78)

            page.see("#summary", "n1 is damaged")
            assert page.tab.inner_text("#next-command") == "bin/cluster recover"
            page.tab.set_viewport_size({"width": 360, "height": 740})
            assert page.tab.is_visible("#next-command")

        assert shell.document("recover", "--yes")["keys"] == 1
