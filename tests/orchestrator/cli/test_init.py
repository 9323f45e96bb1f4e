"""A first cluster without a file, and the commands for the time that keys have left."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.cli import main
from orchestrator.hosting.config import FILE_NAME
from orchestrator.hosting.config.example import example
from raftcache.client import Client, Set
from tests.support.paths import ROOT
from tests.support.shell import Shell


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    made = Shell(tmp_path, "nodes: 1\nbase_port: auto\n")
    assert made("up")[0] == 0
    yield made
    made.end()


def test_init_template_equals_the_repository_cluster_yaml() -> None:
    assert example() == (ROOT / FILE_NAME).read_text(), "python -m orchestrator.cli.reference"


def test_init_writes_a_file_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)

    assert main(["init"]) == 0
    assert str(tmp_path / FILE_NAME) in capsys.readouterr().out
    assert main(["check"]) == 0
    (tmp_path / FILE_NAME).write_text("nodes: 5\n")
    assert main(["init"]) == 78
    assert (tmp_path / FILE_NAME).read_text() == "nodes: 5\n"
    assert "--force" in capsys.readouterr().err
    assert main(["init", "--force"]) == 0


@pytest.mark.processes
def test_keys_expire_as_the_commands_say(shell: Shell) -> None:
    assert shell("set", "token", "a", "--ttl", "1h")[0] == 0
    assert shell("set", "token", "c", "--keep-ttl")[0] == 0
    assert 3_500 < float(shell("ttl", "token")[1]) <= 3_600
    assert shell("expire", "token", "never")[0] == 0
    assert shell("ttl", "token")[1] == "never\n"
    assert shell("set", "token", "b", "--if-absent")[0] == 1
    assert shell("ttl", "nothing")[0] == shell("expire", "nothing", "1s")[0] == 1
    assert shell("incr", "visits", "2", "--ttl", "1h")[1] == "2\n"
    assert float(shell("ttl", "visits")[1]) > 3_500
    assert shell("delete", "--prefix", "to")[1] == "deleted 1 key\n"
    assert shell("delete", "--prefix", "to")[0] == 1
    assert shell("delete")[0] == 64


@pytest.mark.processes
def test_any_number_of_keys_with_a_prefix_are_deleted(shell: Shell) -> None:
    names = [b"user:%05d" % number for number in range(12_000)]
    with Client.local(shell.folder / "cluster.yaml") as client:
        for first in range(0, len(names), 1_000):
            client.batch([Set(name, b"") for name in names[first : first + 1_000]])
        client.set("user;", b"")  # the next key after all with the prefix

        assert shell("delete", "--prefix", "user:")[1] == "deleted 12,000 keys\n"
        assert client.count("") == 1
