"""The command line without a cluster: help, errors, exit codes and output streams."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from orchestrator.cli import main
from orchestrator.cli.commands.config import write_cluster_file
from orchestrator.cli.console import printable
from orchestrator.cli.registry import EVERYDAY, LISTED, WITH_ENDPOINTS
from orchestrator.hosting.config.spec import PASSWORD_VARIABLE
from orchestrator.hosting.lifecycle.planning import observation
from raftcache import __version__
from raftcache.storage import snapshot_format, wal_format
from tests.support.shell import run_here

Captured = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize("arguments", [["--help"], ["-h"], ["help"]])
def test_help_has_the_everyday_commands_on_one_screen(arguments, capsys):
    assert main(arguments) == 0

    printed = capsys.readouterr()
    lines = printed.out.splitlines()
    assert printed.err == ""
    assert [line.split()[0] for line in lines if line.startswith("  ")] == list(EVERYDAY)
    assert {"init", "chaos"} <= set(EVERYDAY)
    assert "--help-all" in printed.out
    assert len(lines) < 24, "the prompt needs a line, too"
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize("arguments", ["--help-all", "help --help-all", "--help --help-all"])
@pytest.mark.completeness
def test_help_all_lists_each_command_once_and_marks_those_with_endpoints(arguments, capsys):
    assert main(arguments.split()) == 0

    lines = capsys.readouterr().out.splitlines()
    rows = [line for line in lines if line.startswith("  ")]
    for verb, row in zip(LISTED, rows, strict=True):
        assert row.startswith(f"  {verb} ")
        assert (" * " in row) == (verb in WITH_ENDPOINTS), verb
    assert max(map(len, lines)) <= 80


def test_the_options_without_a_command_are_completed(capsys):
    assert main(["completion", "words", "--", "=--he"]) == 0

    assert capsys.readouterr().out.split() == ["--help", "--help-all"]


def test_version_is_that_of_the_package(capsys):
    assert main(["--version"]) == 0

    assert capsys.readouterr().out == f"raftcache {__version__}\n"


def test_no_arguments_print_usage_and_exit_64(capsys: Captured) -> None:
    assert main([]) == 64

    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.startswith("usage: bin/cluster")


@pytest.mark.parametrize("verb", LISTED)
def test_every_verb_has_a_page_with_examples(verb: str, capsys: Captured) -> None:
    with pytest.raises(SystemExit) as ended:
        main([verb, "--help"])

    page = capsys.readouterr().out
    assert ended.value.code == 0
    assert page.startswith(f"usage: bin/cluster {verb}")
    assert f"bin/cluster {verb}" in page.partition("examples:")[2]
    assert max(len(line) for line in page.splitlines()) <= 80


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["frobnicate"], "unknown command 'frobnicate'"),
        (["statsu"], "unknown command 'statsu'; did you mean 'status'?"),
        (["elect", "x"], "unknown command 'elect'; did you mean 'lock'?"),
        (["backup"], "unknown command 'backup'; did you mean 'snapshot save'?"),
        (["restore"], "unknown command 'restore'; did you mean 'snapshot restore'?"),
        (["play", "tour"], "unknown command 'play'; did you mean 'chaos play'?"),
        (["revok"], "unknown command 'revok'; did you mean 'credentials revoke'?"),
        (["list"], "unknown command 'list'; did you mean 'keys' or 'chaos list' or 'credentials"),
        (["--file", "x"], "a command is missing"),
        (["--frob", "up"], "unrecognized arguments: --frob"),
        (["isolate"], "the following arguments are required: NODES"),
        (["isolate", "n1", "--in", "--out"], "argument --out: not allowed with argument --in"),
        (["link", "n1"], "a link has two ends; 1 named here"),
        (["link", "n1", "n2"], "which fault? --drop, --delay,"),
        (
            ["link", "n1", "n2", "--drop", "2"],
            "argument --drop: '2' is not a probability; use 0 to 1",
        ),
        (["link", "a", "b", "--drop", "1", "--type", "Vote"], "argument --type: no message is"),
        (["kill"], "the following arguments are required: NODES"),
        (["chaos"], "the following arguments are required: run|play|repair|list|show"),
        (["queue", "mail", "retry", "--limit", "5"], "--limit is only for lists"),
        (["queue", "mail", "clear", "--namespace", "a:", "1"], "`clear` deletes all jobs, and"),
        (["inspect", "hot", "--limit", "5", "user:"], "only `inspect memory` takes a PREFIX"),
        (["incr", "a", "--ttl", "5s", "b"], "argument BY: 'b' is not a whole number of 64 bits"),
        (["set", "--", "a", "b", "--json"], "unrecognized arguments: --json"),
        (["render"], "the following arguments are required: systemd|kubernetes|compose"),
        (["up", "--nodes", "0"], "argument --nodes: '0' is not a number from 1 to 25"),
        (["up", "--nodes", "x"], "argument --nodes: 'x' is not a number from 1 to 25"),
        (["up", "--wip"], "unrecognized arguments: --wip"),
        (["wait", "--timeout", "5"], "argument --timeout: 5 of what? Write 5ms or 5s"),
        (["incr", "a", "b"], "argument BY: 'b' is not a whole number of 64 bits"),
        (
            ["incr", "a", str(2**63)],
            f"argument BY: '{2**63}' is not a whole number of 64 bits",
        ),
        (["set", "a", "b", "--ttl", "30"], "argument --ttl: 30 of what? Write 30ms or 30s"),
        (
            ["set", "a", "b", "--ttl", "0s"],
            "argument --ttl: a time to live must be at least a millisecond",
        ),
        (
            ["set", "a", "b", "--if-rev", "-1"],
            "argument --if-rev: '-1' is not a whole number from 0",
        ),
        (["keys", "--limit", "0"], "argument --limit: '0' is not a whole number from 1"),
    ],
)
def test_usage_error_exits_64(arguments: list[str], message: str, capsys: Captured) -> None:
    assert main(arguments) == 64

    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.startswith(f"bin/cluster: {message}")


@pytest.mark.parametrize("verb", ["down", "status", "ps", "kill n1", "get a", "logs", "start"])
def test_every_verb_reports_a_missing_cluster_yaml(verb: str, capsys: Captured) -> None:
    assert main(verb.split()) == 69

    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.startswith(
        "bin/cluster: there is no cluster.yaml here or in any folder above\n  bin/cluster up"
    )


@pytest.mark.parametrize("verb", ["down", "status", "ps", "kill n1", "get a", "logs", "start"])
def test_every_verb_suggests_up_before_the_first_start(
    verb: str, empty_folder: Path, capsys: Captured
) -> None:
    (empty_folder / "cluster.yaml").write_text("nodes: 3\n")

    assert main(verb.split()) == 69

    assert capsys.readouterr().err == (
        "bin/cluster: there is no cluster here yet\n  bin/cluster up   creates a cluster\n"
    )
    assert not (empty_folder / ".cluster").exists()


@pytest.mark.parametrize("arguments", [["--json", "status"], ["status", "--json"]])
def test_error_is_printed_as_a_json_document(arguments: list[str], capsys: Captured) -> None:
    assert main(arguments) == 69

    printed = capsys.readouterr()
    assert printed.err == ""
    document = json.loads(printed.out)
    assert document["schema"] == 1
    assert document["verb"] == "status"
    assert document["ok"] is False
    assert document["error"] == "no_cluster"
    assert document["exit_code"] == 69


def test_a_good_file_is_checked(empty_folder: Path, capsys: Captured) -> None:
    (empty_folder / "cluster.yaml").write_text("nodes: 4\n")

    assert main(["check"]) == 0

    printed = capsys.readouterr()
    assert printed.out == (
        "cluster.yaml is valid: cluster demo, 4 nodes on 127.0.0.1, clients from port 7401\n"
    )
    assert printed.err.startswith("warning: cluster.yaml:1:8: nodes: 4 tolerate no more failures")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (
            wal_format._MAGIC + b"\x01\0\0\0" + bytes(500),
            "is a part of a node's log, which only that node",
        ),
        (
            snapshot_format._MAGIC + b"\x01\0\0\0" + bytes(500),
            "is a snapshot: all data of a cluster",
        ),
        (
            b'{"identity": {"cluster_id": "x", "node_id": "n1"}}',
            "names the node of a data directory",
        ),
        (b"\x7fELF\0\0", "is not text"),
        (bytes(500), "is not text"),
    ],
)
def test_check_identifies_a_file_of_another_kind(
    content: bytes, message: str, empty_folder: Path, capsys: Captured
) -> None:
    path = empty_folder / "file"
    path.write_bytes(content)

    assert main(["check", str(path)]) == 78

    error = capsys.readouterr().err
    assert message in error
    assert "bin/cluster s" in error or "bin/cluster check" in error, "it says what to do"


def test_check_verifies_a_history_for_linearizability(empty_folder: Path, capsys: Captured) -> None:
    path = empty_folder / "history.jsonl"
    ok = b'"key": "k", "outcome": "ok", "call_ns": '
    lines = [
        b'{"schema": 1, "kind": "history"}\n',
        b'{"client": "a", "op": "set", "args": {"value": "v"}, ' + ok + b'1, "return_ns": 2}\n',
        b'{"client": "a", "op": "get", ' + ok + b'3, "return_ns": 4, "result": {"found": true, '
        b'"value": "v"}}\n',
    ]
    path.write_bytes(b"".join(lines))

    assert main(["check", str(path)]) == 0
    assert "2 operations on 1 keys are linearizable" in capsys.readouterr().out

    path.write_bytes(b"".join(lines).replace(b'"value": "v"}}', b'"value": "w"}}'))

    assert main(["check", str(path)]) == 1
    assert "returned w, which nobody had ever tried to write" in capsys.readouterr().out


def test_a_bad_file_is_exit_code_78_and_nothing_is_made(
    empty_folder: Path, capsys: Captured
) -> None:
    (empty_folder / "cluster.yaml").write_text("nodes: 4\nnod: 1\n")

    assert main(["check"]) == 78
    assert main(["up"]) == 78
    assert main(["up", "--dry-run"]) == 78

    assert capsys.readouterr().err.count("cluster.yaml:2:1: unknown setting `nod`") == 3
    assert not (empty_folder / ".cluster").exists()


def test_a_dry_run_makes_nothing(empty_folder: Path, capsys: Captured) -> None:
    (empty_folder / "cluster.yaml").write_text("base_port: auto\n")

    assert main(["up", "--dry-run", "--nodes", "2"]) == 0

    assert "would start a new cluster, 'demo', of 2 nodes" in capsys.readouterr().out
    assert not (empty_folder / ".cluster").exists()


@pytest.mark.parametrize("options", [(), ("--plaintext",), ("--wipe", "--nodes", "1")], ids=str)
def test_a_dry_run_plans_with_the_file_that_up_would_write(empty_folder, monkeypatch, options):
    for name, answer in {"is_free": True, "describe_users": []}.items():  # The ports are fixed.
        monkeypatch.setattr(observation, name, Mock(return_value=answer))
    monkeypatch.setenv(PASSWORD_VARIABLE, "a-long-enough-password")
    dry_run = ("up", "--dry-run", "--json", *options)

    code, out, err = run_here(*dry_run)

    assert (code, list(empty_folder.iterdir())) == (0, []), err
    plan = json.loads(out)
    assert plan["steps"].pop(0)["action"] == "write_file"
    write_cluster_file(empty_folder, print, plaintext="--plaintext" in options)
    assert plan == json.loads(run_here(*dry_run)[1])


def test_internal_error_prints_one_line_and_saves_the_traceback(
    empty_folder: Path, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fail(_path: Path) -> None:
        raise ZeroDivisionError("a planted bug")

    monkeypatch.setattr("orchestrator.cli.commands.config.read_spec", fail)
    monkeypatch.setattr("tempfile.tempdir", str(empty_folder))
    (empty_folder / "cluster.yaml").write_text("nodes: 3\n")

    assert main(["check"]) == 70

    lines = capsys.readouterr().err.splitlines()
    assert lines[0] == "bin/cluster: internal error (ZeroDivisionError: a planted bug)"
    place = Path(lines[1].removeprefix("  details: "))
    assert "in fail" in place.read_text()


def test_a_ctrl_c_is_exit_code_130(capsys: Captured, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(_arguments: list[str]) -> int:
        raise KeyboardInterrupt

    monkeypatch.setattr("orchestrator.cli.dispatch.run", interrupt)

    assert main(["status"]) == 130
    assert capsys.readouterr().err == "\n"


def test_terminal_control_bytes_are_escaped() -> None:
    assert printable(b"a\x1b[31m\r\n\xff\xc3\xa4") == "a\\x1b[31m\\x0d\n\\xffä"
    assert printable("\u202e\x85".encode()) == "\\xe2\\x80\\xae\\xc2\\x85"


def test_paths_in_suggested_commands_are_one_argument(empty_folder, capsys):
    (empty_folder / "all data.snapshot").write_bytes(b"RAFTCSNP")

    assert main(["check", "all data.snapshot"]) == 78

    hint = capsys.readouterr().err.splitlines()[1]
    assert hint.startswith("  bin/cluster snapshot restore 'all data.snapshot'   ")


def test_too_long_file_name_is_a_user_error(empty_folder, capsys):

    assert main(["check", "x" * 300]) == 78

    assert capsys.readouterr().err == (
        f"bin/cluster: {'x' * 300}: File name too long\n  use a shorter path\n"
    )
