"""A pytest plugin: distributes the tests to processes, longest first, and reports their times.

``--dist loadgroup`` hands out groups of tests in the order of their collection. The times of slow
cases are in tests/durations.json, which ``bin/test --record-durations`` updates. They also decide
which cases take turns in CI (tests/support/turns.py).
"""

import json
from collections import Counter
from pathlib import PurePosixPath
from typing import NamedTuple

import pytest

RECORDED = "tests/durations.json"
RECORDED_SECONDS_MIN = 1
SLOWEST_SHOWN = 10


class Place(NamedTuple):
    """Tests with a lower place start first, however short they are. No group spans two stages."""

    stage: int = 0
    lot: int = 0


PLACE = pytest.StashKey[Place]()


def pytest_addoption(parser):
    parser.addoption("--record-durations", action="store_true", help=f"update {RECORDED}")


def pytest_configure(config):
    config.pluginmanager.register(Report())
    if config.getoption("record_durations"):
        config.pluginmanager.register(Recorder())


def read_durations(config):
    """Return the recorded seconds of each slow case."""
    return json.loads((config.rootpath / RECORDED).read_text())


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_collection_modifyitems(config, items):
    """Group and order what the other plugins have selected."""
    result = yield
    if not hasattr(config, "workerinput"):
        return result
    places = {item: item.stash.get(PLACE, Place()) for item in items}
    groups = {item: (places[item].stage, group_of(item)) for item in items}
    recorded = read_durations(config)
    seconds = Counter()
    for item, (stage, group) in groups.items():
        if group != item.nodeid:
            item.add_marker(pytest.mark.xdist_group(f"{stage:d} {group}"))
        typical_seconds = 0.5 if is_long(item) else 0.05
        seconds[stage, group] += recorded.get(item.nodeid, typical_seconds)
    items.sort(key=lambda item: (places[item], -seconds[groups[item]]))
    return result


def file_of(case):
    return case.partition("::")[0]


def is_long(item):
    return any(marker.name in {"processes", "slow"} for marker in item.iter_markers())


def group_of(item):
    """Return the name of the tests that run in one process together with this one.

    Tests that share a fixture stay together, so that it is set up once. Short tests are handed out
    by file, and long ones singly.
    """
    scopes = {
        definitions[-1].scope
        for definitions in item._fixtureinfo.name2fixturedefs.values()
        if definitions[-1].func.__module__.startswith(("tests.", "orchestrator."))
    }
    file = file_of(item.nodeid)
    if "package" in scopes:
        return str(PurePosixPath(file).parent)
    return file if scopes & {"module", "session"} or not is_long(item) else item.nodeid


class Report:
    """Adds up the time of each test, with the time for its fixtures."""

    def __init__(self):
        self._tests = Counter()

    def pytest_runtest_logreport(self, report):
        self._tests[report.nodeid] += report.duration

    def pytest_terminal_summary(self, terminalreporter):
        folders = Counter()
        for test, seconds in self._tests.items():
            folder = PurePosixPath(file_of(test)).parent
            folders["/".join(folder.parts[:3])] += seconds
        for title, rows in (
            ("time by folder", folders.most_common()),
            ("slowest tests", self._tests.most_common(SLOWEST_SHOWN)),
        ):
            if rows:
                terminalreporter.section(title)
            for name, seconds in rows:
                terminalreporter.line(f"{seconds:7.1f} s  {name}")


class Recorder:
    """Merges the times of the cases that have passed into the recorded times.

    The time for a shared fixture counts for the case that has set it up.
    """

    def __init__(self):
        self._collected = set()
        self._passed = set()
        self._seconds = Counter()

    def pytest_itemcollected(self, item):
        self._collected.add(item.nodeid)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self._collected.update(getattr(node, "workeroutput", {}).get("collected", ()))

    def pytest_runtest_logreport(self, report):
        self._seconds[report.nodeid] += report.duration
        if report.when == "call" and report.passed:
            self._passed.add(report.nodeid)

    def pytest_sessionfinish(self, session):
        config = session.config
        if hasattr(config, "workeroutput"):
            config.workeroutput["collected"] = self._collected
            return
        times = self._still_existing(config) | {case: self._seconds[case] for case in self._passed}
        slow = {
            case: round(time, 1) for case, time in times.items() if time >= RECORDED_SECONDS_MIN
        }
        (config.rootpath / RECORDED).write_text(json.dumps(slow, indent=0, sort_keys=True) + "\n")

    def _still_existing(self, config):
        """Return the recorded times, without the cases that are known to be gone."""
        names_cases = any("::" in argument for argument in config.args)
        whole_files = set() if names_cases else set(map(file_of, self._collected))
        return {
            case: seconds
            for case, seconds in read_durations(config).items()
            if (config.rootpath / file_of(case)).exists()
            if case in self._collected or file_of(case) not in whole_files
        }
