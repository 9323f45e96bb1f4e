"""After a pull, the launcher updates `.venv` with the real pip, and never destroys what works."""

import contextlib
import fcntl
import os
import shutil
import signal
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.nowhere import NOWHERE

from .machine import Machine, make_wheel

pytestmark = pytest.mark.processes

GOING_ON = "; going on with the installed versions\n"


def using(address: str) -> dict[str, str]:
    """Return the variables with which pip knows only this index."""
    index = {"PIP_INDEX_URL": f"http://{address}/", "no_proxy": "127.0.0.1"}
    return {"PIP_NO_INDEX": "0", "PIP_FIND_LINKS": "", "PIP_NO_CACHE_DIR": "1", **index}


OFFLINE = using(NOWHERE)


@contextlib.contextmanager
def broken_index(fault: str, wheels: Path) -> Iterator[tuple[dict[str, str], list[str]]]:
    """Serve the wheels with a fault. Yield the variables for pip, and the requested paths."""
    requests: list[str] = []
    ended = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requests.append(self.path)
            if fault == "silent":
                ended.wait()
                return
            body = "".join(f'<a href="/{one.name}">x</a>' for one in wheels.iterdir()).encode()
            is_wheel = self.path.endswith(".whl")
            if is_wheel:
                body = (wheels / self.path[1:]).read_bytes()
            self.send_response(503 if fault == "out of order" else 200)
            self.send_header("Content-Type", "text/html")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body[: len(body) // 2] if is_wheel else body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield using(f"127.0.0.1:{server.server_port}"), requests
        finally:
            ended.set()
            server.shutdown()


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> tuple[Machine, Path]:
    """A machine after `bin/test` has left both stamps, and a copy of its clone."""
    machine = Machine(tmp_path_factory.mktemp("machine"))
    machine.use_real_pip()
    machine.write_program("import tiny\ntiny.main()\n")
    edit(machine, "pyproject.toml", "cluster = []", 'cluster = ["lupa>=1"]')
    edit(machine, "bin/constraints.txt", "tiny==1.0", "lupa==1.0\ntiny==1.0")
    for name in ("lupa", "tiny"):
        for version in ("1.0", "2.0"):
            make_wheel(machine.wheels, name, version)
    (machine.project / "bin" / "gate.py").write_text("")
    assert machine.run(command=[machine.project / "bin" / "test"])[0] == 0
    copy = shutil.copytree(machine.project, machine.project.with_name("copy"), symlinks=True)
    return machine, copy


@pytest.fixture
def machine(installed: tuple[Machine, Path]) -> Machine:
    machine, copy = installed
    shutil.rmtree(machine.project)
    machine.project = shutil.copytree(copy, copy.with_name("project"), symlinks=True)
    return machine


def edit(machine: Machine, name: str, old: str, new: str) -> None:
    path = machine.project / name
    path.write_text(path.read_text().replace(old, new))


def pull(machine: Machine, name: str = "tiny") -> None:
    """Pin another version of a package."""
    edit(machine, "bin/constraints.txt", f"{name}==1.0", f"{name}==2.0")


def version(machine: Machine, name: str = "tiny") -> str:
    """Return the version that works without the launcher, which is how nodes are restarted."""
    code, out, err = machine.run(command=[machine.project / ".venv" / "bin" / name])
    assert code == 0, err
    return out.strip()


def assert_goes_on(done: tuple[int, str, str]) -> None:
    code, out, err = done
    assert (code, out) == (0, "1.0\n"), err
    assert err.endswith(GOING_ON)
    assert err.count("\n") == 1


def test_an_update_keeps_what_else_is_in_the_environment(machine):
    venv = machine.project / ".venv"
    kept = [next(venv.glob("lib/*/site-packages")) / "mine.py", venv / "tools"]
    for path in kept:
        path.touch()
    before = set(venv.iterdir())
    pull(machine)

    assert machine.run("get") == (0, "2.0\n", "bin/cluster: .venv is up to date now\n")

    assert machine.run("get") == (0, "2.0\n", "")
    assert all(path.exists() for path in kept)
    assert set(venv.iterdir()) == before
    activated = ["sh", "-c", ". .venv/bin/activate && tiny"]
    assert machine.run(command=activated, cwd=machine.project)[1] == "2.0\n"


def test_an_update_keeps_the_users_settings_of_the_environment(machine):
    edit(machine, ".venv/pyvenv.cfg", "site-packages = false", "site-packages = true")
    with (machine.project / ".venv/bin/activate").open("a") as script:
        script.write("export MINE=kept\n")
    pull(machine)

    assert machine.run("get")[:2] == (0, "2.0\n")

    assert "site-packages = true" in (machine.project / ".venv/pyvenv.cfg").read_text()
    activated = ["sh", "-c", ". .venv/bin/activate && echo $MINE && tiny"]
    assert machine.run(command=activated, cwd=machine.project)[1] == "kept\n2.0\n"


def test_an_update_uses_the_settings_of_pip_in_the_environment(machine):
    mine = machine.project / "my-pip.conf"
    mine.write_text(f"[global]\nfind-links = {machine.wheels}\n")
    link = machine.project / ".venv" / "pip.conf"
    link.symlink_to("../my-pip.conf")
    pull(machine)

    assert machine.run("get", PIP_CONFIG_FILE="", PIP_FIND_LINKS="")[:2] == (0, "2.0\n")

    assert link.resolve() == mine.resolve()


@pytest.mark.parametrize("folder", ["project", "moved"])
@pytest.mark.parametrize("name", ["activate", "activate.local"])
def test_an_update_does_not_write_through_a_link(machine, name, folder, tmp_path):
    mine = tmp_path / "mine.sh"
    mine.write_text("# mine\n")
    link = machine.project / ".venv" / "bin" / name
    link.unlink(missing_ok=True)
    link.symlink_to(mine)
    machine.project = machine.project.rename(machine.project.with_name(folder))
    pull(machine)

    assert machine.run("get")[:2] == (0, "2.0\n")

    assert mine.read_text() == "# mine\n"
    is_written_again = (name, folder) == ("activate", "moved")
    assert (machine.project / ".venv" / "bin" / name).is_symlink() != is_written_again


@pytest.mark.parametrize("folder", ["project", "moved here"])
def test_scripts_for_another_python_are_left_alone(machine, folder):
    scripts = {
        "system": "#!/usr/bin/python3\n",
        "other": "#!/other/.venv/bin/python\n",
        "backup": f"#!/backup{machine.project}/.venv/bin/python\n",
        "shell": "#!/bin/sh\n'''exec' '/an other/.venv/bin/python' \"$0\" \"$@\"\n' '''\n",
    }
    for name, text in scripts.items():
        (machine.project / ".venv" / "bin" / name).write_text(text)
    machine.project = machine.project.rename(machine.project.with_name(folder))
    pull(machine)

    assert machine.run("get")[:2] == (0, "2.0\n")

    assert {name: (machine.project / ".venv/bin" / name).read_text() for name in scripts} == scripts


@pytest.mark.parametrize("is_outdated", [False, True])
def test_offline_scripts_follow_each_move_of_a_clone(machine, is_outdated):
    if is_outdated:
        pull(machine)

    for name in ("other", "project", "Ada's clone", "project"):
        machine.project = machine.project.rename(machine.project.with_name(name))

        assert machine.run("status", **OFFLINE)[:2] == (0, "1.0\n")

        activated = ["sh", "-c", ". .venv/bin/activate && tiny"]
        assert machine.run(command=activated, cwd=machine.project)[1] == "1.0\n"
    assert machine.run("up")[:2] == (0, "2.0\n" if is_outdated else "1.0\n")


def test_a_copy_with_hard_links_leaves_the_original_alone(machine, tmp_path):
    original = machine.project / ".venv" / "bin" / "activate"
    original.chmod(0o444)
    before = original.read_bytes()
    copy = tmp_path / "copy"
    shutil.copytree(machine.project, copy, symlinks=True, copy_function=os.link)

    assert machine.run("status", command=[copy / "bin" / "cluster"]) == (0, "1.0\n", "")

    assert original.read_bytes() == before
    assert str(copy) in (copy / ".venv" / "bin" / "activate").read_text()


def test_a_move_to_a_path_that_python_refuses_changes_nothing(machine):
    home = machine.project
    machine.project = home.rename(home.with_name("at 21:39"))
    code, _, err = machine.run("up")
    assert (code, "PATH separator" in err) == (75, True), err

    machine.project = machine.project.rename(home)

    activated = ["sh", "-c", ". .venv/bin/activate && tiny"]
    assert machine.run(command=activated, cwd=home)[1] == "1.0\n"


def test_a_command_waits_while_another_one_follows_a_move(machine):
    machine.project = machine.project.rename(machine.project.with_name("moved"))

    with (machine.project / ".venv" / ".raftcache-venv").open("r+b") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        process = machine.start("status")
        assert "waiting" in process.stderr.readline()

    assert process.communicate()[0] == "1.0\n"
    assert version(machine) == "1.0"


def test_a_clone_that_is_renamed_back_keeps_its_settings_and_can_be_activated(machine):
    edit(machine, ".venv/pyvenv.cfg", "site-packages = false", "site-packages = true")

    for name in ("other", machine.project.name):
        machine.project = machine.project.rename(machine.project.with_name(name))
        assert machine.run("up")[0] == 0

    assert "site-packages = true" in (machine.project / ".venv/pyvenv.cfg").read_text()
    activated = ["sh", "-c", ". .venv/bin/activate && tiny"]
    assert machine.run(command=activated, cwd=machine.project)[1] == "1.0\n"


def test_an_update_keeps_all_activate_scripts_in_a_folder_with_an_apostrophe(machine):
    machine.project = machine.project.rename(machine.project.with_name("Ada's"))
    assert machine.run("up")[0] == 0
    scripts = [machine.project / ".venv/bin" / name for name in ("activate", "Activate.ps1")]
    for script in scripts:
        script.write_bytes(script.read_bytes() + b"# mine\n")
    pull(machine)

    assert machine.run("get")[:2] == (0, "2.0\n")

    assert all(script.read_bytes().endswith(b"# mine\n") for script in scripts)


def test_a_clone_whose_old_path_ends_with_the_new_one_can_be_activated(machine):
    home = machine.project
    backup = home.with_name("backup") / home.relative_to("/")
    backup.parent.mkdir(parents=True)

    for folder in (backup, home):
        machine.project = machine.project.rename(folder)
        assert machine.run("up")[0] == 0

    activated = ["sh", "-c", ". .venv/bin/activate && tiny"]
    assert machine.run(command=activated, cwd=machine.project)[1] == "1.0\n"


def test_an_update_replaces_the_packages_of_another_version_of_python(machine):
    [packages] = machine.project.glob(".venv/lib/python*")
    older = packages.rename(packages.with_name("python3.10"))
    pull(machine)

    assert machine.run("get")[:2] == (0, "2.0\n")

    assert not older.exists()


def test_an_update_keeps_the_docstring_of_a_script(machine):
    script = machine.project / ".venv" / "bin" / "mine"
    code = '"""Mine."""\nfrom __future__ import annotations\nprint(__doc__)\n'
    script.write_text(f"#!{script.with_name('python')}\n{code}")
    script.chmod(0o755)
    pull(machine)

    assert machine.run("get")[:2] == (0, "2.0\n")

    assert machine.run(command=[script]) == (0, "Mine.\n", "")


def test_offline_a_renamed_clone_goes_on_and_up_updates_it_later(machine):
    machine.project = machine.project.rename(machine.project.with_name("Müller's clone"))
    pull(machine)

    for command in ("status", "get", "get"):
        assert_goes_on(machine.run(command, **OFFLINE))
    assert version(machine) == "1.0"
    code, _, err = machine.run(command=[machine.project / "bin" / "test"], **OFFLINE)
    assert (code, err.endswith(GOING_ON)) == (0, True), err

    assert machine.run("up")[:2] == (0, "2.0\n")
    assert version(machine) == "2.0"


def test_a_renamed_clone_needs_no_index_and_its_scripts_work(machine):
    script = machine.project / ".venv" / "bin" / "mine"
    script.write_text(f"#!{script.with_name('python')}\nprint('1.0')\n")
    script.chmod(0o755)
    machine.project = machine.project.rename(machine.project.with_name("moved here"))

    assert machine.run("up", **OFFLINE)[:2] == (0, "1.0\n")

    assert machine.run("up", **OFFLINE) == (0, "1.0\n", "")
    link = machine.project / "link"
    link.symlink_to(".venv/bin/mine")
    assert machine.run(command=[link]) == (0, "1.0\n", "")


@pytest.mark.parametrize(
    ("fault", "name"), [("half a download", "tiny"), ("out of order", "lupa"), ("silent", "lupa")]
)
def test_a_broken_index_postpones_the_update_for_ten_minutes(machine, fault, name):
    pull(machine, name)

    with broken_index(fault, machine.wheels) as (variables, requests):
        assert_goes_on(machine.run("get", **variables))
        assert requests

    assert_goes_on(machine.run("get"))
    assert version(machine, name) == "1.0"
    postponed = machine.project / ".venv" / ".raftcache-postponed"
    os.utime(postponed, (0, postponed.stat().st_mtime - 600))
    assert machine.run("get")[0] == 0
    assert version(machine, name) == "2.0"


def test_urgent_commands_wait_neither_for_the_index_nor_for_another_update(machine):
    lock = machine.project / "bin" / "bootstrap.py"

    with broken_index("silent", machine.wheels) as (variables, requests), lock.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        (machine.project / "pyproject.toml").touch()
        assert machine.run("status", **variables) == (0, "1.0\n", "")
        pull(machine)
        for words in (["status"], ["logs", "n1"], ["--file", "other.yaml", "down"]):
            assert_goes_on(machine.run(*words, **variables))

    assert requests == []


def test_versions_that_are_not_allowed_are_refused_but_kept(machine):
    edit(machine, "pyproject.toml", "tiny>=1", "tiny>=2")
    pull(machine)

    code, out, err = machine.run("status", **OFFLINE)

    assert (code, out) == (75, "")
    assert ".venv is unchanged, but lacks versions that pyproject.toml requires" in err
    assert version(machine) == "1.0"
    assert machine.run("status")[:2] == (0, "2.0\n"), "a wheel at hand is not installed yet"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_update_changes_nothing(machine, number):
    """The signal arrives when pip has replaced the package, and is about to exit."""
    hook = next(machine.project.glob(".venv/lib/*/site-packages")) / "interrupt.pth"
    hook.write_text(
        "import atexit, os, sys; "
        f"'--retries' in sys.argv and atexit.register(os.killpg, 0, {number:d})\n"
    )
    pull(machine)
    own_group = "import os, sys; os.setsid(); os.execv(sys.argv[1], sys.argv[1:])"

    code, out, err = machine.run(
        "up", command=[sys.executable, "-c", own_group, machine.project / "bin" / "cluster"]
    )

    assert code in {-number, 128 + number}, err
    assert (out, version(machine)) == ("", "1.0")
    hook.unlink()
    assert machine.run("up")[:2] == (0, "2.0\n")
