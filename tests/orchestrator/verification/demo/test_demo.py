"""Whole demos on real processes, and the end of temporary clusters."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.hosting.processes.process import processes_of_run
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.verification.chaos.injection import schedule
from orchestrator.verification.demo.demo import DemoPrinter, as_json, run_demo
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes


def test_a_demo_loses_nothing_and_leaves_only_its_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(schedule, "WAIT_MS_MAX", BOUND_S * 1_000)
    printer = DemoPrinter(lambda text, _colour: text, explain=True)

    results = run_demo(printer)
    printer.report(results)

    text = capsys.readouterr().out
    document = as_json(results)
    assert results.exit_code == 0, text
    assert document["acknowledged"] > 0
    assert (document["lost"], document["caught_up"], document["hashes_equal"]) == (0, True, True)
    kill = results.as_json()["faults"][0]
    assert f"{kill['at_s']:.3f} s  kill {document['killed']}" in text
    words = " ".join(text.split())
    won = re.search(r"([\d.]+) s n\d leads in term \d+, by [^,]+, (\d+) ms after the kill", words)
    assert won, text
    assert round((float(won[1]) - kill["at_s"]) * 1_000) == int(won[2]) == document["elected_ms"]
    assert "No acknowledged write was lost" in text
    assert max(len(line) for line in text.splitlines() if str(tmp_path) not in line) < 80
    (report,) = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert str(report) in text
    assert "No acknowledged write was lost" in report.read_text(encoding="utf-8")


def test_an_error_ends_a_temporary_cluster() -> None:
    cluster = TemporaryCluster(1)

    with pytest.raises(ZeroDivisionError):
        _fail_inside(cluster)

    assert not cluster.folder.exists()
    assert processes_of(cluster.folder) == []


def _fail_inside(temporary: TemporaryCluster) -> None:
    with temporary as cluster:
        cluster.up()
        assert processes_of(cluster.folder)
        raise ZeroDivisionError


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_demo_leaves_nothing(number: signal.Signals, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "orchestrator.cli", "demo"]
    with started(command, tmp_path, stdout=subprocess.PIPE) as demo:
        assert demo.stdout is not None
        for line in demo.stdout:
            if "clients read and write" in line:
                break
        (folder,) = tmp_path.glob("raftcache-chaos-*")
        assert processes_of(folder)

        demo.send_signal(number)
        out, err = demo.communicate(timeout=BOUND_S)

    assert demo.returncode == 130, out + err
    assert list(tmp_path.iterdir()) == []
    assert processes_of(folder) == []


@pytest.mark.parametrize("whole_group", [False, True])
def test_a_command_that_is_killed_leaves_no_process_even_if_one_is_paused(
    tmp_path: Path, *, whole_group: bool
) -> None:
    command = [sys.executable, "-m", "orchestrator.cli", "run", "--nodes", "1", "--", "cat"]
    with started(command, tmp_path, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as run:
        assert run.stderr is not None
        assert " up" in run.stderr.readline()
        (folder,) = tmp_path.iterdir()
        assert len(processes_of(folder)) == 3, "a guardian, supervisord and the node"
        run_id = json.loads((folder / ".cluster" / "cluster.json").read_bytes())["run_id"]
        found = processes_of_run(run_id)
        assert len(found) == 2, "supervisord and the node"
        os.kill(max(process.pid for process in found), signal.SIGSTOP)

        if whole_group:
            os.killpg(run.pid, signal.SIGKILL)
        else:
            run.kill()

    wait_until(lambda: not folder.exists() and not processes_of(folder))
    assert processes_of_run(run_id) == []


@contextlib.contextmanager
def started(command: list[str], folder: Path, **streams: int) -> Iterator["subprocess.Popen[str]"]:
    """Start a command whose clusters live in ``folder``; it is killed unless it has ended."""
    process = subprocess.Popen(  # type: ignore[call-overload] # streams are Popen's
        command,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "TMPDIR": str(folder)},
        start_new_session=True,
        **streams,
    )
    with process:
        try:
            yield process
        finally:
            process.kill()


def processes_of(folder: Path) -> list[str]:
    """Return the command lines of all processes that name this folder or work in it."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            command = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode()
            if str(folder) in command or (process / "cwd").readlink().is_relative_to(folder):
                found.append(command)
    return found
