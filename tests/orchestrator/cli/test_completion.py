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

from orchestrator.cli.dispatch import run
from tests.support.paths import ROOT
from tests.support.programs import skip_missing
from tests.support.shell import BOUND_S, Shell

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
PATHS = [
    ("snapshot restore mon\t", ["snapshot", "restore", "monday's $1;*.snapshot"]),
    ("check my\\ fo\tin\t", ["check", "my folder/inner.yaml"]),
    ("--file=c-\t", ["--file=c-file"]),
    ("up --state my\tx", ["up", "--state", "my folder/x"]),
    ("chaos run stor\t", ["chaos", "run", "storm"]),
    ("chaos run c-f\t", ["chaos", "run", "c-file"]),
    ("watch --prefix=ot\t", ["watch", "--prefix=other"]),
    ("get mon\t", ["get", "mon"]),
]
"""What is typed, and the arguments that the program gets."""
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
    (made.folder / "my folder").mkdir()
    for name in ("c-file", "monday's $1;*.snapshot", "my folder/inner.yaml", "my file"):
        (made.folder / name).touch()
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
        skip_missing(name, "system")
    with terminal_with(name, shell) as terminal:
        assert arguments_of(terminal, f"{SHELLS[name][1]}; raftcache ready") == ["ready"]
        assert arguments_of(terminal, "raftcache snap\t") == ["snapshot"]
        assert arguments_of(terminal, "raftcache set --if-a\t") == ["set", "--if-absent"]

        passed = [arguments_of(terminal, f"raftcache get {typed}\t") for typed, _ in ODD_KEYS]

    assert passed == [["get", *["--"] * key.startswith("-"), key] for _, key in ODD_KEYS]


@pytest.mark.parametrize("name", SHELLS)
def test_paths_and_scenarios_are_completed_where_they_are_expected(shell: Shell, name: str) -> None:
    if shutil.which(name) is None:
        skip_missing(name, "system")
    with terminal_with(name, shell) as terminal:
        assert arguments_of(terminal, f"{SHELLS[name][1]}; raftcache ready") == ["ready"]

        passed = [arguments_of(terminal, f"raftcache {typed}") for typed, _ in PATHS]

    assert passed == [arguments for _, arguments in PATHS]


FILES, FOLDERS = 3, 4


@pytest.mark.parametrize(
    ("line", "offered", "exit_code"),
    [
        ("snapshot re", ["restore"], 0),
        ("snapshot save ", [], FILES),
        ("snapshot --from n1 --force save ", [], FILES),
        ("snapshot save a --from n", ["n1", "n2", "n3"], 0),
        ("chaos ", ["run", "list", "show"], 0),
        ("demo f", ["failover", "figure-8"], 0),
        ("demo --break re", ["read-quorum"], 0),
        ("run --chaos stor", ["storm"], FILES),
        ("run -- cat ", [], FILES),
        ("credentials re", ["replace", "revoke"], 0),
        ("credentials add ", [], FOLDERS),
        ("credentials add keys ", [], 0),
        ("help snap", ["snapshot"], 0),
        ("wrong ", [], 0),
        ("completion ", ["bash", "zsh", "fish"], 0),
        ("--key ", [], FILES),
        ("--key status snap", ["snapshot"], 0),
        ("--js", ["--json"], 0),
        ("set --ttl 5s ot", ["other"], 0),
        ("set --ttl=5s ot", ["other"], 0),
        ("set --ttl ot", [], 0),
        ("set other ot", [], 0),
        ("delete --prefix ot", ["other"], 0),
        ("link n1 lea", ["leader"], 0),
    ],
)
def test_completions_follow_from_the_declaration_of_the_argument(
    shell: Shell, capsys: pytest.CaptureFixture[str], line: str, offered: list[str], exit_code: int
) -> None:
    words = ["--file", shell.folder / "cluster.yaml", *line.split(" ")]

    code = run(["completion", "words", "--", *(f"={word}" for word in words)])

    assert (capsys.readouterr().out.splitlines(), code) == (offered, exit_code)
