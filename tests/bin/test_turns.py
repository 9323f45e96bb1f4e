"""Which slow cases CI runs in which order, and the recorded times that this depends on."""

import json
import os
import re
import shlex
import subprocess
import sys

import pytest

from orchestrator.verification.chaos.scenario import shipped
from tests.released.releases import PREVIOUS_RELEASE, RELEASES
from tests.support.paths import ROOT
from tests.support.turns import (
    JOB_LIBRARIES,
    JOB_TESTS,
    LONG_SECONDS,
    SCENARIO_TESTS,
    Stage,
    choose_stages,
    lot_of,
    required_cases,
)
from tests.support.waiting import BOUND_S
from tests.system.jobs.systems import SYSTEMS

CASES = {f"test_a.py::test_cases[{number}]": 10 for number in range(10)}
FUNCTIONS = {f"test_a.py::test_{seconds}": seconds for seconds in range(10, 60, 5)}
WORKERS = ("-p", "xdist", "-n", "2", "--dist", "loadgroup", "--no-loadscope-reorder")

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

ON_TIME, TOO_LATE = "--deadline=1", "--deadline=0"
CLOCK_AND_RELEASE = """
import os
from tests.support import turns

turns.monotonic = lambda: int(os.path.exists("late"))
turns.COMMITS[turns.RELEASES[-1]] = "release"
"""
"""A plugin. The file "late" advances the clock, and a tag stands for the last release."""

LOGGED = """
import os, pathlib, pytest

def log(event):
    with open("events", "a") as file:
        print(os.environ.get("PYTEST_XDIST_WORKER", "main"), event, file=file)

@pytest.fixture(scope="module")
def shared():
    log("up")
    yield
    log("down")

@pytest.fixture(autouse=True)
def started(request):
    log(request.node.nodeid)

def test_quick(shared): pass

@pytest.mark.parametrize("case", ["a", "b c", "it's"])
def test_shared(shared, case): pass

@pytest.mark.slow
@pytest.mark.parametrize("case", range(3))
def test_single(case): pass
"""
FILES = ("other", "selected", "edited")
SLOW = {
    f"tests/test_{file}.py::test_{name}": seconds
    for seconds, file in zip((30, 20, 10), FILES, strict=True)
    for name in ("shared[a]", "shared[b c]", "shared[it's]", "single[0]", "single[1]", "single[2]")
}
STAGES = choose_stages(SLOW, RELEASES[-1], {"tests/test_edited.py"}, {"tests/test_selected.py"})
OPTIONAL = {case for case, stage in STAGES.items() if stage != Stage.REQUIRED}
ALL = {*SLOW, *(f"tests/test_{file}.py::test_quick" for file in FILES)}

with_and_without_workers = pytest.mark.parametrize(
    "workers", [(), WORKERS], ids=["alone", "parallel"]
)


def test_each_release_draws_one_required_case_of_a_parametrized_function():
    turns = [required_cases(CASES | FUNCTIONS, release) for release in range(100)]

    assert {len(turn) for turn in turns} == {1}
    assert set().union(*turns) == set(CASES)


def test_a_function_without_parameters_is_required_unless_it_is_long():
    slow = {"short": LONG_SECONDS - 0.1, "long": LONG_SECONDS}

    assert required_cases(slow, "release") == {"short"}


def test_the_cases_with_the_previous_release_always_run():
    previous = {
        "tests/released/test_a.py::test_go_back",
        f"tests/released/test_a.py::test_a[{RELEASES[-1]}-c]",
        *(f"tests/released/test_a.py::test_a[{PREVIOUS_RELEASE}-{case}]" for case in "ab"),
        *(f"tests/system/test_a.py::test_a[{case}-{PREVIOUS_RELEASE}]" for case in "ab"),
    }
    older = {case.replace(PREVIOUS_RELEASE, RELEASES[0]) for case in previous}

    assert required_cases(dict.fromkeys(previous | older, 100), "release") == previous


def test_a_case_that_names_a_job_library_always_runs():
    named = {"test_a.py::test_celery_goes_on", "test_a.py::test_a[rq]", "test_a.py::test_a[taskiq]"}

    assert required_cases(dict.fromkeys({*named, "test_a.py::test_irq"}, 100), "release") == named


@pytest.mark.processes
def test_the_real_cases_of_all_job_libraries_and_shipped_scenarios_always_run():
    output = run_pytest(
        ROOT, "--collect-only", "-q", "-ptimeout", "-pno:cacheprovider", JOB_TESTS, SCENARIO_TESTS
    )
    cases = re.findall(r"^tests/\S+::.+", output, re.MULTILINE)

    def parameters_in(file):
        return {case.partition("[")[2].removesuffix("]") for case in cases if file in case}

    assert parameters_in("test_failovers.py") >= JOB_LIBRARIES >= set(SYSTEMS)
    assert parameters_in(SCENARIO_TESTS) >= set(shipped())
    assert required_cases(dict.fromkeys(cases, 100), "release") == set(cases)


def test_the_order_of_the_cases_does_not_change_the_draw():
    assert required_cases(CASES, "release") == required_cases(
        dict(reversed(CASES.items())), "release"
    )


def test_changes_keep_the_required_cases_and_decide_the_stage_of_the_others():
    required = required_cases(SLOW, RELEASES[-1])
    expected = {"other": Stage.OTHER, "selected": Stage.SELECTED, "edited": Stage.REQUIRED}

    for file, stage in expected.items():
        cases = {case for case in SLOW if f"test_{file}.py" in case}
        assert {STAGES[case] for case in cases & required} == {Stage.REQUIRED}
        assert {STAGES[case] for case in cases - required} == {stage}


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


def run_pytest(folder, *options, code=0):
    # In the shared temporary folder, pytest would delete the files of earlier runs, which is slow.
    command = [sys.executable, "-m", "pytest", f"--basetemp={folder}.temporary"]
    command += ["--disable-plugin-autoload", *options]
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, check=False, timeout=BOUND_S
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


class Project:
    """A repository with a release, and a later commit that edits a test file and a module."""

    def __init__(self, folder):
        self.folder = folder
        write(folder, {f"tests/test_{file}.py": LOGGED for file in FILES})
        self.commit(
            {
                ".gitignore": "events\nlate\n__pycache__",
                "pytest.ini": "[pytest]\nmarkers = slow",
                "fakes.py": CLOCK_AND_RELEASE,
                "tests/durations.json": json.dumps(SLOW),
            }
        )
        self.git("tag release")
        self.commit({"selected.py": "", "tests/test_edited.py": f"{LOGGED}# edited"})

    def git(self, command):
        author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
        subprocess.run(["git", *author, *command.split()], cwd=self.folder, check=True)

    def commit(self, files):
        write(self.folder, files)
        for command in ("init --quiet", "add .", "commit --quiet --message change"):
            self.git(command)

    def run(self, *options, code=0):
        (self.folder / "events").write_text("")
        plugins = [f"-ptests.support.{name}" for name in ("durations", "shuffle", "skips", "turns")]
        return run_pytest(self.folder, *plugins, "-pfakes", *options, code=code)

    def events(self):
        """Return what each process has done in the last run."""
        events = {}
        for line in (self.folder / "events").read_text().splitlines():
            worker, _, event = line.partition(" ")
            events.setdefault(worker, []).append(event)
        return list(events.values())

    def count(self, event):
        return sum(events.count(event) for events in self.events())

    def started(self):
        return {event for events in self.events() for event in events} & ALL


@pytest.fixture
def project(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)  # In a hook of Git, they name the project's repository.
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return Project(tmp_path)


def left_in(output):
    """Return the arguments of the command that runs the cases that are left."""
    command = re.search(r"^bin/test (.*\\\n)*.*", output, re.MULTILINE)[0]
    return shlex.split(command.replace("\\\n", ""))[1:]


def place_of(case):
    stage = STAGES.get(case, Stage.REQUIRED)
    group = case if "single" in case else case.partition("::")[0]
    return stage, lot_of(group, RELEASES[-1]) if case in OPTIONAL else 0


@pytest.mark.processes
@with_and_without_workers
def test_with_enough_time_all_cases_run_by_stage_and_lot(project, workers):
    output = project.run(ON_TIME, *workers)

    assert project.started() == ALL
    assert "left for lack of time: 0" in output
    for events in project.events():
        places = [place_of(event) for event in events if event in ALL]
        assert places == sorted(places)
    assert project.count("up") == project.count("down") <= 5  # once for each file and stage


@pytest.mark.processes
def test_workers_start_the_longest_required_cases_first(project):
    project.run(ON_TIME, *WORKERS, "-n1")

    seconds = [SLOW[event] for event in project.events()[0] if "single" in event]
    assert seconds[:5] == [30, 20, 10, 10, 10]


@pytest.mark.processes
@with_and_without_workers
def test_after_the_deadline_only_required_cases_start_and_the_others_are_named(project, workers):
    output = project.run(TOO_LATE, "--no-skips", "--record-durations", *workers)

    assert project.started() == ALL - OPTIONAL
    assert project.count("up") == project.count("down") == len(FILES)
    assert f"{len(ALL - OPTIONAL)} passed, {len(OPTIONAL)} left in" in output
    recorded = json.loads((project.folder / "tests/durations.json").read_text())
    assert all(recorded[case] == SLOW[case] for case in OPTIONAL)

    project.run(*left_in(output))

    assert project.started() == OPTIONAL


@pytest.mark.processes
@with_and_without_workers
def test_a_case_that_is_left_tears_down_its_shared_fixture_and_hides_no_failure(project, workers):
    first, second = (case for case in SLOW if case in OPTIONAL and "other.py::test_shared" in case)
    hook = f"""
import pathlib

def pytest_runtest_call(item):
    if item.nodeid == {first!r}:
        pathlib.Path("late").touch()
        item.parent.addfinalizer(lambda: 1 / 0)
        raise AssertionError
"""
    project.commit({"conftest.py": hook})

    output = project.run(ON_TIME, *workers, code=1)

    assert second in left_in(output)
    assert project.started() == ALL - set(left_in(output))
    assert project.count("up") == project.count("down")
    assert re.search(r"1 failed, \d+ passed, 1 error, \d+ left in", output)


@pytest.mark.processes
def test_a_new_commit_does_not_draw_again(project):
    project.run(ON_TIME)
    before = project.events()

    project.commit({"README.md": ""})
    project.run(ON_TIME)

    assert project.events() == before


@pytest.mark.processes
def test_a_budget_is_refused_if_git_does_not_know_the_release(project):
    project.git("tag --delete release")

    output = project.run(ON_TIME, *WORKERS, code=pytest.ExitCode.USAGE_ERROR)

    assert f"the changes since release {RELEASES[-1]} are unknown" in output


@pytest.mark.processes
@pytest.mark.parametrize("options", [["--shuffle=1"], WORKERS[:-1], [*WORKERS, "--dist=loadfile"]])
def test_a_budget_is_refused_with_another_order(project, options):
    output = project.run(ON_TIME, *options, code=pytest.ExitCode.USAGE_ERROR)

    assert "a budget has its own order" in output


def times(names, seconds):
    return {f"tests/test_a.py::test_{name}": seconds for name in names}


def run_suite(folder, recorded, *options):
    """Return the output of a run, and the recorded times after it."""
    files = {
        "pytest.ini": "[pytest]",
        "conftest.py": FIXED_TIMES,
        "tests/test_a.py": SUITE,
        "tests/test_b.py": "def test_other(): pass",
        "tests/durations.json": json.dumps(recorded),
    }
    write(folder, files)
    plugins = [f"-ptests.support.{name}" for name in ("durations", "selection", "turns")]
    output = run_pytest(folder, *plugins, *options)
    return output, json.loads((folder / "tests/durations.json").read_text())


def passed(output):
    return set(re.findall(r"PASSED \S+::test_(\S+)", output))


@pytest.mark.processes
def test_without_options_all_cases_run_and_no_time_is_recorded(tmp_path):
    recorded = times(KNOWN, 9)

    output, after = run_suite(tmp_path, recorded, "-rp")

    assert passed(output) > set(KNOWN)
    assert after == recorded


@pytest.mark.processes
@with_and_without_workers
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
