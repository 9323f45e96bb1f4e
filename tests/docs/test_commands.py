"""The commands of each page do what the page says: in a clone, and with the installed package."""

import contextlib
import json
import os
import re
import shlex
import subprocess
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.hosting.config.spec import PORT_BAND
from orchestrator.hosting.processes.ports import reserve_ports
from tests.support import pages
from tests.support.effort import scaled
from tests.support.lua import needs_lua
from tests.support.macos import make_macos_python, running_imitation
from tests.support.pages import PAGES, Block, blocks, files, steps
from tests.support.paths import ROOT
from tests.support.programs import program
from tests.support.shell import run_here
from tests.support.skips import needs_linux

pytest_plugins = ["tests.support.installed"]
pytestmark = pytest.mark.processes

README = ROOT / "README.md"
SHOWN_BASE = 7400
SHOWN_PORT = re.compile(r"\b7[456]\d\d\b")
PATIENT = {"heartbeat: 50ms": "heartbeat: 100ms", "150ms-300ms": "1s-2s"}
"""Timeouts with which a busy host holds no election between two commands."""
LEFT_OUT = re.compile(r"^(bin/test|benchmarks/run)\b.*", re.MULTILINE)
"""The tests themselves, and what takes minutes."""
NEEDS_NO_SHELL = re.compile(r"(bin/cluster( +([\w.,%-]+|'[^']*'))+)? *(#.*)?")
OWN_TEST = {"http.md"}
"""Pages whose transcripts other tests compare byte by byte."""
WITH_COMMANDS = [
    page
    for page in PAGES
    if page.name not in OWN_TEST and any(block.is_run for block in blocks(page))
]

INSTALLED = [
    page for page in WITH_COMMANDS if page.name in {"README.md", "install.md"} or scaled(1) > 1
]
"""It is the same program as in a clone, so only ``bin/test --full`` repeats all pages."""
QUICK_START = {
    "README.md": [pytest.mark.feature("quick start"), pytest.mark.feature("command line")]
}


class Reader:
    """Runs the commands of a page in a folder of its own."""

    def __init__(self, folder: Path, base_port: int, *, installed: Path | None) -> None:
        """``installed`` is the folder of the installed programs; None: this is a clone."""
        self.folder = folder
        self._shift = base_port - SHOWN_BASE
        self._installed = installed
        if installed is None:
            for name in ("bin", ".venv", "docs"):
                (folder / name).symlink_to(ROOT / name)
            programs = folder / "programs"  # a page may speak of the installed package
            programs.mkdir()
            for name, path in {"raftcache": "bin/cluster", "python": ".venv/bin/python"}.items():
                (programs / name).write_text(f'#!/bin/sh\nexec {ROOT / path} "$@"\n')
                (programs / name).chmod(0o755)
        else:
            programs = installed
        self._environment = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
        self._environment.pop("PYTHONPATH", None)
        self.save("cluster.yaml", (ROOT / "cluster.yaml").read_text())

    def save(self, name: str, text: str) -> None:
        """Write a file. A cluster gets the ports of this folder, and patient timeouts."""
        if name == "cluster.yaml":
            for quick, patient in PATIENT.items():
                assert quick in text
                text = text.replace(quick, patient)
            text = self.adapted(text)
        (self.folder / name).write_text(text)

    def adapted(self, text: str) -> str:
        """Return a text of the documentation with the ports and names of this folder."""
        text = SHOWN_PORT.sub(lambda port: str(int(port[0]) + self._shift), text)
        text = LEFT_OUT.sub("", text)
        if self._installed is None:
            return text
        return text.replace("bin/cluster", "raftcache").replace(".venv/bin/python", "python")

    def type(self, command: str) -> "subprocess.CompletedProcess[str]":
        """Run lines in a shell that stops at the first one that fails."""
        return subprocess.run(
            ["sh", "-e", "-c", self.adapted(command)],
            cwd=self.folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )

    def follow(self, block: Block) -> None:
        """Run a block, and compare the output if the page shows it."""
        lines = block.text.splitlines()
        if block.is_transcript:
            for command, output in steps(block.text):
                printed = self.type(command).stdout
                assert re.fullmatch(expected(self.adapted(output)), plain(printed)), (
                    f"{command}\nprints\n{printed}"
                )
        elif self._installed is None and all(map(NEEDS_NO_SHELL.fullmatch, lines)):
            for line in lines:
                self.call(line)
        else:
            done = self.type(block.text)
            assert done.returncode == 0, f"{block.text}\n{done.stdout}"

    def call(self, line: str) -> None:
        """Run a `bin/cluster` command in this process, which takes much less processor time."""
        if words := shlex.split(self.adapted(line), comments=True):
            with contextlib.chdir(self.folder):
                code, out, err = run_here(*words[1:])
            assert code == 0, f"{line}\n{out}{err}"


def expected(output: str) -> str:
    """Return the pattern of an output as a page shows it."""
    return r"(?s:.*)".join(re.escape(part) for part in plain(output).split("..."))


def plain(output: str) -> str:
    """Return an output without what differs each time: numbers, and the widths of columns."""
    return re.sub(r"\s+", " ", re.sub(r"\d[\d,.]*", "0", output)).strip()


@pytest.fixture
def base_port(tmp_path: Path) -> Iterator[int]:
    offsets = [band * PORT_BAND + k for band in range(3) for k in (*range(1, 10), 79, 80)]
    claim = reserve_ports("127.0.0.1", offsets, start=zlib.crc32(bytes(tmp_path)))
    assert claim is not None
    yield claim.base
    claim.close()


@pytest.mark.parametrize(
    "page",
    [pytest.param(one, id=one.name, marks=QUICK_START.get(one.name, ())) for one in WITH_COMMANDS],
)
def test_documented_commands_work_in_a_clone(page: Path, tmp_path: Path, base_port: int) -> None:
    """The imitation of macOS has its own programs, as `bin/cluster` would run outside of it."""
    follow_all(page, Reader(tmp_path, base_port, installed=running_imitation()))


@pytest.mark.parametrize("page", INSTALLED, ids=lambda page: page.name)
def test_documented_commands_work_with_the_installed_package(
    page: Path, tmp_path: Path, base_port: int, programs: Path
) -> None:
    """There, `bin/cluster` is called `raftcache`, and `.venv/bin/python` is `python`."""
    follow_all(page, Reader(tmp_path, base_port, installed=programs))


@needs_linux
def test_the_commands_of_the_readme_work_in_imitated_macos(tmp_path: Path, base_port: int) -> None:
    programs = make_macos_python(tmp_path / "macos")

    follow_all(README, Reader(tmp_path, base_port, installed=programs))


def test_the_scenario_and_the_script_of_the_readme_print_what_it_shows(
    tmp_path: Path, base_port: int
) -> None:
    """A busy host adds lines anywhere, so each line of the page is looked up by itself."""
    [(command, shown)] = [step for block in blocks(README) for step in steps(block.text)]
    [script] = [text for text in pages.programs(README) if "Cluster" in text]
    reader = Reader(tmp_path, base_port, installed=None)
    reader.save("script.py", script)

    with reading(README, reader):
        reader.call("bin/cluster up")
        played = reader.type(command)
        scripted = reader.type("python script.py")

    printed = plain(played.stdout)
    lines = [line for line in shown.splitlines() if line.strip() != "..."]
    assert played.returncode == 0, played.stdout
    assert [line for line in lines if plain(line) not in printed] == [], played.stdout
    assert (scripted.returncode, plain(scripted.stdout)) == (0, "n0 leads now")


@needs_lua
def test_the_celery_example_of_the_guide_gets_all_results(tmp_path: Path, base_port: int) -> None:
    guide = ROOT / "docs/guides/jobs.md"
    [example] = [block.text for block in blocks(guide) if "shop.py" in block.text]
    clean_up = "trap 'kill $! || true; bin/cluster down' EXIT"

    done = Reader(tmp_path, base_port, installed=None).type(f"{clean_up}\n{example}wait")

    assert done.returncode == 0, done.stdout
    assert "200 of 200 results" in done.stdout


def test_nodes_join_by_hand_and_survive_the_first(tmp_path: Path, base_port: int) -> None:
    program("curl", "system")
    *lines, stop = blocks(ROOT / "docs/operate/several-machines.md")[0].text.splitlines()
    script = [
        "trap 'kill $n1 $n2 $n3 $http 2>/dev/null || true; wait' EXIT",
        "sleep() { for pid in $n1 $n2 $n3 $http; do kill -0 $pid; done; command sleep 0.1; }",
        "export no_proxy=127.0.0.1 RAFTCACHE_NODE_RAFT_ELECTION_TIMEOUT=1s-2s",
        *lines,
        "raftcache status --json --endpoints 127.0.0.1:7402 >status.json || true",
        stop,
    ]

    done = Reader(tmp_path, base_port, installed=None).type("\n".join(script))

    assert done.returncode == 0, done.stdout
    assert "hello" in done.stdout
    nodes = json.loads((tmp_path / "status.json").read_text())["nodes"]
    assert sorted(node["name"] for node in nodes) == ["n2", "n3"]


def follow_all(page: Path, reader: Reader) -> None:
    with reading(page, reader):
        for block in blocks(page):
            if block.is_run:
                reader.follow(block)


@contextlib.contextmanager
def reading(page: Path, reader: Reader) -> Iterator[None]:
    """Save the files of a page, and stop its cluster at the end."""
    for name, text in files(page):
        reader.save(name, text)
    try:
        yield
    finally:
        with contextlib.chdir(reader.folder):
            run_here("down")
