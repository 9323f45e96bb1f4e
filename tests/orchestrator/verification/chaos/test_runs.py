"""Runs on real clusters: their results, planted bugs that must be found, and early ends."""

import json
import math
import os
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from orchestrator.hosting.lifecycle import start
from orchestrator.hosting.processes.process import processes_of_run
from orchestrator.hosting.supervision import supervisor
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.verification.chaos.command_faults import CommandFaults
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.checker.history import read_history
from tests.support.causes import assert_causes_come_first
from tests.support.paths import ROOT
from tests.support.reports import embedded
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

PLANTED_NODE = Path(__file__).resolve().parent / "planted_node.py"
CALM = b"duration: 3m\ncluster: {nodes: 1}\nload: {clients: 4, rate: max, keys: 3}\nsteps: []"


def plant(monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    """Make nodes start with this bug."""
    original = supervisor._environment

    def environment(*arguments: str) -> dict[str, str]:
        command = shlex.join([sys.executable, "-P", str(PLANTED_NODE), bug])
        return {**original(*arguments), "RAFTCACHE_NODE_COMMAND": command}

    monkeypatch.setattr(supervisor, "_environment", environment)


def test_run_passes_its_checks_and_saves_all_artifacts(run) -> None:
    scenario = parse_scenario(
        b"duration: 3m\nload: {clients: 4}\nexpect: {max_elections: 0}\nsteps:\n"
        b"  - {at: 200ms, kill: leader, for: 200ms}\n"
        b"  - {at: 1500ms, isolate: one-follower, direction: in, for: 200ms}\n"
        b"  - {at: 2500ms, stop: leader}\n"
        b"  - {at: 3s, resume: paused}\n"
        b"  - {at: 3s, run: 'echo $RAFTCACHE_ENDPOINTS; exit 3'}\n"
        b"  - {at: 3s, pause: all, for: 1200ms}\n"
    )

    results = run(scenario, lambda progress: progress.has_ended(6))

    document = json.loads((results.folder / "results.json").read_bytes())
    events = [
        json.loads(line) for line in (results.folder / "events.jsonl").read_text().splitlines()
    ]
    history = read_history(results.folder / "history.jsonl")

    assert (document["verdict"], document["linearizable"]) == ("ok", "valid")
    assert [one.met for one in results.expectations] == [False, False]
    assert (document["exit_code"], results.expectations[1].measured) == (1, "3")
    assert (document["lost"], document["twice"]) == (0, 0)
    assert len(history.operations) == document["operations"]
    kill, cut, stop, nothing, _, pause = document["faults"]
    assert kill["targets"] == [kill["leader"]]
    assert len(cut["targets"]) == 1
    assert cut["leader"] not in cut["targets"]
    assert cut["undone_s"] > cut["at_s"]
    assert stop["targets"] == [stop["leader"]]
    assert stop["undone_s"] > pause["undone_s"]
    assert (nothing["targets"], bool(nothing["skipped"])) == ([], True)
    assert pause["targets"] == ["n1", "n2", "n3"]
    assert kill["starting_until_s"] > kill["undone_s"]
    assert document["sentence"].endswith("1 of 6 steps was skipped.")
    # On a busy host an earlier interruption may still be going on when all are paused.
    during = [
        one
        for one in document["unavailable"]
        if one["begin_s"] < pause["undone_s"] and (one["end_s"] or math.inf) > pause["at_s"]
    ]
    assert {stop["number"], pause["number"]} <= set(
        max(during, key=lambda one: one["ms"])["faults"]
    )
    assert max(one["ms"] for one in during) >= 1_000
    assert len(document["elections"]) >= 2
    assert {"fault_set", "fault_cleared", "fault", "undone", "role", "vote_granted"} <= {
        event["kind"] for event in events
    }
    since = next(place for place, event in enumerate(events) if event["kind"] == "fault")
    assert_causes_come_first(events[since:], with_processes=True)
    summary = (results.folder / "summary.md").read_text()
    assert "| kill leader |" in summary
    assert "MISSED: the number of elections" in summary
    assert "    | tcp://" in summary
    assert "tcp://" in (results.folder / "logs" / "commands.log").read_text()
    assert (results.folder.parent / ".gitignore").read_text().endswith("*\n")
    assert len(list((results.folder / "logs").glob("n?.log"))) == 3


def test_a_planted_lost_write_is_found(run, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "lost")

    results = run(parse_scenario(CALM), lambda progress: progress.recorder.acknowledged > 600)

    assert results.exit_code == 1
    assert results.writes.lost > 0
    assert "acknowledged writes were lost (register/" in results.judgement.sentence
    assert results.judgement.states.equal


def test_a_planted_stale_read_is_found(run, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch, "stale")

    results = run(parse_scenario(CALM), lambda progress: progress.recorder.acknowledged > 300)

    assert results.exit_code == 1
    assert results.judgement.linearizable == "invalid"
    assert (results.writes.lost, results.writes.twice) == (0, 0)


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    return Shell(tmp_path, "base_port: auto\n")


def test_an_interrupted_run_leaves_no_process_even_if_one_is_paused(shell: Shell) -> None:
    steps = "{at: 100ms, pause: n1}, {kill: n2}, {run: echo pid $$; exec sleep 600}, {start: n2}"
    scenario = f"duration: 10m\nsteps: [{steps}]\n"
    (shell.folder / "mine.yaml").write_text(scenario)
    output = shell.folder / "out"
    with (
        output.open("wb") as out,
        subprocess.Popen(
            [sys.executable, "-P", "-m", "orchestrator.cli", "chaos", "run", "mine.yaml"],
            cwd=shell.folder,
            env={**os.environ, "PYTHONPATH": str(ROOT), "TMPDIR": str(shell.folder)},
            stdout=out,
            stderr=out,
        ) as process,
    ):
        try:
            wait_until(lambda: "| pid" in output.read_text())
            (state,) = shell.folder.glob("raftcache-chaos-*/.cluster/cluster.json")
            run_id = json.loads(state.read_bytes())["run_id"]
            assert processes_of_run(run_id)
            process.send_signal(signal.SIGINT)
            code = process.wait(BOUND_S)
        finally:
            process.kill()

    assert code == 130, output.read_text()
    assert processes_of_run(run_id) == []
    with pytest.raises(ProcessLookupError):
        os.kill(int(output.read_text().partition("| pid")[2].split()[0]), 0)
    (folder,) = (shell.folder / "runs").glob("2*")
    assert json.loads((folder / "results.json").read_bytes())["verdict"] == "broken off"
    assert read_history(folder / "history.jsonl").operations
    for path in (folder, *folder.glob("*.json*"), folder / "summary.md"):
        assert path.stat().st_mode & 0o077 == 0
    assert "Traceback" not in output.read_text()


@pytest.fixture
def taken_ports(monkeypatch: pytest.MonkeyPatch):
    """Another program takes the port of n1 after the first start has found it free."""
    ports, launch_nodes = [], start.launch_nodes

    def take_port(paths, plan, *arguments, **options):
        if not ports:
            ports.append(int(plan.state.nodes[0].client.rpartition(":")[2]))
            stack.enter_context(socket.create_server(("127.0.0.1", ports[0])))
        return launch_nodes(paths, plan, *arguments, **options)

    monkeypatch.setattr(start, "launch_nodes", take_port)
    with ExitStack() as stack:
        yield ports


def test_a_run_moves_to_other_ports(run, taken_ports) -> None:
    step = "{at: 0s, run: 'echo $RAFTCACHE_ENDPOINTS'}"
    scenario = parse_scenario(CALM.replace(b"[]", f"[{step}]".encode()))

    results = run(scenario, lambda seen: seen.faults and seen.recorder.acknowledged)

    endpoint = (results.folder / "logs/commands.log").read_text().split()[-1]
    assert results.exit_code == 0
    assert int(endpoint.rpartition(":")[2]) != taken_ports[0]
    assert '"leader"' in (results.folder / "events.jsonl").read_text()


def test_the_faults_of_a_command_follow_its_cluster_to_other_ports(taken_ports) -> None:
    scenario = parse_scenario(b"cluster: {nodes: 1}\nsteps: []")

    with (
        TemporaryCluster(1, signals=False) as site,
        CommandFaults(site, scenario, print) as faults,
    ):
        wait_until(lambda: faults._log.events, "the node is heard")

        assert not site.endpoints["n1"].endswith(f":{taken_ports[0]}")


def test_a_command_gets_its_cluster_and_gives_its_exit_code(shell: Shell) -> None:
    program = (
        "import os, sys\n"
        "from raftcache.client import Client\n"
        "with Client(os.environ['RAFTCACHE_ENDPOINTS'], timeout=60) as cache:\n"
        "    cache.set('a', 'b'); print(cache.get('a').decode())\n"
        "sys.exit(7)\n"
    )

    code, out, err = shell("run", "--nodes", "1", "--", sys.executable, "-c", program)

    assert (code, out) == (7, "b\n"), err
    assert "the cluster is gone, nothing is left" in err
    assert not (shell.folder / ".cluster").exists()


def test_steps_fire_while_a_command_runs(shell: Shell) -> None:
    (shell.folder / "kill.yaml").write_text("steps: [{at: 0s, kill: n1, for: 300ms}]\n")
    waits = "until [ -e done ] || ! kill -0 $PPID; do sleep 0.1; done"

    with shell.running("run", "--chaos", "kill.yaml", "--", "sh", "-c", waits) as process:
        assert process.stderr is not None
        lines = []
        for line in process.stderr:
            lines.append(line)
            if line.endswith(" again\n"):
                break
        (shell.folder / "done").touch()
        lines.append(process.communicate(timeout=BOUND_S)[1])

    text = "".join(lines)
    assert process.returncode == 0, text
    assert text.index("kill n1") < text.index("n1 is started again"), text
    assert "it ended with 0" in text
    (page,) = (shell.folder / "runs").glob("*-kill/report.html")
    assert f"report  {page.relative_to(shell.folder)}\n" in text
    shown = embedded(page.read_text())
    assert [fault["text"].partition(" (")[0] for fault in shown["faults"]] == ["kill n1"]
    assert {role["node"] for role in shown["roles"]} == {"n1", "n2", "n3"}
    assert any(role["role"] == "leader" for role in shown["roles"])
    assert [role["node"] for role in shown["roles"] if role["role"] == "down"] == ["n1"]


def test_a_report_that_can_not_be_written_changes_no_exit_code(shell: Shell) -> None:
    (shell.folder / "none.yaml").write_text("duration: 1s\nsteps: []\n")
    (shell.folder / "runs").write_text("a file")

    code, _, err = shell("run", "--nodes", "1", "--chaos", "none.yaml", "--", "true")

    assert code == 0, err
    assert "no report was written: " in err


def test_a_command_that_is_not_there_starts_nothing(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(shell.folder))
    before = sorted(shell.folder.iterdir())

    assert shell("run", "--", "no-such-command")[0] == 127
    assert shell("run")[0] == 64

    assert sorted(shell.folder.iterdir()) == before


def test_signal_undoes_a_timed_fault_early(shell: Shell) -> None:
    shell("up")
    try:
        environment = shell.document("env")["environment"]["RAFTCACHE_ENDPOINTS"]
        assert shell("env")[1] == f"export RAFTCACHE_ENDPOINTS={environment}\n"

        with shell.running("pause", "n1", "--for", "1h") as pausing:
            assert pausing.stdout is not None
            assert pausing.stdout.readline().startswith("paused n1")
            pausing.send_signal(signal.SIGTERM)
            out, err = pausing.communicate(timeout=BOUND_S)
        assert pausing.returncode == 130
        assert "resumed n1" in out
        assert "Traceback" not in err

        killed = shell.document("kill", "one-follower", "--for", "100ms")
        assert killed["started"] == killed["nodes"]
        assert shell.document("wait", "--for", "ready")["ok"]
    finally:
        assert shell("down")[0] == 0
    assert shell("env")[0] == 69
