"""Which slow cases CI runs for a commit, and the recorded times that this depends on."""

import json
import re
import subprocess
import sys

import pytest

from tests.released.releases import RELEASES
from tests.support.durations import read_durations
from tests.support.turns import DRAWN_SECONDS, LONG_SECONDS, choose_left_out
from tests.support.waiting import BOUND_S

CASES = {f"test_a.py::test_cases[{number}]": 10 for number in range(10)}
FUNCTIONS = {f"test_a.py::test_{seconds}": seconds for seconds in range(10, 60, 5)}
WORKERS = ("-p", "xdist", "-n", "2", "--dist", "loadgroup")

SUITE = """
import pytest

@pytest.fixture(scope="module")
def shared(): pass

@pytest.mark.parametrize("case", [0, 1, 2, "new"])
def test_cases(shared, case): pass

def test_long(): pass

def test_quick(): pass

@pytest.mark.feature
def test_default(): pass

def test_skipped(): pytest.skip()
"""

FIXED_TIMES = """
import pytest

@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    report.duration = (0.99 if item.name == "test_quick" else 1) if call.when == "call" else 0
    return report
"""
KNOWN = ("cases[0]", "cases[1]", "cases[2]", "long", "default")


def chosen(slow, commit, seconds):
    return slow.keys() - choose_left_out(slow, commit, seconds)


def test_a_parametrized_function_runs_one_case_even_if_no_time_is_left():
    turns = [chosen(CASES | FUNCTIONS, commit, 0) for commit in range(100)]

    assert {len(turn) for turn in turns} == {1}
    assert set().union(*turns) == set(CASES)


def test_only_long_functions_wait_and_only_if_they_do_not_fit():
    slow = {"short": LONG_SECONDS - 0.1, "long": LONG_SECONDS}

    assert chosen(slow, "commit", LONG_SECONDS - 0.1) == {"short"}
    assert chosen(slow, "commit", LONG_SECONDS) == {"short", "long"}


def test_the_cases_with_the_previous_release_always_run():
    previous = {
        "tests/released/test_a.py::test_go_back",
        *(f"tests/released/test_a.py::test_a[{RELEASES[-1]}-{case}]" for case in "ab"),
        *(f"tests/system/test_a.py::test_a[{case}-{RELEASES[-1]}]" for case in "ab"),
    }
    older = {case.replace(RELEASES[-1], RELEASES[-2]) for case in previous}

    assert chosen(dict.fromkeys(previous | older, 100), "commit", 0) == previous


def test_turns_take_about_the_same_time_and_reach_every_case():
    slow = CASES | FUNCTIONS
    turns = [chosen(slow, commit, 100) for commit in range(100)]

    assert {sum(map(slow.get, turn)) for turn in turns} <= {105, 110}
    assert set().union(*turns) == set(slow)


def test_the_order_of_the_cases_does_not_change_a_turn():
    slow = CASES | FUNCTIONS

    assert chosen(slow, "commit", 100) == chosen(dict(reversed(slow.items())), "commit", 100)


def test_no_recorded_case_is_too_long_to_be_drawn(pytestconfig):
    assert max(read_durations(pytestconfig).values()) < DRAWN_SECONDS


def times(names, seconds):
    return {f"tests/test_a.py::test_{name}": seconds for name in names}


def run_suite(folder, recorded, *options):
    """Return the output of a run, and the recorded times after it."""
    (folder / "tests").mkdir(exist_ok=True)
    for name, text in {
        "pytest.ini": "[pytest]",
        "conftest.py": FIXED_TIMES,
        "tests/test_a.py": SUITE,
        "tests/test_b.py": "def test_other(): pass",
        "tests/durations.json": json.dumps(recorded),
    }.items():
        (folder / name).write_text(text)
    plugins = [f"-ptests.support.{name}" for name in ("durations", "selection", "turns")]
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", *plugins, *options]
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, check=False, timeout=BOUND_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout, json.loads((folder / "tests/durations.json").read_text())


def passed(output):
    return set(re.findall(r"PASSED \S+::test_(\S+)", output))


@pytest.mark.processes
def test_workers_agree_on_a_turn_with_all_quick_and_new_cases_and_count_the_rest(tmp_path):
    recorded = times(KNOWN, DRAWN_SECONDS + 1)
    options = ("--selection=remaining", "--turn=abc", "-rp")

    alone, _ = run_suite(tmp_path, recorded, *options)
    parallel, _ = run_suite(tmp_path, recorded, *options, *WORKERS)

    assert passed(alone) == passed(parallel) > {"cases[new]", "quick", "other"}
    assert len(passed(alone)) == 4
    assert all("--turn abc left out 3 of 4 slow cases" in output for output in (alone, parallel))


@pytest.mark.processes
def test_without_options_all_cases_run_and_no_time_is_recorded(tmp_path):
    recorded = times(KNOWN, DRAWN_SECONDS + 1)

    output, after = run_suite(tmp_path, recorded, "-rp")

    assert passed(output) > set(KNOWN)
    assert after == recorded


@pytest.mark.processes
@pytest.mark.parametrize("workers", [(), WORKERS], ids=["alone", "parallel"])
def test_a_partial_run_records_what_has_passed_and_drops_what_no_longer_exists(tmp_path, workers):
    kept = times(["default", "long", "skipped"], 9) | {"tests/test_b.py::test_other": 9}
    outdated = times(["cases[0]", "cases[3]", "quick"], 9) | {"tests/test_gone.py::test_a": 9}
    part = ("tests/test_a.py", "--selection=remaining", "-k", "not long")

    _, after = run_suite(tmp_path, kept | outdated, "--record-durations", *part, *workers)

    assert after == kept | times([f"cases[{case}]" for case in (0, 1, 2, "new")], 1)


@pytest.mark.processes
def test_recording_one_function_keeps_the_others_of_its_file(tmp_path):
    recorded = times(KNOWN, 9)

    _, after = run_suite(tmp_path, recorded, "--record-durations", "tests/test_a.py::test_long")

    assert after == recorded | times(["long"], 1)
