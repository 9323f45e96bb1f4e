"""Which cluster a command is for: that of the folder, or the one at given endpoints."""

import argparse
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from orchestrator.cli.command import CommandCall
from orchestrator.cli.console import Console
from orchestrator.cli.dispatch import build_parser, find_command, run
from orchestrator.cli.registry import LISTED, WITH_ENDPOINTS
from orchestrator.cli.target import require_remote_command, without_local_commands
from orchestrator.errors import TryAgain, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import locate
from orchestrator.hosting.folder.state import new_state, save
from raftcache.common.text.program import PROGRAM
from tests.support.nowhere import NOWHERE
from tests.support.shell import run_here

OTHER = f"tcp://{NOWHERE}"


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def call(*options: str) -> CommandCall:
    """Return the call of ``get`` with these options."""
    parser = build_parser("get", find_command("get"))
    return CommandCall(parser.parse_args(["key", *options]), Console("get", as_json=False))


@pytest.fixture
def local(tmp_path: Path) -> str:
    """Make a cluster in the folder; return the endpoint of a node."""
    (tmp_path / "cluster.yaml").write_text("nodes: 1\n")
    paths = locate(str(tmp_path / "cluster.yaml"), None)
    paths.make()
    state = new_state(Spec(), 1, 7400)
    state.bootstrapped = True
    save(paths, state)
    return state.nodes[0].client


def seeds(call: CommandCall) -> object:
    return None if call.remote is None else call.remote.seeds


def test_endpoints_option_always_takes_precedence(local: str) -> None:
    assert seeds(call("--endpoints", NOWHERE)) == (OTHER,)


def test_the_variable_counts_only_without_a_cluster_here(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", OTHER)
    elsewhere = tmp_path / "elsewhere.yaml"
    elsewhere.touch()

    assert seeds(call()) == (OTHER,)
    assert seeds(call("--file", str(elsewhere))) is None
    assert seeds(call("--state", str(tmp_path))) is None
    monkeypatch.setenv("RAFTCACHE_FILE", str(elsewhere))
    assert seeds(call()) is None
    monkeypatch.delenv("RAFTCACHE_FILE")
    (tmp_path / "cluster.yaml").touch()
    assert seeds(call()) is None


def test_warning_names_the_cluster_used_if_the_variable_names_another(
    local: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", f"{local},{OTHER}")
    assert call().remote is None
    assert capsys.readouterr().err == ""

    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", OTHER)
    assert call().remote is None
    assert "cluster.yaml, not that of RAFTCACHE_ENDPOINTS" in capsys.readouterr().err


@pytest.mark.parametrize("verb", sorted(set(LISTED) - WITH_ENDPOINTS))
def test_other_commands_say_that_they_are_for_this_host(verb: str) -> None:
    options = argparse.Namespace(endpoints=(OTHER,), file=None, state=None)

    with pytest.raises(UsageError, match=f"`{verb}` is not for --endpoints"):
        require_remote_command(options, verb)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["kill", "n1", "--endpoints", NOWHERE], "`kill` is not for --endpoints"),
        (["get", "k", "--key", "x", "--state", "x"], "--key is for --endpoints"),
        (["get", "k", "--key", "no-file", "--endpoints", NOWHERE], "no-file does not exist"),
        (["get", "k", "--endpoints", "a:b"], "'a:b' is not an address"),
        (["--endpoints", NOWHERE, "get", "k", "--file", "cluster.yaml"], "name two clusters"),
        (["snapshot", "restore", "x", "--endpoints", NOWHERE], "raftcache node --restore FILE"),
        (["add", "n4", "--endpoints", NOWHERE], "a NAME and its --address are needed"),
        (["add", "n4", "--name", "n5", "--endpoints", NOWHERE], "NAME and --name differ"),
    ],
)
def test_invalid_arguments_are_refused(arguments: list[str], message: str) -> None:
    code, _, err = run_here(*arguments)

    assert code in {64, 78}
    assert message in err


def test_a_wrong_variable_is_named(monkeypatch):
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", "http://n1")

    code, _, err = run_here("get", "k")

    assert code == 64
    assert "RAFTCACHE_ENDPOINTS: 'http://n1' is the address of a gateway" in err


@pytest.mark.parametrize("options", [{}, {"--endpoints": "[::1]:7400", "--key": "my key"}])
def test_advice_is_for_the_cluster_at_the_endpoints(options):
    with PROGRAM.selecting(options):
        local = f"{PROGRAM} start   starts it\n{PROGRAM} snapshot save FILE && {PROGRAM} down"
        usable = f"{PROGRAM} status   shows more\ncheck the disk"

        assert without_local_commands(f"{local}\n{usable}") == usable


@pytest.mark.parametrize("verb", ["kill", "restart", "logs"])
def test_a_command_for_processes_is_not_for_the_variable(verb, monkeypatch, capsys):
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", OTHER)

    assert run([verb, "n1"]) == 69

    printed = capsys.readouterr().err
    assert f"`{verb}` is not for RAFTCACHE_ENDPOINTS" in printed
    assert "init" not in printed


def test_bench_says_that_it_measures_another_cluster(monkeypatch):
    site = SimpleNamespace(own=True, endpoint="", pids=[], durability="fsync")
    monkeypatch.setattr("orchestrator.cli.commands.bench.site", lambda _: nullcontext(site))
    measure = Mock(side_effect=TryAgain("no reply"))
    monkeypatch.setattr("orchestrator.cli.commands.bench.measure_both", measure)
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", OTHER)

    assert "measured, not that of RAFTCACHE_ENDPOINTS" in run_here("bench", "--mix", "set")[2]


def test_without_any_cluster_the_option_for_other_hosts_is_named():

    assert "bin/cluster get --endpoints HOST" in run_here("get", "k")[2]
    assert "--endpoints" not in run_here("kill", "n1")[2]
