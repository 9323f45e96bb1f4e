"""A pytest plugin: with ``--deadline``, slow cases take turns until CI has used up its time.

A case is slow if tests/durations.json lists it. The cases run in the order of ``Stage``, and only
required cases start after the deadline. The lots depend only on the last release and the names of
the cases, so all workers agree, a run can be repeated, and a new commit does not draw again.
"""

import hashlib
import re
import shlex
from enum import IntEnum
from time import monotonic

import pytest

from tests.released.releases import COMMITS, PREVIOUS_RELEASE, RELEASES
from tests.system.jobs.systems import PROGRAMS

from .changes import GitError, find_changes, selected_tests
from .durations import PLACE, Place, file_of, group_of, read_durations

LONG_SECONDS = 5
FUNCTION_WEIGHT = 3
"""Functions without parameters and groups of tests tend to be drawn earlier, by this factor, than a
further case of a function that runs anyway."""
JOB_TESTS = "tests/system/jobs/"
JOB_LIBRARIES = {program.stem.removeprefix("with_") for program in PROGRAMS.glob("with_*")}
SCENARIO_TESTS = "tests/orchestrator/verification/chaos/test_shipped.py"
LEFT = "left"
"""The status of a case that did not start before the deadline."""


class Stage(IntEnum):
    """The parts of a run, in their order."""

    REQUIRED = 0
    """The quick and the new cases, the edited test files, and ``required_cases``."""
    SELECTED = 1
    """The other cases that the changes since the last release select."""
    OTHER = 2


def pytest_addoption(parser):
    parser.addoption(
        "--deadline",
        type=int,
        help="start only required cases once time.monotonic() has reached this; see --budget of "
        "bin/test",
    )


def pytest_configure(config):
    if config.getoption("deadline") is None:
        return
    if hasattr(config, "workerinput"):
        changes = config.workerinput["changes"]
    else:
        refuse_other_orders(config)
        changes = changes_since_release(config.rootpath)
    config.pluginmanager.register(Turns(config.getoption("deadline"), *changes))


def refuse_other_orders(config):
    if config.getoption("shuffle", None) is not None:
        raise pytest.UsageError("a budget has its own order: leave out --shuffle")
    mode = config.getoption("dist", "no")
    if mode != "no" and (mode != "loadgroup" or config.getoption("loadscopereorder")):
        raise pytest.UsageError(
            "a budget has its own order: give workers --dist loadgroup --no-loadscope-reorder"
        )


def changes_since_release(root):
    """Return the names of the edited files, and of the test files that they select."""
    release = RELEASES[-1]
    try:
        _base, files = find_changes(root, bases=[COMMITS[release]])
    except GitError as error:
        raise pytest.UsageError(
            f"a budget could leave out edited tests, because the changes since release {release} "
            f"are unknown: {error}\nUse a clone with the whole history (`git fetch --unshallow`), "
            "or run the tests without a budget."
        ) from error
    selected = {str(test.relative_to(root)) for test in selected_tests(root, files)}
    return set(map(str, files)), selected


def choose_stages(slow, release, edited, selected):
    """Return the stage of each slow case. ``slow`` has their seconds."""
    required = required_cases(slow, release)

    def stage_of(case):
        if case in required or file_of(case) in edited:
            return Stage.REQUIRED
        return Stage.SELECTED if file_of(case) in selected else Stage.OTHER

    return {case: stage_of(case) for case in slow}


def required_cases(slow, release):
    """Return the cases that run whatever has changed, among them one case of each function."""
    required = {case for case in slow if uses_previous_release(case) or is_job_or_scenario(case)}
    functions = set(map(function_of, required))
    for case in sorted(slow, key=lambda case: lot_of(case, release)):
        is_long_function = not has_parameters(case) and slow[case] >= LONG_SECONDS
        if not is_long_function and function_of(case) not in functions:
            required.add(case)
            functions.add(function_of(case))
    return required


def lot_of(name, release):
    """Return a pseudorandom number for a case or a group. Low numbers are drawn first."""
    lot = int.from_bytes(hashlib.sha256(f"{release} {name}".encode()).digest())
    return lot if has_parameters(name) else lot // FUNCTION_WEIGHT


def uses_previous_release(case):
    """Tell this from the name. A case in tests/released counts unless it names an older release."""
    return any(release in case for release in (PREVIOUS_RELEASE, RELEASES[-1])) or (
        case.startswith("tests/released/") and not any(release in case for release in RELEASES)
    )


def is_job_or_scenario(case):
    """A case in any folder counts if it names a job library."""
    words = re.findall("[a-z]+", case.lower())
    return case.startswith((JOB_TESTS, SCENARIO_TESTS)) or not JOB_LIBRARIES.isdisjoint(words)


def function_of(case):
    return case.partition("[")[0]


def has_parameters(case):
    return function_of(case) != case


class Turns:
    """Orders the cases, leaves those that are too late, and names them."""

    def __init__(self, deadline, edited, selected):
        self._deadline = deadline
        self._changes = edited, selected

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        """All workers must see the same changes, even if somebody edits a file meanwhile."""
        node.workerinput["changes"] = self._changes

    @pytest.hookimpl(trylast=True)  # Only the cases that are still selected are drawn.
    def pytest_collection_modifyitems(self, config, items):
        recorded, release = read_durations(config), RELEASES[-1]
        slow = {item.nodeid: recorded[item.nodeid] for item in items if item.nodeid in recorded}
        stages = choose_stages(slow, release, *self._changes)
        for item in items:
            stage = stages.get(item.nodeid, Stage.REQUIRED)
            lot = 0 if stage == Stage.REQUIRED else lot_of(group_of(item), release)
            item.stash[PLACE] = Place(stage, lot)
        items.sort(key=lambda item: item.stash[PLACE])

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        """A skipped case sets up nothing, but still tears down the fixtures that it shares."""
        if item.stash[PLACE].stage != Stage.REQUIRED and monotonic() >= self._deadline:
            raise TooLate("the budget is used up")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        report.is_left = call.excinfo is not None and call.excinfo.errisinstance(TooLate)
        return report

    @pytest.hookimpl(tryfirst=True)
    def pytest_report_teststatus(self, report):
        return (LEFT, "-", LEFT.upper()) if getattr(report, "is_left", False) else None

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter):
        left = sorted(report.nodeid for report in terminalreporter.stats.get(LEFT, ()))
        terminalreporter.section(f"turns since release {RELEASES[-1]}")
        terminalreporter.line(f"Slow cases that were left for lack of time: {len(left):,}")
        if left:
            terminalreporter.line("This command runs them:")
            terminalreporter.line(" \\\n  ".join(["bin/test", *map(shlex.quote, left)]))


class TooLate(pytest.skip.Exception):
    """Leaves a case."""
