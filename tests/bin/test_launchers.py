"""`bin/cluster` and `bin/test` on machines that are not as they should be."""

import errno
import importlib.util
import os
import shutil
import signal
import subprocess
import sys
import textwrap
import zipfile
from pathlib import Path
from types import ModuleType
from typing import BinaryIO

import pytest

from tests.support.nowhere import NOWHERE
from tests.support.paths import ROOT

BASE_PYTHON = getattr(sys, "_base_executable", sys.executable)
TOOLS = ("sh", "uname", "readlink", "cat")

pytestmark = pytest.mark.processes


class Machine:
    """A copy of the launchers with one small dependency, and a PATH of our choosing."""

    def __init__(self, folder: Path) -> None:
        self.project = folder / "project"
        self.path = folder / "path"
        self.wheels = folder / "wheels"
        for made in (self.project / "orchestrator" / "cli", self.path, self.wheels):
            made.mkdir(parents=True)
        shutil.copytree(ROOT / "bin", self.project / "bin", ignore=shutil.ignore_patterns("__*"))
        (self.project / "bin" / "constraints.txt").write_text("tiny==1.0\n")
        (self.project / "pyproject.toml").write_text(
            textwrap.dedent("""
                [project]
                dependencies = ["tiny>=1"]
                [project.optional-dependencies]
                cluster = []
                [dependency-groups]
                dev = []
            """)
        )
        (self.project / "orchestrator" / "__init__.py").touch()
        (self.project / "orchestrator" / "cli" / "__init__.py").touch()
        self.write_program()
        make_wheel(self.wheels)
        for tool in TOOLS:
            found = shutil.which(tool)
            assert found is not None
            (self.path / tool).symlink_to(found)

    def write_program(
        self, text: str = "import sys, tiny\nprint('started', *sys.argv[1:])\n"
    ) -> None:
        """Write what `bin/cluster` starts."""
        (self.project / "orchestrator" / "cli" / "__main__.py").write_text(text)

    def add_python(self, name: str = "python3", script: str | None = None) -> None:
        """Put a Python on the PATH: the real one, or a script in its place."""
        if script is None:
            script = f'exec "{BASE_PYTHON}" "$@"'
        (self.path / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.path / name).chmod(0o755)

    def environment(self, **more: str) -> dict[str, str]:
        """Return an environment in which pip sees our wheels and nothing else."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
        kept.pop("RAFTCACHE_PYTHON", None)
        return {
            **kept,
            "PATH": str(self.path),
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": str(self.wheels),
            **more,
        }

    def start(self, *arguments: str, **more: str) -> "subprocess.Popen[str]":
        """Start `bin/cluster`."""
        return subprocess.Popen(
            [self.project / "bin" / "cluster", *arguments],
            env=self.environment(**more),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, **more: str) -> tuple[int, str, str]:
        """Run `bin/cluster`; return its exit code and what it said."""
        process = self.start(*arguments, **more)
        out, err = process.communicate(timeout=120)
        return process.returncode, out, err


def make_wheel(folder: Path) -> None:
    """Make a package that pip can install without any network."""
    with zipfile.ZipFile(folder / "tiny-1.0-py3-none-any.whl", "w") as wheel:
        wheel.writestr("tiny.py", "")
        wheel.writestr(
            "tiny-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: tiny\nVersion: 1.0\n"
        )
        wheel.writestr(
            "tiny-1.0.dist-info/WHEEL",
            "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        )
        wheel.writestr("tiny-1.0.dist-info/RECORD", "")


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.fixture(scope="module")
def shared_machine(tmp_path_factory: pytest.TempPathFactory) -> Machine:
    machine = Machine(tmp_path_factory.mktemp("machine"))
    machine.add_python()
    return machine


@pytest.fixture
def ready(shared_machine: Machine) -> Machine:
    """A machine on which the first run is over. Tests may break what a next run repairs."""
    shared_machine.write_program()
    assert shared_machine.run()[0] == 0
    return shared_machine


def test_the_first_run_sets_up_and_later_ones_only_start(machine: Machine) -> None:
    """Later runs touch neither network nor bootstrap: both would fail here."""
    machine.add_python()

    code, out, err = machine.run("up", "a b")
    assert (code, out) == (0, "started up a b\n"), err
    assert "setting up .venv to run a cluster (only this once)" in err
    assert "installing tiny" in err

    shutil.rmtree(machine.wheels)
    (machine.path / "python3").unlink()
    assert machine.run("status") == (0, "started status\n", "")


def test_launcher_works_from_any_folder_and_through_a_symlink(
    ready: Machine, tmp_path: Path
) -> None:
    link = tmp_path / "elsewhere"
    link.symlink_to(ready.project / "bin" / "cluster")

    done = subprocess.run(
        [link, "ps"],
        env=ready.environment(),
        cwd="/",
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.stdout == "started ps\n"


def test_modules_in_the_working_directory_are_not_imported(ready: Machine, tmp_path: Path) -> None:
    (tmp_path / "tiny.py").write_text("raise SystemExit('the wrong module')\n")

    process = subprocess.run(
        [ready.project / "bin" / "cluster", "ps"],
        env=ready.environment(PYTHONPATH=str(tmp_path), PYTHONHOME=""),
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )

    assert process.stdout == "started ps\n"


def test_python_shim_is_skipped(machine: Machine) -> None:
    """Pyenv's shims are found on the PATH and start nothing: candidates are run."""
    machine.add_python("python3", "echo 'pyenv: version not found' >&2; exit 127")
    machine.add_python("python3.13", "exit 1")
    machine.add_python("python3.11")

    code, out, err = machine.run("up")

    assert (code, out) == (0, "started up\n"), err


def test_a_named_python_may_have_spaces_in_its_path(machine: Machine, tmp_path: Path) -> None:
    machine.add_python()
    (machine.path / "python3").rename(machine.path / "my python3")

    code, out, err = machine.run("up", RAFTCACHE_PYTHON=str(machine.path / "my python3"))

    assert (code, out) == (0, "started up\n"), err


def test_several_pythons_may_be_named(machine: Machine) -> None:
    machine.add_python("python3.12")

    code, out, err = machine.run("up", RAFTCACHE_PYTHON="python3.13 python3.12")

    assert (code, out) == (0, "started up\n"), err


def test_a_named_python_that_does_not_start_is_named_in_the_message(machine: Machine) -> None:
    machine.add_python()

    code, _, err = machine.run("up", RAFTCACHE_PYTHON="/no where/python3")

    assert code == 69
    assert "(RAFTCACHE_PYTHON=/no where/python3 starts none)" in err


@pytest.mark.parametrize("name", ['Müller\'s & 50% "x"; # $HOME', "-n\ntwo lines"])
def test_the_project_may_lie_in_any_folder(machine: Machine, name: str) -> None:
    """Under any locale: LC_ALL=C is what cron and many scripts have."""
    machine.add_python()
    machine.project = machine.project.rename(machine.project.with_name(name))

    for locale in ("C", "C.UTF-8"):
        code, out, err = machine.run("up", LC_ALL=locale)
        assert (code, out) == (0, "started up\n"), err
    assert err == "", "the second run has nothing to set up"

    done = subprocess.run(
        [f"{name}/bin/cluster", "ps"],
        cwd=machine.project.parent,
        env=machine.environment(LC_ALL="C"),
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, "started ps\n"), done.stderr


def test_a_folder_whose_name_is_not_utf_8_is_refused_in_a_sentence(machine: Machine) -> None:
    machine.add_python()
    name = os.fsdecode(b"M\xfcller")
    machine.project = machine.project.rename(machine.project.with_name(name))

    code, _, err = machine.run("up")

    assert code == 78
    assert "the project's path is not valid UTF-8" in err


def test_settings_for_other_pythons_do_not_disturb_the_first_run(
    machine: Machine, tmp_path: Path
) -> None:
    machine.add_python()
    (tmp_path / "pip.conf").write_text("[install]\nuser = true\n")

    code, out, err = machine.run(
        "up",
        LC_ALL="C",
        PIP_CONFIG_FILE=str(tmp_path / "pip.conf"),
        PYTHONDEVMODE="1",
        PYTHONHOME="/nowhere",
        PYTHONOPTIMIZE="2",
        PYTHONPATH="/nowhere",
        PYTHONUTF8="0",
        PYTHONWARNINGS="error",
    )

    assert (code, out) == (0, "started up\n"), err


def test_the_first_run_works_in_a_folder_that_was_deleted(machine: Machine, tmp_path: Path) -> None:
    machine.add_python()
    gone = tmp_path / "gone"
    gone.mkdir()
    program = "import os, sys; os.rmdir(os.getcwd()); os.execv(sys.argv[1], [sys.argv[1], 'up'])"

    done = subprocess.run(
        [sys.executable, "-c", program, machine.project / "bin" / "cluster"],
        cwd=gone,
        env=machine.environment(),
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.returncode, done.stdout) == (0, "started up\n"), done.stderr


def test_missing_python_is_reported_with_an_install_hint(machine: Machine) -> None:
    code, out, err = machine.run("up")

    assert (code, out) == (69, "")
    assert err.splitlines()[0] == (
        "bin/cluster: this needs Python 3.11 or newer (no Python found on the PATH)."
    )
    assert err.splitlines()[1].startswith("  Get one:  ")


def test_a_python_that_is_too_old_is_named_with_its_version(machine: Machine) -> None:
    machine.add_python("python3", "echo 3.9.2; exit 1")
    machine.add_python("apt-get", "exit 1")

    code, _, err = machine.run("up")

    assert code == 69
    assert "(python3 is 3.9.2)" in err
    assert "sudo apt-get install python3 python3-venv" in err


def test_an_environment_of_somebody_else_is_left_alone(machine: Machine) -> None:
    machine.add_python()
    foreign = machine.project / ".venv" / "bin"
    foreign.mkdir(parents=True)
    (foreign / "python").write_text("#!/bin/sh\n")

    code, out, err = machine.run("up")

    assert (code, out) == (78, "")
    assert "bin/cluster: .venv is there already and is not ours" in err
    assert "What helps:  mv " in err
    assert (foreign / "python").read_text() == "#!/bin/sh\n"


def test_first_run_without_a_network_reports_the_cause(machine: Machine) -> None:
    machine.add_python()

    code, out, err = machine.run(
        "up", PIP_NO_INDEX="0", PIP_FIND_LINKS="", PIP_INDEX_URL=f"http://{NOWHERE}/"
    )

    assert (code, out) == (75, "")
    assert "the first run needs the network, later ones do not" in err
    assert "Traceback" not in err
    # And once there is one, it goes on.
    assert machine.run("up")[:2] == (0, "started up\n")


def test_a_set_up_that_was_interrupted_is_made_anew(ready: Machine) -> None:
    (ready.project / ".venv" / ".raftcache-run").unlink()
    (ready.project / ".venv" / "half").touch()

    code, out, _ = ready.run("up")

    assert (code, out) == (0, "started up\n")
    assert not (ready.project / ".venv" / "half").exists()


def test_a_moved_folder_is_set_up_anew(ready: Machine) -> None:
    """Scripts in an environment hold absolute paths: a moved one is half broken."""
    moved = ready.project.with_name("moved here")
    ready.project.rename(moved)
    ready.project = moved

    code, out, err = ready.run("up")

    assert (code, out) == (0, "started up\n")
    assert "setting up .venv" in err


def test_a_python_that_was_removed_meanwhile_is_replaced(ready: Machine) -> None:
    python = ready.project / ".venv" / "bin" / "python"
    python.unlink()
    python.symlink_to("/nowhere/python3")

    assert ready.run("up")[:2] == (0, "started up\n")


def test_two_first_runs_at_once_take_turns(machine: Machine) -> None:
    machine.add_python()

    runs = [machine.start("up") for _ in range(3)]
    told = [run.communicate(timeout=120) for run in runs]

    assert [run.returncode for run in runs] == [0, 0, 0], told
    assert sum("setting up .venv" in err for _, err in told) == 1


def test_newer_mtime_alone_causes_no_reinstall(ready: Machine) -> None:
    """A fresh checkout touches every file; what they say is what counts."""
    later = (ready.project / ".venv" / ".raftcache-run").stat().st_mtime + 10
    os.utime(ready.project / "pyproject.toml", (later, later))

    assert ready.run("up") == (0, "started up\n", "")


def test_changed_pin_is_installed_into_the_existing_environment(ready: Machine) -> None:
    constraints = ready.project / "bin" / "constraints.txt"
    constraints.write_text("tiny==1.0\n# another line\n")
    later = (ready.project / ".venv" / ".raftcache-run").stat().st_mtime + 10
    os.utime(constraints, (later, later))

    code, out, err = ready.run("up")

    assert (code, out) == (0, "started up\n")
    assert "installing tiny" in err
    assert "an environment with" not in err


@pytest.fixture
def bootstrap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The bootstrap as a module, with its environment elsewhere."""
    found = importlib.util.spec_from_file_location(
        "bootstrap_under_test", ROOT / "bin/bootstrap.py"
    )
    assert found is not None
    assert found.loader is not None
    module = importlib.util.module_from_spec(found)
    found.loader.exec_module(module)
    venv = tmp_path / ".venv"
    for name, path in {
        "VENV": venv,
        "MARKER": venv / "marker",
        "PYTHON": venv / "bin" / "python",
        "LOG": venv / "log",
    }.items():
        monkeypatch.setattr(module, name, path)
    return module


def test_the_lock_works_where_only_writable_files_are_locked(
    bootstrap: ModuleType, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As NFS has it."""

    def lock_as_nfs(file: BinaryIO, _operation: int) -> None:
        if not file.writable():
            raise OSError(errno.EBADF, "Bad file descriptor")

    monkeypatch.setattr(bootstrap.fcntl, "flock", lock_as_nfs)
    path = tmp_path / "file"
    path.write_text("as it was")

    with bootstrap.open_for_lock(path) as file:
        bootstrap.lock_or_wait(file)

    assert path.read_text() == "as it was"


def test_a_file_system_without_locks_does_not_stop_the_first_run(
    bootstrap: ModuleType,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def refuse(_file: BinaryIO, _operation: int) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(bootstrap.fcntl, "flock", refuse)
    (tmp_path / "file").touch()

    with bootstrap.open_for_lock(tmp_path / "file") as file:
        bootstrap.lock_or_wait(file)

    assert "without a lock (No locks available)" in capsys.readouterr().err


def test_a_python_that_only_its_owner_may_start_is_named(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """As when root has made .venv with a Python in its own home."""

    def refuse(_kind: str, _command: str) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    bootstrap.PYTHON.parent.mkdir(parents=True)
    bootstrap.PYTHON.symlink_to("/nowhere/python3.12")
    monkeypatch.setattr(bootstrap, "bring_up_to_date", refuse)
    monkeypatch.setattr(sys, "argv", ["bootstrap.py", "run", "bin/cluster"])

    with pytest.raises(SystemExit) as ended:
        bootstrap.main()

    assert ended.value.code == 75
    told = capsys.readouterr().err
    assert "you may not start /nowhere/python3.12" in told
    assert "RAFTCACHE_PYTHON=/usr/bin/python3 bin/cluster" in told


def test_a_command_that_starts_meanwhile_finds_the_project(bootstrap: ModuleType) -> None:
    """Another one that waited for the first run looks at the environment again."""
    site_packages = bootstrap.VENV / "lib" / "python3.11" / "site-packages"
    site_packages.mkdir(parents=True)
    path = site_packages / "raftcache-project.pth"
    path.write_text("as it was")

    with path.open() as read_by_python:
        bootstrap.add_project()

        assert read_by_python.read() == "as it was"
    assert (site_packages / path.read_text().strip()).resolve() == ROOT


def failing(words: str) -> object:
    def call(arguments: list[str], **_: object) -> "subprocess.CompletedProcess[str]":
        return subprocess.CompletedProcess(arguments, 1, stdout=words)

    return call


def test_missing_venv_module_is_reported(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(bootstrap, "call", failing("x\npython3: No module named venv\n"))
    monkeypatch.setattr(bootstrap.shutil, "which", lambda name: name == "apt-get")

    with pytest.raises(SystemExit) as ended:
        bootstrap.make_venv("bin/cluster")

    assert ended.value.code == 69
    told = capsys.readouterr().err
    assert "cannot make environments: python3: No module named venv" in told
    assert "What helps:  sudo apt-get install python3-venv python3-pip" in told


@pytest.mark.parametrize("words", ["No module named pip", "pip 20.0.1 from somewhere"])
def test_missing_pip_and_ensurepip_are_reported(
    words: str,
    bootstrap: ModuleType,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(bootstrap, "call", failing(words))

    with pytest.raises(SystemExit) as ended:
        bootstrap.pip("bin/cluster")

    assert ended.value.code == 69
    assert "has neither pip nor ensurepip" in capsys.readouterr().err


@pytest.mark.parametrize(("before", "expected"), [("", -signal.SIGINT), ("trap '' INT\n", 0)])
def test_ctrl_c_during_startup_exits_silently(ready: Machine, before: str, expected: int) -> None:
    """And where SIGINT is ignored, as under `nohup`, it stays so."""
    ready.write_program(
        "import os, signal\nos.kill(os.getpid(), signal.SIGINT)\nprint('started')\n"
    )
    script = f'{before}exec "{ready.project}/bin/cluster"'

    done = subprocess.run(
        ["sh", "-c", script],
        env=ready.environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )

    assert (done.returncode, done.stderr) == (expected, "")
    assert done.stdout == ("" if expected else "started\n")
