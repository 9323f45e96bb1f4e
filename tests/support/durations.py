"""A pytest plugin: distributes the tests to processes, longest first, and reports their times.

``--dist loadgroup`` hands out groups of tests in the order of their collection. The times of long
tests are in tests/durations.json, which ``bin/test --all --record-durations`` writes. An outdated
file only makes the order worse.
"""

import json
from collections import Counter
from pathlib import PurePosixPath

import pytest

from .paths import ROOT

RECORDED = ROOT / "tests" / "durations.json"
RECORDED_SECONDS_MIN = 5
SLOWEST_SHOWN = 10


def pytest_addoption(parser):
    parser.addoption("--record-durations", action="store_true", help=f"write {RECORDED.name}")


def pytest_configure(config):
    config.pluginmanager.register(Report())


@pytest.hookimpl(tryfirst=True)  # xdist reads the marker in its own hook
def pytest_collection_modifyitems(config, items):
    if not hasattr(config, "workerinput"):
        return
    groups = {item: group_of(item) for item in items}
    for item, group in groups.items():
        if group != item.nodeid:
            item.add_marker(pytest.mark.xdist_group(group))
    recorded = json.loads(RECORDED.read_text())
    seconds = Counter(
        {name: time for name, time in recorded.items() if "::" not in name}  # whole files
    )
    for item, group in groups.items():
        seconds[group] += recorded.get(item.nodeid, 0)
    items.sort(key=lambda item: -(seconds[groups[item]] or is_long(item)))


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
    file = item.nodeid.partition("::")[0]
    if "package" in scopes:
        return str(PurePosixPath(file).parent)
    return file if scopes & {"module", "session"} or not is_long(item) else item.nodeid


class Report:
    """Adds up the time of each test, with the time for its fixtures."""

    def __init__(self):
        self._tests = Counter()

    def pytest_runtest_logreport(self, report):
        self._tests[report.nodeid] += report.duration

    def pytest_terminal_summary(self, terminalreporter, config):
        folders = Counter()
        for test, seconds in self._tests.items():
            folder = PurePosixPath(test.partition("::")[0]).parent
            folders["/".join(folder.parts[:3])] += seconds
        for title, rows in (
            ("time by folder", folders.most_common()),
            ("slowest tests", self._tests.most_common(SLOWEST_SHOWN)),
        ):
            if rows:
                terminalreporter.section(title)
            for name, seconds in rows:
                terminalreporter.line(f"{seconds:7.1f} s  {name}")
        if config.getoption("record_durations"):
            tests = sorted(self._tests.items())
            long = {name: round(time) for name, time in tests if time >= RECORDED_SECONDS_MIN}
            RECORDED.write_text(json.dumps(long, indent=0) + "\n")
