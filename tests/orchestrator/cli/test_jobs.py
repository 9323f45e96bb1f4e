"""`lock` and `run` with real commands, signals and terminals."""

import os
import pty
import select
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from raftcache.client import Client
from raftcache.client.recipes import Lock
from raftcache.common.system.process_state import identify, sample
from tests.support.paths import ROOT
from tests.support.shell import BOUND_S, Shell, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

FAMILY = """
import os, signal, subprocess, sys, time
from pathlib import Path

def start(name, *words, **options):
    child = subprocess.Popen(["sleep", "1000"], **options)
    Path(name).write_text(str(child.pid))

start("child")
start("session", start_new_session=True)
start("group", process_group=0)
start("nameless", env={}, start_new_session=True)
if not os.fork():
    start("orphan", env={}, start_new_session=True)
    os._exit(0)
os.wait()
Path("itself").write_text(str(os.getpid()))
time.sleep(1000)
"""
"""Starts processes that leave its group, lose their parent or have no environment."""

CLEANER = """
import signal, sys, time
from pathlib import Path

def clean(*_):
    Path("cleaning").touch()
    while not Path("may end").exists(): time.sleep(0.01)
    Path("clean").touch()
    sys.exit(7)

signal.signal(signal.SIGTERM, clean)
Path("itself").touch()
while True: time.sleep(1)
"""


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    yaml = "nodes: 1\nbase_port: auto\nchaos: {enabled: true}\n"
    with cluster_in(tmp_path_factory.mktemp("c"), yaml) as shell:
        yield shell


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder in which commands run and leave their files."""
    monkeypatch.chdir(tmp_path)
    return tmp_path


def python(program: str) -> list[str]:
    return ["--", sys.executable, "-S", "-c", program]


@contextmanager
def command(
    shell, place, *words, main=("-m", "orchestrator.cli")
) -> Iterator["subprocess.Popen[str]"]:
    """Start `bin/cluster` in a process group of its own; kill it unless it has ended."""
    with subprocess.Popen(
        [sys.executable, "-P", *main, "--file", _file(shell), *words],
        cwd=place,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def _file(shell: Shell) -> str:
    return str(shell.folder / "cluster.yaml")


def wait_for(place: Path, name: str) -> None:
    wait_until((place / name).exists, f"{name} is there")


def family(place: Path) -> list[int]:
    """Return the processes that FAMILY has started, and itself."""
    itself = place / "itself"
    wait_until(lambda: itself.exists() and itself.read_text(), "the command has started them")
    return [int(path.read_text()) for path in place.iterdir() if path.suffix != ".py"]


def assert_ended(pids: list[int]) -> None:
    assert len(pids) == 6
    assert [pid for pid in pids if identify(pid)] == []


def assert_held(shell: Shell, *names: str) -> None:
    with Client.local(shell.folder, timeout=BOUND_S) as client:
        assert [Lock(client, name).acquire(timeout=0) for name in names] == [None] * len(names)


def assert_free(shell: Shell, *names: str) -> None:
    with Client.local(shell.folder, timeout=BOUND_S) as client:
        assert all(Lock(client, name).acquire(timeout=0) for name in names)


@pytest.mark.parametrize("name", ["TERM", "HUP", "INT", "QUIT", "USR1", "ALRM", "RTMIN"])
def test_any_signal_to_lock_ends_all_child_processes(shell, place, name):
    with command(shell, place, "lock", name, *python(FAMILY)) as lock:
        pids = family(place)
        lock.send_signal(signal.Signals[f"SIG{name}"])
        _, err = lock.communicate(timeout=BOUND_S)

    assert lock.returncode == 128 + signal.SIGTERM, err
    assert_ended(pids)
    assert_free(shell, name)


def test_lost_lock_ends_all_child_processes(shell: Shell, place: Path) -> None:
    with command(shell, place, "lock", "lost", "--ttl", "5s", *python(FAMILY)) as lock:
        pids = family(place)
        assert shell("pause", "n1")[0] == 0
        try:
            _, err = lock.communicate(timeout=BOUND_S)
        finally:
            assert shell("resume")[0] == 0

    assert lock.returncode == 128 + signal.SIGTERM
    assert "the lock is lost: ending" in err
    assert_ended(pids)


def test_a_lock_that_is_killed_does_not_leave_its_command(shell: Shell, place: Path) -> None:
    program = FAMILY.replace("env={}, ", "")
    with command(shell, place, "lock", "killed", "--ttl", "5s", *python(program)) as lock:
        pids = family(place)
        lock.kill()

    wait_until(lambda: not any(identify(pid) for pid in pids), "all have ended")


def test_further_signals_neither_disturb_the_clean_up_nor_free_the_lock(
    shell: Shell, place: Path
) -> None:
    with command(shell, place, "lock", "cleaning", *python(CLEANER)) as lock:
        wait_for(place, "itself")
        lock.terminate()
        wait_for(place, "cleaning")
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
            lock.send_signal(number)
        assert_held(shell, "cleaning")
        (place / "may end").touch()
        _, err = lock.communicate(timeout=BOUND_S)

    assert (lock.returncode, err) == (7, "")
    assert (place / "clean").exists()


def test_a_signal_to_the_whole_group_reaches_the_command_once(shell: Shell, place: Path) -> None:
    """`timeout` signals the group, and a second signal would interrupt the clean-up."""
    counts = (
        "import signal, time\n"
        "from pathlib import Path\n"
        "heard = []\n"
        "signal.signal(signal.SIGTERM, lambda *_: heard.append(1))\n"
        "Path('itself').touch()\n"
        "while not heard: time.sleep(0.01)\n"
        "time.sleep(0.5)\n"
        "raise SystemExit(len(heard))\n"
    )
    with command(shell, place, "lock", "group", *python(counts)) as lock:
        wait_for(place, "itself")
        os.killpg(lock.pid, signal.SIGTERM)
        lock.communicate(timeout=BOUND_S)

    assert lock.returncode == 1


WITH_SHORT_GRACE = """
from orchestrator.hosting.processes import job_cleanup
job_cleanup.GRACE_SECONDS = 0.2
from orchestrator.cli import main
raise SystemExit(main())
"""


def test_a_command_that_ignores_sigterm_is_killed(shell: Shell, place: Path) -> None:
    words = ["lock", "ignored", "--", "sh", "-c", "trap '' TERM; touch itself; sleep 1000"]
    with command(shell, place, *words, main=("-c", WITH_SHORT_GRACE)) as lock:
        wait_for(place, "itself")
        lock.terminate()
        lock.communicate(timeout=BOUND_S)

    assert lock.returncode == 128 + signal.SIGKILL


def test_scripts_run_as_from_a_shell(shell: Shell, place: Path) -> None:
    for name, first in (("plain", ""), ("wrong", "#!/no/such/interpreter\n")):
        (place / name).write_text(f'{first}echo "$1"; exit 4\n')
        (place / name).chmod(0o755)

    assert shell("lock", "l/1", "--", str(place / "plain"), "a b")[:2] == (4, "a b\n")
    code, _, err = shell("lock", "l", "--", str(place / "wrong"))
    assert (code, "wrong: can't be executed: No such file" in err) == (126, True), err


def test_background_processes_survive_a_normal_command_exit(shell: Shell, place: Path) -> None:
    """So that a deployment under a lock can start services."""
    starts = "sleep 1000 >&- 2>&- & echo $! >pid; exit 3"
    code, _, err = shell("lock", "services", "--", "sh", "-c", f"cd '{place}'; {starts}")

    left = identify(int((place / "pid").read_text()))
    assert code == 3, err
    os.kill(left.pid, signal.SIGKILL)


def test_a_lock_within_a_lock_ends_before_it(shell: Shell, place: Path) -> None:
    inner = [sys.executable, "-P", "-m", "orchestrator.cli", "--file", _file(shell), "lock", "in"]

    with command(shell, place, "lock", "out", "--", *inner, *python(CLEANER)) as lock:
        wait_for(place, "itself")
        lock.terminate()
        wait_for(place, "cleaning")
        assert_held(shell, "in", "out")
        (place / "may end").touch()
        lock.communicate(timeout=BOUND_S)

    assert lock.returncode == 7
    assert_free(shell, "in", "out")


def test_a_cluster_that_the_command_has_started_is_not_ended_with_it(
    shell: Shell, place: Path
) -> None:
    other = Shell(place, "nodes: 1\nbase_port: auto\n")
    starts = "import subprocess, sys, time\nfrom pathlib import Path\n"
    starts += "up = ['orchestrator.cli', '--file', 'cluster.yaml', 'up']\n"
    starts += "subprocess.run([sys.executable, '-P', '-m', *up], check=True)\n"
    starts += "Path('itself').touch(); time.sleep(1000)\n"
    try:
        with command(shell, place, "lock", "deployment", *python(starts)) as lock:
            wait_for(place, "itself")
            lock.terminate()
            lock.communicate(timeout=BOUND_S)

        other.status("ok")
    finally:
        other.end()


# The cluster of commands that `run` starts


def test_below_run_the_command_line_uses_the_temporary_cluster(shell: Shell, place: Path) -> None:
    assert shell("set", "a", "precious")[0] == 0
    cluster, other = typed(), typed("--file", _file(shell))
    script = f"""
        {cluster} set a temporary >&2
        {other} get a
        {other} lock l -- {cluster} get a
        cd '{place}'
        {cluster} get a
        {cluster} run --nodes 1 -- {cluster} get a
        echo "missing $?"
        {cluster} lock l -- {cluster} get a
        {cluster} down >&2
    """

    code, out, err = shell("run", "--nodes", "1", "--", "sh", "-c", script)

    expected = ["precious", "precious", "temporary", "missing", "1", "temporary"]
    assert (code, out.split()) == (0, expected), err
    assert shell("get", "a")[1] == "precious\n"


def test_the_fence_of_a_lock_is_known_only_where_its_cluster_is_used(shell: Shell) -> None:
    """A write with a fence of another cluster would be refused."""
    fence = "env | grep -c RAFTCACHE_FENCE"

    code, out, err = shell(
        "lock", "l", "--", "sh", "-c", f"{fence}; {typed()} run --nodes 1 -- {fence}"
    )

    assert (code, out.split()) == (1, ["2", "0"]), err


def test_too_long_lock_name_is_a_usage_error(shell: Shell) -> None:
    code, _, err = shell("lock", "x" * 3_000, "--", "true")

    assert code == 64
    assert "the name of the lock is too long" in err


def test_once_the_temporary_cluster_has_ended_no_other_is_taken_for_it(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTCACHE_FILE", str(shell.folder / "gone" / "cluster.yaml"))

    code, _, err = shell("set", "a", "b")

    assert code == 69
    assert "a temporary cluster that has ended" in err
    assert "unset RAFTCACHE_FILE" in err


# A terminal


class Terminal:
    """A terminal with a shell that runs one command at a time."""

    def __init__(self, folder: Path, temporary: str) -> None:
        self.temporary = temporary
        self.pid, self._master = pty.fork()
        if self.pid == 0:
            os.chdir(folder)
            os.environ.update(PYTHONPATH=str(ROOT), PS1="$ ", ENV="", TMPDIR=temporary)
            os.execvp("sh", ["sh", "-i"])  # noqa: S606 - our own arguments
        self.output = ""

    def type(self, text: str) -> None:
        os.write(self._master, text.encode())

    def read(self, expected: str) -> None:
        """Read until the terminal shows this, after what was read before."""
        while expected not in self.output:
            assert select.select([self._master], [], [], BOUND_S)[0], self.output
            self.output += os.read(self._master, 4096).decode(errors="replace")
        self.output = self.output.partition(expected)[2]

    def interrupt(self, expected: str) -> None:
        """Press Ctrl-C until the terminal shows this.

        Python does not notice one that comes just before it begins to read a line.
        """

        def shown() -> bool:
            self.type("12\x03")
            while expected not in self.output and select.select([self._master], [], [], 1.0)[0]:
                self.output += os.read(self._master, 4096).decode(errors="replace")
            return expected in self.output

        wait_until(shown, expected)
        self.read(expected)

    def close(self) -> None:
        os.close(self._master)
        os.waitpid(self.pid, 0)


@pytest.fixture
def terminal(place: Path) -> Iterator[Terminal]:
    with tempfile.TemporaryDirectory(prefix="rct-") as temporary:
        terminal = Terminal(place, temporary)
        yield terminal
        with suppress(OSError):  # closed by the test
            terminal.close()


CONSOLE = """
import os, signal
from raftcache.client import Client
signal.signal(signal.SIGINT, lambda *_: os.write(1, b"cancelled"))
cache = Client.local(timeout=60)
while (line := input("> ")) != "end":
    print("sum", cache.incr("n", int(line)))
raise SystemExit(5)
"""
"""An interactive program; Ctrl-C cancels the line, which the terminal has forgotten then."""


def typed(*words: str) -> str:
    return " ".join(
        f"'{word}'" for word in (sys.executable, "-P", "-m", "orchestrator.cli", *words)
    )


@pytest.mark.parametrize("verb", ["run", "lock"])
def test_ctrl_c_only_cancels_the_line_of_an_interactive_program(
    shell: Shell, place: Path, terminal: Terminal, verb: str
) -> None:
    (place / "console.py").write_text(CONSOLE)
    words = ["run", "--nodes", "1"] if verb == "run" else ["--file", _file(shell), "lock", "tty"]
    terminal.type(typed(*words, "--", sys.executable, "console.py") + '; echo "code $?"\n')
    terminal.read("> ")
    for total in (1, 2):
        terminal.interrupt("cancelled")
        terminal.interrupt("cancelled")
        terminal.type("1\n")
        terminal.read(f"sum {total}")
    terminal.type("end\n")
    terminal.read("code 5")


def test_ctrl_c_lets_a_program_clean_up_whose_shell_dies_at_once(
    shell: Shell, place: Path, terminal: Terminal
) -> None:
    (place / "clean.py").write_text(CLEANER.replace("SIGTERM", "SIGINT"))
    script = f'sleep 1000 & echo $! >left; "{sys.executable}" clean.py; true'
    terminal.type(typed("--file", _file(shell), "lock", "c", "--", "sh", "-c", script))
    terminal.type('; echo "code $?"\n')
    wait_for(place, "itself")

    terminal.type("\x03")
    wait_for(place, "cleaning")
    assert_held(shell, "c")
    (place / "may end").touch()

    terminal.read("code 130")
    assert (place / "clean").exists()
    assert identify(int((place / "left").read_text())) is None


def test_ctrl_z_stops_all_of_it_until_it_continues(
    shell: Shell, place: Path, terminal: Terminal
) -> None:
    (place / "family.py").write_text(FAMILY)
    terminal.type(typed("--file", _file(shell), "lock", "z", "--", sys.executable, "family.py"))
    terminal.type("\n")
    pids = family(place)

    for _ in range(2):
        terminal.type("\x1a")
        wait_until(lambda: all(sample(pid).paused for pid in pids), "all have stopped")
        terminal.type("fg\n")
        wait_until(lambda: not any(sample(pid).paused for pid in pids), "all run again")
    terminal.type("\x03")
    wait_until(lambda: not any(identify(pid) for pid in pids), "all have ended")


def test_a_lock_that_is_lost_while_all_is_stopped_ends_the_command(
    shell: Shell, place: Path, terminal: Terminal
) -> None:
    (place / "family.py").write_text(FAMILY)
    words = ["--file", _file(shell), "lock", "z", "--ttl", "5s", "--", sys.executable, "family.py"]
    terminal.type(typed(*words) + "\n")
    pids = family(place)
    terminal.type("\x1a")
    wait_until(lambda: all(sample(pid).paused for pid in pids), "all have stopped")
    assert shell("lock", "z", "--", "true")[0] == 0, "another one gets it"

    terminal.type('fg; echo "code $?"\n')

    terminal.read("the lock is lost")
    terminal.read("code 143")
    assert_ended(pids)


@pytest.mark.parametrize("verb", ["run", "lock"])
def test_closing_the_terminal_ends_all_of_it(
    shell: Shell, place: Path, terminal: Terminal, verb: str
) -> None:
    (place / "family.py").write_text(FAMILY)
    words = ["run", "--nodes", "1"] if verb == "run" else ["--file", _file(shell), "lock", "hup"]
    terminal.type(typed(*words, "--", sys.executable, "family.py") + "\n")
    pids = family(place)

    terminal.close()

    wait_until(lambda: not any(identify(pid) for pid in pids), "all have ended")
    wait_until(lambda: not list(Path(terminal.temporary).iterdir()), "the cluster is gone, too")
    if verb == "lock":
        assert shell("lock", "hup", "--wait", "10s", "--", "true")[0] == 0
