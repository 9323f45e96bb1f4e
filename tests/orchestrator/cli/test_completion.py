"""Tab completion, also in real shells."""

import json
import os
import pty
import select
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from orchestrator.cli.dispatch import run
from tests.support.paths import ROOT
from tests.support.programs import PYTHON_SHEBANG, program
from tests.support.shell import BOUND_S, Shell, cluster_in

pytestmark = pytest.mark.processes
PROGRAM = """{shebang}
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
OTHER_WORDS = [
    ("set --if-a\t", ["set", "--if-absent"]),
    ("snap\trestore mon\t", ["snapshot", "restore", "monday's $1;*.snapshot"]),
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
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("completion"), "base_port: auto\nnodes: 2\n") as shell:
        for key in ("user:ada", "user:bob", "other", "odd\nkey", *(key for _, key in ODD_KEYS)):
            assert shell("set", "--", key, "1")[0] == 0
        (shell.folder / "my folder").mkdir()
        for name in ("c-file", "monday's $1;*.snapshot", "my folder/inner.yaml", "my file"):
            (shell.folder / name).touch()
        script = shell.folder / "raftcache"
        script.write_text(PROGRAM.format(shebang=PYTHON_SHEBANG))
        script.chmod(0o755)
        yield shell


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
def test_completed_keys_and_paths_reach_the_program_unchanged(shell: Shell, name: str) -> None:
    program(name, "system")
    with terminal_with(name, shell) as terminal:
        assert arguments_of(terminal, f"{SHELLS[name][1]}; raftcache ready") == ["ready"]
        for typed, key in ODD_KEYS:
            expected = ["get", *["--"] * key.startswith("-"), key]
            assert arguments_of(terminal, f"raftcache get {typed}\t") == expected
        for typed, expected in OTHER_WORDS:
            assert arguments_of(terminal, f"raftcache {typed}") == expected


FILES, FOLDERS = 3, 4


@pytest.mark.parametrize(
    ("line", "offered", "exit_code"),
    [
        ("kill n", ["n1", "n2"], 0),
        ("get o", ["other"], 0),
        ("get user:", ["user:ada", "user:bob"], 0),
        ("get nothing", [], 0),
        ("set --if", ["--if-absent", "--if-rev"], 0),
        ("wrong", [], 0),
        ("snapshot re", ["restore"], 0),
        ("snapshot save ", [], FILES),
        ("snapshot --from n1 --force save ", [], FILES),
        ("snapshot save a --from n", ["n1", "n2"], 0),
        ("chaos ", ["run", "play", "repair", "list", "show"], 0),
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
