"""The output and the exit codes of `bin/cluster simulate`."""

import json
import re
import shlex
from collections.abc import Generator
from pathlib import Path

import pytest

from orchestrator.cli import main
from orchestrator.cli.commands import simulate
from orchestrator.verification.simulation import run
from orchestrator.verification.simulation.json_names import FAULT_KEYS
from orchestrator.verification.simulation.parallel import Lost
from orchestrator.verification.simulation.profiles import PROFILES
from orchestrator.verification.simulation.run import Outcome, RunOptions, run_seed
from tests.mutation.bug import Planted
from tests.mutation.catalogue import bug_named

from .helpers import with_gateways

Captured = pytest.CaptureFixture[str]
OS_SEED = 4
"""A seed that draws the durability `os`."""
SHORT_RUN = ("--seed", "5", "--profile", "no_faults", "--with", '{"events": 200}')


@pytest.fixture(autouse=True)
def _folder_for_pictures(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_single_seed_prints_its_profile_and_trace_hash(capsys: Captured) -> None:
    assert main(["simulate", *SHORT_RUN, "--nodes", "1"]) == 0

    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "seed 5, profile no_faults: 1 node"
    outcome = run_seed(5, RunOptions(profile="no_faults", changes={"nodes": 1, "events": 200}))
    assert lines[1].endswith(f"trace {outcome.trace_hash}")
    assert lines[-1] == "all guarantees were kept"
    assert lines[-2] == "picture: runs/seed-5.html"
    assert "All guarantees were kept." in Path("runs", "seed-5.html").read_text()


@pytest.mark.completeness
def test_help_names_every_profile(capsys: Captured) -> None:
    with pytest.raises(SystemExit):
        main(["simulate", "--help"])

    listed = " ".join(capsys.readouterr().out.split()).partition("Profiles: ")[2]
    named = set(re.findall(r"[a-z_]+", listed.partition("Exit codes")[0]))
    assert sorted(set(PROFILES) - named) == []


@pytest.mark.slow
def test_single_seed_prints_a_json_document(capsys: Captured) -> None:
    assert main(["--json", "simulate", "--seed", "5"]) == 0

    output = json.loads(capsys.readouterr().out)
    outcome = run_seed(5)
    assert (output["ok"], output["seed"], output["failure"]) == (True, 5, None)
    faults = {FAULT_KEYS.get(name, name): count for name, count in outcome.faults.items()}
    assert (output["trace_hash"], output["faults"]) == (outcome.trace_hash, faults)
    assert output["repeat"] == "bin/cluster simulate --seed 5"


def test_the_whole_trace_of_a_seed_has_every_message(capsys: Captured) -> None:
    assert main(["simulate", *SHORT_RUN, "--trace"]) == 0

    assert "  AppendEntries(source=" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("changes", "durability"),
    [
        ('{"events": 1}', "os"),
        ('{"events": 1, "faults": ["kill_all"]}', "fsync"),
        ('{"events": 1, "faults": ["kill_all"], "durability": "os"}', "os"),
    ],
)
def test_requested_faults_select_a_durability_that_tolerates_them(
    changes: str, durability: str, capsys: Captured
) -> None:
    assert main(["--json", "simulate", "--seed", str(OS_SEED), "--with", changes]) == 0

    assert json.loads(capsys.readouterr().out)["profile"]["durability"] == durability


@pytest.mark.processes
def test_a_series_ends_with_its_tally(capsys: Captured) -> None:
    assert main(["--json", "simulate", "--seeds", "6", "--with", '{"events": 200}']) == 0

    output = json.loads(capsys.readouterr().out)
    assert (output["ok"], output["seeds"], output["failed"], output["lost"]) == (True, 6, [], [])
    assert output["events"] >= 6 * 200


@pytest.mark.slow
def test_a_seed_that_fails_says_how_to_repeat_it(capsys: Captured) -> None:
    with Planted(bug_named("lets promises leave before the disk has them")):
        assert main(["simulate", "--seed", "3", "--profile", "frequent_faults"]) == 1

        output = capsys.readouterr().out
        assert "seed 3 breaks this: " in output
        commands = [line.strip() for line in output.splitlines() if "simulate --seed 3" in line]
        smallest = shlex.split(commands[-2])
        assert smallest[0] == "bin/cluster"
        assert main([*smallest[1:], "--no-shrink"]) == 1
        assert "seed 3 breaks this: " in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--profile", "stormy"], "no profile 'stormy'"),
        (["--seeds", "0"], "'0' is not a number from 1"),
        (["--nodes", "90"], "'90' is not a number from 1 to 9"),
        (["--with", "loss=3"], "--with: JSON is malformed"),
        (["--with", '{"loss": "much"}'], "--with: Expected `int`, got `str` - at `$.loss`"),
        (["--with", '{"los": 3}'], "--with: Object contains unknown field `los`"),
        (["--with", '{"faults": ["flood"]}'], "no fault 'flood'"),
        (["--with", '{"points": ["nowhere"]}'], "no point 'nowhere'"),
        (["--with", '{"mix": ["dance"]}'], "no operation 'dance'"),
        (["--with", '{"deeds": ["dance"]}'], "no operation 'dance'"),
        (["--seeds", "3", "--trace"], "--trace is for one seed"),
    ],
)
def test_invalid_arguments_exit_64(arguments: list[str], message: str, capsys: Captured) -> None:
    assert exit_code(["simulate", *arguments]) == 64
    assert message in capsys.readouterr().err


def exit_code(arguments: list[str]) -> int:
    try:
        return main(arguments)
    except SystemExit as ended:
        return int(ended.code or 0)


def test_ctrl_c_prints_the_tally_and_exits_130(
    capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(
        _first: int, _end: int, options: RunOptions
    ) -> Generator[Outcome | Lost | None, None, None]:
        yield run.run_seed(1, options)
        raise KeyboardInterrupt

    monkeypatch.setattr(simulate, "run_seeds", interrupted)

    assert main(["simulate", "--seeds", "9", "--with", '{"events": 200}']) == 130

    output = capsys.readouterr().out
    assert "interrupted: 1 seeds in " in output
    assert output.endswith("all guarantees were kept\n")


def test_lost_worker_fails_the_run(capsys: Captured, monkeypatch: pytest.MonkeyPatch) -> None:
    def dying(
        _first: int, _end: int, _options: RunOptions
    ) -> Generator[Outcome | Lost | None, None, None]:
        yield Lost(7, "its worker process died: exit code -9")

    monkeypatch.setattr(simulate, "run_seeds", dying)

    assert main(["simulate", "--seeds", "9"]) == 1

    output = capsys.readouterr()
    assert "seed 7: its worker process died: exit code -9" in output.err
    assert "FAILED: 1, seeds 7" in output.out


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [("--seed", "1"), ("--seeds", "2")])
def test_a_run_with_gateways_counts_the_allowed_repeats(capsys: Captured, seeds) -> None:
    changes = json.dumps(with_gateways(faults=["kill_gateway"], faulty_ms=15_000).changes)

    assert main(["simulate", *seeds, "--profile", "gateways", "--with", changes]) == 0

    printed = capsys.readouterr().out
    assert re.search(r"^jobs: \d+, allowed exceptions: [1-9]", printed, re.MULTILINE)
    assert re.search(r"^ +\d+  allowed repeat: the gateway died$", printed, re.MULTILINE)


@pytest.mark.parametrize(
    ("profile", "changes", "message"),
    [
        ("swarm", {"faults": ["kill_gateway"]}, "need a gateway"),
        ("gateways", {"gateways": 0}, "need a gateway"),
        ("gateways", {"gateways": 3}, "<= 2"),
        ("gateways", {"workers": ["celery"]}, "no worker 'celery'"),
        ("gateways", {"aims": ["vote.before_write"]}, "no aim 'vote.before_write'"),
        ("gateways", {"aim_effects": ["crash"]}, "no fault 'crash'"),
        ("gateways", {"eviction": "allkeys-lru"}, "allows no evictions"),
        ("gateways", {"narrow": True}, "need the shipped limits"),
    ],
)
def test_settings_that_do_not_fit_gateways_are_refused(
    capsys: Captured, profile, changes, message
) -> None:
    assert main(["simulate", "--profile", profile, "--with", json.dumps(changes)]) == 64

    assert message in capsys.readouterr().err
