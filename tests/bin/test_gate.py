"""The rules of a test run: selection, order, skips, hangs, ports, and failed installations."""

import re
import shutil
import subprocess
import sys
import venv
from collections import Counter
from pathlib import PurePosixPath
from unittest.mock import Mock

import pytest

from bin import gate
from tests.support.changes import Changes, GitError
from tests.support.paths import ROOT
from tests.support.users import is_root
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes

SKIPS = """
import pytest
from tests.support.programs import program

def test_missing_program():
    program("no-such-program", "system")

@pytest.mark.skipif(True, reason="mounting needs root")
def test_allowed():
    pass
"""

HANGS = """
import signal, threading, pytest

@pytest.fixture
def stuck(request):
    yield
    signal.pthread_sigmask(signal.SIG_BLOCK, request.param)
    threading.Event().wait()

@pytest.mark.parametrize("stuck", [{blocked}], indirect=True)
def test_hangs(stuck):
    threading.Event().wait()
"""

MARKED = """
import pytest
from tests.support.users import is_root

@pytest.mark.parametrize("case", range(6))
class TestAll:
    def test_short(self, case): pass

    @pytest.mark.slow
    def test_slow(self, case): pass

    @pytest.mark.processes
    @pytest.mark.feature
    def test_feature(self, case): pass

    @is_root
    @pytest.mark.feature
    def test_root(self, case): pass
"""

SHARED_PORTS = """
import os, pytest
from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.processes.ports import is_free

HOST = "127.0.0.99"  # Other tests reserve no ports at this address.
bases = []

def create_cluster():
    reservation = new_cluster.reserve_ports(HOST, [1], start=os.getpid())
    reservation.close()
    bases.append(reservation.base)

@pytest.fixture(scope="class")
def shared():
    create_cluster()

@pytest.mark.parametrize("case", range(2))
class TestShared:
    def test_reserved(self, shared, case):
        assert not is_free(HOST, bases[0])
        assert not is_free(HOST, bases[-1])
        create_cluster()  # as after a wipe

def test_released():
    assert all(is_free(HOST, base) for base in bases)
"""

PASSING_STEPS = {
    "tests/install.sh": "",
    "fakes/python3": "",
    "bin/docs": "",
    ".ci/without-root": 'exec "$@"',
    ".venv/bin/mypy": "",
    "bin/test": 'echo "$RAFTCACHE_PYTHON"',
}


def run_suite(folder, files, *options):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    plugins = ("-p", "tests.support.skips", "-p", "tests.support.durations")
    command = [
        sys.executable,
        "-m",
        "pytest",
        "--disable-plugin-autoload",
        *plugins,
        "-ra",
        *options,
    ]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, check=False, timeout=BOUND_S
    )


def collect(folder, *options, file="tests/test_a.py", text=MARKED):
    plugins = ("-p", "tests.support.selection", "-p", "tests.support.shuffle")
    done = run_suite(folder, {file: text}, *plugins, "--collect-only", "-q", *options)
    assert done.returncode == 0, done.stdout + done.stderr
    return re.findall(r"::test_(\w+)\[(\d)\]", done.stdout)


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("tests/raftcache/raft/test_a.py", {"short", "slow", "feature"}),
        ("tests/changed/test_a.py", {"short", "slow", "feature"}),
        ("tests/other/test_a.py", {"feature"}),
    ],
)
def test_the_default_and_the_remaining_run_have_every_test_once(tmp_path, file, expected):
    mirror = "--mirror=tests/changed/test_a.py"
    default = collect(tmp_path, "--selection=default", mirror, file=file)
    remaining = collect(tmp_path, "--selection=remaining", mirror, "--shuffle=1", file=file)

    assert Counter(name for name, _case in default) == dict.fromkeys(expected, 6)
    assert sorted(default + remaining) == sorted(collect(tmp_path, file=file))


def test_the_default_run_imports_no_needless_file(tmp_path):
    (tmp_path / "test_needless.py").write_text("raise ImportError")

    assert collect(tmp_path, "--selection=default")


@pytest.fixture
def run_gate(monkeypatch, capsys):
    """Run bin/test without its steps; return its output, and the files that it adds for pytest."""

    def run(arguments, changes):
        call = Mock(return_value=Mock(wait=lambda: 0))
        monkeypatch.chdir(ROOT)
        monkeypatch.setattr(sys, "argv", ["bin/test", *arguments])
        monkeypatch.setattr(gate, "start_static", lambda _: {})
        monkeypatch.setattr(gate, "find_changes", Mock(side_effect=[changes]))
        monkeypatch.setattr(gate, "call", call)
        assert gate.main() == 0
        return capsys.readouterr().out, re.findall(
            r"--mirror=(\S+)", " ".join(call.call_args[0][0])
        )

    return run


@pytest.mark.parametrize(
    ("arguments", "follows"),
    [
        ([], True),
        (["--remaining"], True),
        (["--ignore-changes"], False),
        (["--remaining", "--ignore-changes"], False),
        (["--all"], False),
        (["tests/docs"], False),
    ],
)
def test_a_run_that_follows_the_changes_names_their_tests(run_gate, arguments, follows):
    out, mirrors = run_gate(arguments, Changes("main", [PurePosixPath("bin/gate.py")]))

    assert ("tests/bin/test_gate.py" in mirrors) == follows
    assert ("differ from main:\n" in out and "  tests/bin/test_*.py (" in out) == follows


@pytest.mark.parametrize(
    ("changes", "reason"),
    [(Changes("main", []), "no file differs from main"), (GitError("no git"), "no git")],
)
def test_the_default_run_says_why_it_adds_nothing(run_gate, changes, reason):
    out, mirrors = run_gate([], changes)

    assert (reason in out, mirrors) == (True, [])


@pytest.mark.parametrize("arguments", [[], ["--all"], ["tests/docs"]])
def test_only_the_default_run_says_that_it_left_out_tests(run_gate, arguments):
    out, _ = run_gate(arguments, Changes("main", []))

    assert ("left out" in out) == (not arguments)


@pytest.mark.parametrize("seconds", [0, 600])
def test_pytest_gets_the_end_of_the_budget(run_gate, monkeypatch, seconds):
    monkeypatch.setattr(gate, "time", Mock(monotonic=lambda: 1_000.5))

    run_gate(["--remaining", "--budget", str(seconds)], Changes("main", []))

    assert f"--deadline={1_000 + seconds}" in gate.call.call_args[0][0]


@pytest.mark.parametrize("value", ["-1", "1.5", "nan", "10m", ""])
def test_a_budget_is_a_whole_number_of_seconds(value, capsys):
    with pytest.raises(SystemExit):
        gate.parse(["--remaining", f"--budget={value}"])

    assert "is not a whole number of seconds" in capsys.readouterr().err


def test_times_are_recorded_with_the_usual_seeds(run_gate, monkeypatch):
    monkeypatch.delenv("RAFTCACHE_TEST_EFFORT", raising=False)

    run_gate(["--record-durations"], Changes("main", []))

    assert gate.call.call_args.kwargs["environment"]["RAFTCACHE_TEST_EFFORT"] == "usual"


@pytest.mark.parametrize(
    "arguments", ["--budget 0", "--all --budget 1", "--full --record-durations"]
)
def test_options_that_contradict_the_mode_are_refused(arguments):
    with pytest.raises(SystemExit):
        gate.parse(arguments.split())


def test_quick_is_an_alias_of_the_default_run():
    assert gate.parse(["--quick"]) == gate.parse([])


def test_only_files_with_tests_of_completeness_are_collected_for_them():
    _, arguments = gate.parse(["--completeness", "-x"])

    assert "-m completeness" in " ".join(arguments)
    assert {str(ROOT / "tests/raftcache/test_operations.py"), "-x"} <= set(arguments)
    assert __file__ not in arguments


def test_a_seed_fixes_the_order_of_any_selection(tmp_path):
    first, second = (collect(tmp_path, f"--shuffle={seed}") for seed in (0, 1))
    without_slow = collect(tmp_path, "--shuffle=0", "-m", "not slow")

    assert first != second
    assert sorted(first) == sorted(second)
    assert without_slow == [(name, case) for name, case in first if name != "slow"]


def test_skips_name_the_installation_and_fail_only_in_strict_runs(tmp_path):
    files = {"test_a.py": SKIPS, "test_b.py": "import pytest\npytest.importorskip('absent')"}

    lenient = run_suite(tmp_path, files)
    strict = run_suite(tmp_path, files, "--no-skips", "--continue-on-collection-errors")

    assert lenient.returncode == 0
    assert "run `tests/install.sh system`" in lenient.stdout
    assert "time by folder" in lenient.stdout
    assert strict.returncode == 1
    assert "1 failed, 1 skipped, 1 error" in strict.stdout


@pytest.mark.parametrize(
    ("blocked", "exit_seconds", "message"),
    [("[]", 50, "1 failed, 1 error"), ("[signal.SIGALRM]", 3, "Timeout (0:00:03)!")],
)
def test_a_test_fails_if_it_hangs_and_then_its_teardown(tmp_path, blocked, exit_seconds, message):
    done = run_suite(
        tmp_path,
        {"test_a.py": HANGS.format(blocked=blocked)},
        *("-p", "pytest_timeout", "-p", "tests.support.hangs", "--timeout=1"),
        *("-o", f"faulthandler_timeout={exit_seconds}"),
    )

    assert done.returncode == 1
    assert message in done.stdout + done.stderr


def test_a_shared_fixture_keeps_its_ports_until_its_last_test_has_ended(tmp_path):
    done = run_suite(tmp_path, {"test_a.py": SHARED_PORTS}, "-p", "tests.support.ports")

    assert done.returncode == 0, done.stdout
    assert "3 passed" in done.stdout


def run_ci(folder, fakes, *arguments, **variables):
    """Run .ci/run with fake programs, given as shell code; return its result and their calls."""
    for name in (".ci/run", "tests/install.sh", "bin/constraints.txt"):
        (folder / name).parent.mkdir(parents=True)
        shutil.copy(ROOT / name, folder / name)
    (folder / "fakes").mkdir()
    for name, code in fakes.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f'#!/bin/sh\necho "$*" >>calls\n{code}\n')
        (folder / name).chmod(0o755)
    for name in ("cat", "dirname", "flock", "id", "mkdir", "rm", "sleep", "touch"):
        (folder / "fakes" / name).symlink_to(shutil.which(name))
    environment = {
        "PATH": str(folder / "fakes"),
        "XDG_CACHE_HOME": str(folder.parent / "cache"),
        "RAFTCACHE_TEST_RETRY_SECONDS": "0",
    }
    done = subprocess.run(
        [shutil.which("bash"), folder / ".ci/run", *arguments],
        env=environment | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    return done, (folder / "calls").read_text().splitlines()


def test_ci_fails_before_the_tests_if_an_installation_fails_three_times(tmp_path):
    fakes = {"bin/test": "", "fakes/sudo": "exit 1", "fakes/apt-get": "exit 1"}

    done, calls = run_ci(tmp_path / "clone", fakes)

    assert done.returncode == 1
    assert "'system' could not be installed" in done.stderr
    assert [call.removeprefix("apt-get ") for call in calls] == ["--version", *["update -qq"] * 3]


@pytest.mark.parametrize(
    ("program", "arguments"),
    [
        ("tests/install.sh", "''"),
        ("fakes/python3", "*"),
        ("bin/docs", "build"),
        *((".venv/bin/mypy", arguments) for arguments in ("''", "*darwin*", "*win32*")),
    ],
)
def test_ci_fails_before_the_tests_if_a_concurrent_step_fails(tmp_path, program, arguments):
    failing = {program: f'case "$*" in {arguments}) exit 7; esac'}

    done, calls = run_ci(tmp_path / "clone", PASSING_STEPS | failing)

    assert done.returncode == 7
    assert done.stderr.count(".ci/run: FAILED: ") == 1
    assert not any("--no-skips" in call for call in calls)


@pytest.mark.parametrize("arguments", [[], ["--record-durations"]])
def test_ci_runs_only_the_command_of_the_readme_without_root(tmp_path, arguments):
    _, calls = run_ci(tmp_path / "clone", PASSING_STEPS, *arguments)

    options = " ".join(["--ignore-changes", "--no-skips", *arguments])
    assert calls[-3:-1] == [f"bin/test {options}", options]
    assert re.fullmatch(rf"--remaining --budget \d+ {options}", calls[-1])


@pytest.mark.parametrize(("spent", "budgets"), [(1_000, range(1, 2_601)), (4_000, [0])])
def test_ci_takes_the_time_of_its_first_command_from_the_budget(tmp_path, spent, budgets):
    """A function replaces the first command, because only Bash itself can advance its clock."""
    start = tmp_path / "start.sh"
    start.write_text(f".ci/without-root() {{ SECONDS=$((SECONDS + {spent})); }}")

    _, calls = run_ci(tmp_path / "clone", PASSING_STEPS, BASH_ENV=str(start), SECONDS="9000")

    assert int(calls[-1].split()[2]) in budgets


def test_the_first_run_of_ci_may_not_skip_a_test_that_needs_root(tmp_path):
    options = ("-p", "tests.support.selection", "--selection=default", "--no-skips")
    files = {"tests/raftcache/raft/test_a.py": SKIPS}

    done = run_suite(tmp_path, files, *options, "-k", "test_allowed")

    assert done.returncode == 1
    assert "mark it with `is_root`" in done.stdout


@is_root
def test_ci_lends_a_clone_in_a_closed_folder_to_an_ordinary_user(tmp_path):
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("needs root for a mount namespace")
    clone = tmp_path / "my clone"
    shutil.copytree(ROOT / ".ci", clone / ".ci")
    venv.create(clone / ".venv", symlinks=True)
    subprocess.run(["git", "init", "--quiet", clone], check=True)
    (tmp_path / "private").touch()
    tmp_path.chmod(0o700)
    script = """
        id -un; ls ..; git rev-parse --show-toplevel
        touch "$PWD/new" ~/new; .venv/bin/python -c 'exit(7)'
    """

    command = [clone / ".ci/without-root", "sh", "-ec", script]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 7, done.stderr
    assert done.stdout.splitlines() == ["nobody", clone.name, str(clone)]
    assert {path.lstat().st_uid for path in tmp_path.rglob("*")} == {0}
    assert tmp_path.stat().st_mode & 0o777 == 0o700


def test_ci_installs_its_python_once_and_also_runs_without_that_python(tmp_path):
    installers = ('mkdir "$5"; exit 1', 'mkdir "$5"', "exit 1")

    failed, installed, reused = (
        run_ci(tmp_path / str(number), PASSING_STEPS | {"fakes/micromamba": installer})[0]
        for number, installer in enumerate(installers)
    )

    assert (failed.returncode, failed.stdout.split()) == (0, [])
    assert "using the host's Python" in failed.stderr
    python = str(tmp_path / "cache/raftcache-ci-python/bin/python")
    assert installed.stdout.splitlines() == reused.stdout.splitlines() == [python] * 2


def test_the_default_run_has_the_tests_that_import_a_changed_module(run_gate):
    _, added = run_gate([], Changes("main", [PurePosixPath("tests/support/changes.py")]))

    assert "tests/bin/test_gate.py" in added
