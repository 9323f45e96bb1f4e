"""What the tab key offers. Shells are asked through the scripts that they get."""

import json
import os
import pty
import select
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from .shell import BOUND_S, ROOT, Shell

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(shutil.which("bash") is None, reason="there is no bash"),
]
ASK = """
source <("$1" completion bash)
COMP_LINE="raftcache $2"; COMP_POINT=${#COMP_LINE}
_raftcache
printf '%s\\n' "${COMPREPLY[@]}"
"""
PROGRAM = """#!{python}
import json, sys
if sys.argv[1] == "completion":
    from orchestrator.cli import main
    sys.exit(main())
print("arguments", json.dumps(sys.argv[1:]), "end")
"""
"""Completes like the real command. Otherwise it prints the arguments that the shell has passed."""
ODD_KEYS = [
    ("a", "a b"),
    ("b", "b;echo $HOME `id` $(id) !! & | > < ( ) {1,2} [x] ? # ~ \\ ' \" é "),
    ("c", "c*"),
    ("d\\ ", "d e f"),
    ("'e ", "e it's \\ $HOME'"),
    ('"f ', 'f "$HOME" \\ `id` !x"'),
    ("g:1=", "g:1=2 3@4:5"),
    ("h@", "h@i j"),
    ("\\~", "~/k"),
    ("-- -", "-l m"),
]
"""What is typed before the tab key, and the only key that begins so."""
SHELLS = {
    "bash": (["--norc", "-i"], "source <(raftcache completion bash)"),
    "zsh": (["-f", "-i"], "autoload compinit; compinit -u -D; source <(raftcache completion zsh)"),
    "fish": (["--no-config", "-i"], "raftcache completion fish | source"),
}


def environment_of(shell: Shell) -> dict[str, str]:
    return {
        "PATH": f"{shell.folder}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "HOME": str(shell.folder),
        "LANG": "C.UTF-8",
        "TERM": "dumb",
    }


@pytest.fixture(scope="module")
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    made = Shell(tmp_path_factory.mktemp("completion"), "base_port: auto\n")
    assert made("up")[0] == 0
    for key in ("user:ada", "user:bob", "other", "odd\nkey", *(key for _, key in ODD_KEYS)):
        assert made("set", "--", key, "1")[0] == 0
    (made.folder / "c-file").touch()
    program = made.folder / "raftcache"
    program.write_text(PROGRAM.format(python=sys.executable))
    program.chmod(0o755)
    yield made
    made.end()


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("snap", ["snapshot"]),
        ("kill n", ["n1", "n2", "n3"]),
        ("kill lea", ["leader"]),
        ("get o", ["other"]),
        ("get user:", ["ada", "bob"]),
        ("set --if", ["--if-absent", "--if-rev"]),
        ("get nothing", [""]),
        ("wrong", [""]),
    ],
)
def test_bash_completion_offers_matching_words(shell: Shell, line: str, offered: list[str]) -> None:
    program = shell.folder / "raftcache"

    done = subprocess.run(
        ["bash", "-c", ASK, "bash", str(program), line],
        cwd=shell.folder,
        env=environment_of(shell),
        capture_output=True,
        text=True,
        check=True,
    )

    assert done.stdout.split("\n")[:-1] == offered


@contextmanager
def terminal_with(name: str, shell: Shell) -> Iterator[int]:
    """Run an interactive shell; yield its terminal."""
    ours, theirs = pty.openpty()
    with subprocess.Popen(
        ["setsid", "--ctty", name, *SHELLS[name][0]],
        cwd=shell.folder,
        env=environment_of(shell),
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
    ) as process:
        try:
            yield ours
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def arguments_of(terminal: int, line: str) -> list[str]:
    """Type a line, and return the arguments that the program gets."""
    os.write(terminal, f"{line}\n".encode())
    shown = b""
    while b"] end" not in shown:
        assert select.select([terminal], [], [], BOUND_S)[0], (line, shown)
        shown += os.read(terminal, 4_096)
    return json.loads(shown.partition(b"arguments ")[2].partition(b" end")[0])


@pytest.mark.parametrize("name", SHELLS)
def test_a_completed_key_reaches_the_program_unchanged(shell: Shell, name: str) -> None:
    if shutil.which(name) is None:
        pytest.skip(f"{name} is not installed: apt-get install {name}")
    with terminal_with(name, shell) as terminal:
        assert arguments_of(terminal, f"{SHELLS[name][1]}; raftcache ready") == ["ready"]
        assert arguments_of(terminal, "raftcache snap\t") == ["snapshot"]
        assert arguments_of(terminal, "raftcache set --if-a\t") == ["set", "--if-absent"]

        passed = [arguments_of(terminal, f"raftcache get {typed}\t") for typed, _ in ODD_KEYS]

    assert passed == [["get", *["--"] * key.startswith("-"), key] for _, key in ODD_KEYS]
