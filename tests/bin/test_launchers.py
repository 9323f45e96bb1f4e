"""`bin/cluster` and `bin/test` on unusual or broken hosts."""

import os
import shutil
import signal
import sys
import venv
from pathlib import Path

import pytest

from raftcache.common.system.lua_package import NEWEST_PYTHON
from tests.support.nowhere import NOWHERE
from tests.support.paths import ROOT

from .machine import BASE_PYTHON, Machine

pytestmark = pytest.mark.processes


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
    """A shared machine after the first run. Tests may break what the next run repairs."""
    shared_machine.write_program()
    assert shared_machine.run()[0] == 0
    return shared_machine


def test_the_first_run_installs_despite_other_settings_and_later_ones_only_start(machine, tmp_path):
    machine.use_real_pip()
    machine.require_lupa_without_a_wheel()
    machine.project = machine.project.rename(tmp_path / "Müller's & 50%")
    (tmp_path / "pip.conf").write_text("[install]\nuser = true\n")

    code, out, err = machine.run(
        "up",
        "a b",
        LC_ALL="C",
        PIP_CONFIG_FILE=str(tmp_path / "pip.conf"),
        PYTHONDEVMODE="1",
        PYTHONHOME="/nowhere",
        PYTHONOPTIMIZE="2",
        PYTHONPATH="/nowhere",
        PYTHONUTF8="0",
        PYTHONWARNINGS="error",
    )
    assert (code, out) == (0, "started up a b\n"), err
    assert "setting up .venv to run a cluster (only this once)" in err
    assert "installing tiny" in err
    assert "lupa has no wheel for this Python; continuing without it" in err

    shutil.rmtree(machine.wheels)
    (machine.path / "python3").unlink()
    assert machine.run("status") == (0, "started status\n", "")


def test_launcher_works_from_any_folder_and_through_a_symlink(
    ready: Machine, tmp_path: Path
) -> None:
    link = tmp_path / "elsewhere"
    link.symlink_to(ready.project / "bin" / "cluster")

    assert ready.run("ps", command=[link], cwd="/")[1] == "started ps\n"


def test_modules_in_the_working_directory_are_not_imported(ready: Machine, tmp_path: Path) -> None:
    (tmp_path / "tiny.py").write_text("raise SystemExit('the wrong module')\n")

    _, out, _ = ready.run("ps", cwd=tmp_path, PYTHONPATH=str(tmp_path), PYTHONHOME="")

    assert out == "started ps\n"


@pytest.mark.parametrize(
    ("name", "variable"),
    [("python3.11", ""), ("my python3", "{}/my python3"), ("python3.12", "python3.13 python3.12")],
)
def test_a_python_is_found_behind_shims_that_start_nothing(machine, name, variable):
    machine.add_python("python3", "echo 'pyenv: version not found' >&2; exit 127")
    machine.add_python("python3.13", "exit 1")
    machine.add_python(name)

    code, out, err = machine.run("up", RAFTCACHE_PYTHON=variable.format(machine.path))

    assert (code, out) == (0, "started up\n"), err


@pytest.mark.parametrize(
    ("first", "second", "chosen"),
    [
        ("has wheels", "has wheels", "python3"),
        ("too new", "has wheels", "python3.12"),
        ("free-threaded", "has wheels", "python3.12"),
        ("too new", "without pip", "python3"),
    ],
)
def test_a_python_that_can_install_all_wheels_is_preferred(machine, first, second, chosen):
    major, minor = map(int, NEWEST_PYTHON.split("."))
    usual = f"import sys; sys.version_info = ({major}, {minor}, 9); sys.abiflags = ''"
    differences = {
        "has wheels": "pass",
        "too new": f"sys.version_info = ({major}, {minor + 1}, 0)",
        "free-threaded": "sys.abiflags = 't'",
        "without pip": "sys.modules.update(pip=None, ensurepip=None)",
    }
    for name, kind in (("python3", first), ("python3.12", second)):
        machine.add_python(name, f'exec "{BASE_PYTHON}" -c "{usual}; {differences[kind]}\n$3"')

    done = machine.run(command=["sh", "-c", ". bin/launch.sh; find_python"], cwd=machine.project)

    assert done == (0, f"{chosen}\n", "")


def test_an_environment_inside_venv_may_be_created_first_and_is_kept(machine: Machine) -> None:
    """The guide to job queues creates one for Celery."""
    machine.add_python()
    nested = machine.project / ".venv" / "celery"
    venv.create(nested, symlinks=True)

    for _ in range(2):
        assert machine.run("up")[:2] == (0, "started up\n")
        assert (nested / "bin" / "python").exists()
        (machine.project / ".venv" / ".raftcache-run").unlink()


def test_a_named_python_that_does_not_start_is_named_in_the_message(machine: Machine) -> None:
    machine.add_python()

    code, _, err = machine.run("up", RAFTCACHE_PYTHON="/no where/python3")

    assert code == 69
    assert "(RAFTCACHE_PYTHON=/no where/python3 starts none)" in err


@pytest.mark.parametrize("name", ['Müller\'s & 50% "x"; # $HOME', "-n\ntwo lines"])
def test_the_project_may_be_in_any_folder(machine: Machine, name: str) -> None:
    """Also with LC_ALL=C, as under cron."""
    machine.add_python()
    machine.project = machine.project.rename(machine.project.with_name(name))

    for locale in ("C", "C.UTF-8"):
        code, out, err = machine.run("up", LC_ALL=locale)
        assert (code, out) == (0, "started up\n"), err
    assert err == "", "the second run has nothing to set up"

    done = machine.run(
        "ps", command=[f"{name}/bin/cluster"], cwd=machine.project.parent, LC_ALL="C"
    )
    assert done == (0, "started ps\n", "")


def test_a_folder_whose_name_is_not_utf_8_is_refused_in_a_sentence(machine: Machine) -> None:
    machine.add_python()
    name = os.fsdecode(b"M\xfcller")
    machine.project = machine.project.rename(machine.project.with_name(name))

    code, _, err = machine.run("up")

    assert code == 78
    assert "the project's path is not valid UTF-8" in err


def test_the_first_run_works_in_a_folder_that_was_deleted(machine: Machine, tmp_path: Path) -> None:
    machine.use_real_pip()
    gone = tmp_path / "gone"
    gone.mkdir()
    program = "import os, sys; os.rmdir(os.getcwd()); os.execv(sys.argv[1], [sys.argv[1], 'up'])"

    command = [sys.executable, "-c", program, machine.project / "bin" / "cluster"]
    code, out, err = machine.run(command=command, cwd=gone)

    assert (code, out) == (0, "started up\n"), err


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
    machine.use_real_pip()

    code, out, err = machine.run(
        "up", PIP_NO_INDEX="0", PIP_FIND_LINKS="", PIP_INDEX_URL=f"http://{NOWHERE}/"
    )

    assert (code, out) == (75, "")
    assert "the first run needs the network, later ones do not" in err
    assert "Traceback" not in err
    machine.add_python()
    assert machine.run("up")[:2] == (0, "started up\n")


def test_an_interrupted_set_up_is_repeated(ready: Machine) -> None:
    (ready.project / ".venv" / ".raftcache-run").unlink()
    (ready.project / ".venv" / "lib" / "half").touch()

    code, out, _ = ready.run("up")

    assert (code, out) == (0, "started up\n")
    assert not (ready.project / ".venv" / "lib" / "half").exists()


def test_a_python_that_was_removed_meanwhile_is_replaced(ready: Machine) -> None:
    python = ready.project / ".venv" / "bin" / "python"
    python.unlink()
    python.symlink_to("/nowhere/python3")

    assert ready.run("up")[:2] == (0, "started up\n")


def test_two_first_runs_at_once_take_turns(machine: Machine) -> None:
    machine.add_python()

    runs = [machine.start("up") for _ in range(3)]
    outputs = [run.communicate(timeout=120) for run in runs]

    assert [run.returncode for run in runs] == [0, 0, 0], outputs
    assert sum("setting up .venv" in err for _, err in outputs) == 1


def test_newer_mtime_alone_causes_no_reinstall(ready: Machine) -> None:
    """A checkout changes the times of all files."""
    later = (ready.project / ".venv" / ".raftcache-run").stat().st_mtime + 10
    os.utime(ready.project / "pyproject.toml", (later, later))

    assert ready.run("up") == (0, "started up\n", "")


@pytest.mark.parametrize("arguments", [["--help"], ["--all", "-h"]])
def test_the_help_of_the_tests_installs_nothing(machine: Machine, arguments: list[str]) -> None:
    machine.add_python()
    (machine.project / "tests").symlink_to(ROOT / "tests")

    code, out, err = machine.run(*arguments, command=[machine.project / "bin" / "test"])

    assert (code, err) == (0, "")
    assert out.startswith("usage: bin/test")
    assert not (machine.project / ".venv").exists()


@pytest.mark.parametrize(("before", "expected"), [("", -signal.SIGINT), ("trap '' INT\n", 0)])
def test_ctrl_c_during_startup_exits_silently(ready: Machine, before: str, expected: int) -> None:
    """If SIGINT is ignored, as under `nohup`, it stays ignored."""
    ready.write_program(
        "import os, signal\nos.kill(os.getpid(), signal.SIGINT)\nprint('started')\n"
    )
    script = f'{before}exec "{ready.project}/bin/cluster"'

    done = ready.run(command=["sh", "-c", script])

    assert done == (expected, "" if expected else "started\n", "")
