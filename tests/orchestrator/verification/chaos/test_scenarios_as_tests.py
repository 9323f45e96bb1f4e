"""Expectations, steps that run commands, and faults of clients' links."""

import os
import sys
from pathlib import Path

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.processes.output import KEPT_BYTES, CopiedOutput
from orchestrator.verification.chaos.injection import step_commands
from orchestrator.verification.chaos.injection.step_commands import StepCommands
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.reporting.analysis import compare, count_failed
from orchestrator.verification.chaos.reporting.results import make_folder
from orchestrator.verification.chaos.scenario import SHIPPED, Limits
from raftcache.client import Client, OutcomeUnknown
from tests.orchestrator.verification.checker.builders import op
from tests.support.reports import embedded
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    return Shell(tmp_path, "base_port: auto\nnodes: 1\nchaos: {enabled: true}\n")


@pytest.mark.parametrize(
    ("step", "selector"),
    [
        ("heal: true", "all"),
        ("heal: ", "all"),
        ("start: true", "down"),
        ("resume: true", "paused"),
        ("add: ", "1"),
        ("add: n7", "n7"),
        ("transfer: ", "followers"),
        ("run: 'true'", "true"),
        ("link: clients leader, drop: 1", "clients leader"),
    ],
)
def test_step_has_a_default_for_its_nodes(step: str, selector: str) -> None:
    [parsed] = parse_scenario(f"steps: [{{at: 1s, {step}}}]".encode()).steps

    assert parsed.selector == selector


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("steps: [{at: 1s, add: n26}]", "add: 'n26' is not allowed; use a number of nodes"),
        ("steps: [{at: 1s, add: 0}]", "add: '0' is not allowed"),
        ("steps: [{at: 1s, add: 1}, {at: 2s, kill: n5}]", "kill: no node is called 'n5'"),
        ("steps: [{at: 1s, remove: n1, for: 1s}]", "for: remove can't be undone"),
        ("steps: [{at: 1s, run: }]", "run: expected a command"),
        ("steps: [{at: 1s, link: clients clients, drop: 1}]", "must be different nodes"),
        ("steps: [{at: 1s, link: clients n1, reorder: 1}]", "the connections of clients"),
        ("steps: [{at: 1s, kill: n1, when: later}]", "when: 'later' is not allowed; use ready"),
        ('name: "a\\0"\nsteps: []', "name: expected 1 to 80 printable characters"),
        (f"name: {'x' * 81}\nsteps: []", "name: expected 1 to 80 printable characters"),
        ("expect: {elections: 1}\nsteps: []", "did you mean `max_elections`?"),
        ("expect: {max_unavailable: 5}\nsteps: []", "expect.max_unavailable"),
    ],
)
def test_invalid_step_or_expectation_is_refused(text: str, complaint: str) -> None:
    with pytest.raises(BadConfiguration) as refused:
        parse_scenario(text.encode())

    assert complaint in refused.value.message


@pytest.mark.parametrize(
    ("name", "folder"),
    [
        ("Café au lait", "Cafe-au-lait"),
        ("../a/b", "a-b"),
        ("停電", "scenario"),
        ("x" * 80, "x" * 80),
    ],
)
def test_name_is_any_text_and_its_folder_is_plain(tmp_path: Path, name: str, folder: str) -> None:
    scenario = parse_scenario(f"name: {name}\nsteps: []".encode())

    made = make_folder(tmp_path, scenario.name)

    assert (scenario.name, made.parent, made.name.split("-", 2)[2]) == (name, tmp_path, folder)


def test_steps_may_name_nodes_that_other_steps_add() -> None:
    scenario = parse_scenario(b"steps: [{at: 2s, kill: n5}, {every: 1s, repeat: 2, add: 1}]")

    assert scenario.last_node == 5


@pytest.mark.parametrize(("excess", "met"), [(0, True), (1, False)])
def test_expectation_is_met_up_to_its_limit(excess, met) -> None:
    limits = Limits(
        max_unavailable_ms=500, max_elections=0, max_failed_requests=2, max_skipped_steps=1
    )

    compared = compare(
        limits,
        elections=excess,
        unavailable_ms=500 + excess,
        failed_requests=2 + excess,
        skipped_steps=1 + excess,
    )

    assert [one.met for one in compared] == [met] * 4


def test_only_requests_without_an_answer_about_their_key_count_as_failed() -> None:
    answered = [op("c", "incr", 0, 1, error=code) for code in (None, "conflict", "wrong_type")]
    failed = [op("c", "incr", 0, 1, error="no_leader"), op("c", "incr", 0, 1, unknown=True)]

    assert (count_failed(answered), count_failed(failed)) == (0, 2)


def test_command_that_does_not_end_is_killed_and_misses_its_expectation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(step_commands, "END_SECONDS_MAX", 0.0)
    commands = StepCommands()
    commands.start("sleep 1000", {})

    commands.wait()
    commands.close()

    assert [(one.met, one.measured) for one in commands.expectations] == [
        (False, "none, as it did not end")
    ]


def test_output_of_a_failed_command_is_not_displaced_by_that_of_later_commands() -> None:
    commands = StepCommands()
    commands.start(r"printf '\033[31mbroken\033[0m\n'; exit 1", {})
    commands.start(f"yes | head -c {KEPT_BYTES}", {})

    commands.wait()
    commands.close()

    assert [one.output for one in commands.expectations] == ["broken", ""]
    assert "broken" in commands.output.splitlines()[-1]


def test_copied_output_is_complete_and_only_its_end_is_kept(tmp_path: Path) -> None:
    data = b"x" * KEPT_BYTES + b"\xff end"
    with (
        (tmp_path / "out").open("wb") as file,
        CopiedOutput(file.fileno(), file.fileno()) as output,
    ):
        os.write(output.stdout, data)
        os.write(output.stderr, b"!")

    assert (tmp_path / "out").read_bytes() == data + b"!"
    assert (len(output.text), output.text[-7:]) == (KEPT_BYTES, "x\ufffd end!")


def test_copied_output_of_a_terminal_is_a_terminal() -> None:
    screen, terminal = os.openpty()
    with CopiedOutput(terminal, terminal) as output:
        assert os.isatty(output.stdout)
        os.write(output.stdout, b"line\n")

    assert (os.read(screen, 100), output.text) == (b"line\r\n", "line\n")
    os.close(screen)
    os.close(terminal)


def test_show_prints_the_file_of_a_scenario(shell: Shell) -> None:
    assert shell("chaos", "show", "storm")[:2] == (0, (SHIPPED / "storm.yaml").read_text())
    assert shell("chaos", "show", "strom")[0] == 64


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_scenario_that_windows_has_saved_is_shown_as_text(shell, tmp_path, encoding):
    text = (SHIPPED / "storm.yaml").read_text()
    (file := tmp_path / "own.yaml").write_text(text, encoding, newline="\r\n")

    assert shell("chaos", "show", str(file))[:2] == (0, text)


@pytest.mark.processes
def test_write_whose_reply_is_lost_takes_effect(shell: Shell) -> None:
    shell("up")
    try:
        endpoints = shell.document("env")["endpoints"]
        with Client(endpoints, timeout=BOUND_S, exactly_once=False) as client:
            client.get("key")  # A client that has never had a reply does not send such a write.
            assert shell("link", "n1", "clients", "--one-way", "--drop", "1", "--no-wait")[0] == 0
            assert "all clients" in shell("faults")[1]
            assert shell.document("status", code=1)["leader"] == "n1"
            with pytest.raises(OutcomeUnknown):
                client.set("key", "value", timeout=3)

        assert shell("heal")[0] == 0
        assert shell("link", "n1", "clients", "--delay", "20ms", "--no-wait")[0] == 0
        with Client(endpoints, timeout=BOUND_S) as client:
            assert client.get("key") == b"value"
    finally:
        assert shell("down")[0] == 0


@pytest.mark.processes
def test_run_is_undecided_without_faults_and_keeps_the_output(shell: Shell) -> None:
    (shell.folder / "late.yaml").write_text("duration: 1h\nsteps: [{at: 50m, kill: n1}]\n")
    script = "echo '<b>printed</b>'; echo complained >&2"

    code, out, err = shell("run", "--nodes", "1", "--chaos", "late.yaml", "--", "sh", "-c", script)

    assert (code, out) == (2, "<b>printed</b>\n"), err
    assert "complained\n" in err
    assert "UNKNOWN: no fault was injected: the command ended before the first step" in err
    (page,) = (shell.folder / "runs").glob("*/report.html")
    shown = embedded(page.read_text())
    assert shown["verdict"]["state"] == "unknown"
    assert sorted(shown["output"].split()) == ["<b>printed</b>", "complained"]


@pytest.mark.processes
def test_run_exits_with_1_if_an_expectation_is_missed(shell: Shell) -> None:
    (shell.folder / "step.yaml").write_text(
        "expect: {max_skipped_steps: 0}\n"
        "steps: [{at: 0s, resume: n1}, {at: 0s, run: 'seq 30; touch done; exit 5'}]\n"
    )
    command = ["sh", "-c", "until [ -e done ]; do sleep 0.1; done"]

    code, _, err = shell("run", "--nodes", "1", "--chaos", "step.yaml", "--", *command)

    assert code == 1, err
    assert "MISSED: the exit code of `seq 30; touch done; exit 5` was 5" in err
    assert "limit is 0.\n" + "".join(f"  | {line}\n" for line in range(21, 31)) in err
    assert "MISSED: the number of skipped steps was 1" in err
    assert "The scenario has no faults. 1 of 2 steps was skipped." in err
    (log,) = (shell.folder / "runs").glob("*/logs/commands.log")
    assert f"output  {log.relative_to(shell.folder)}\n" in err
    assert log.read_text().splitlines()[1:] == [str(line) for line in range(1, 31)]


@pytest.mark.processes
def test_run_gives_the_command_and_the_steps_a_gateway(shell: Shell) -> None:
    (shell.folder / "jobs.yaml").write_text(
        "load: {work_queue: 1MiB}\n"  # The small cache of this load has no job database.
        "steps: [{at: 0s, run: 'echo $RAFTCACHE_JOB_URL > new; mv new url'}]\n"
    )
    (shell.folder / "service.py").write_text(
        "import os, redis\n"
        "for name in 'RAFTCACHE_REDIS_URL', 'RAFTCACHE_JOB_URL':\n"
        "    assert redis.from_url(os.environ[name]).incr('count') == 1\n"
    )
    script = f"until [ -e url ]; do sleep 0.1; done; '{sys.executable}' service.py"

    code, _, err = shell(
        "run", "--nodes", "1", "--gateway", "--chaos", "jobs.yaml", "--", "sh", "-c", script
    )

    assert code == 0, err
    assert (shell.folder / "url").read_text().endswith("/15\n")
