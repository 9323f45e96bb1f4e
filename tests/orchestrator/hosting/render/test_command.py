"""``render``: prints files, or writes them."""

import json

import pytest

from orchestrator.cli import main

HOSTS = ["--hosts", "n1.example,n2.example"]


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "cluster.yaml").write_text("cluster: orders\nnodes: 3\n")
    return tmp_path


def test_one_file_is_printed_as_it_is(here, capsys):
    assert main(["render", "compose"]) == 0
    printed = capsys.readouterr().out
    assert main(["render", "compose", "--output", "files"]) == 0

    assert printed == (here / "files" / "compose.yaml").read_text()
    assert "name: orders" in printed


def test_several_files_are_printed_with_their_names(capsys):
    assert main(["render", "systemd", *HOSTS]) == 0

    printed = capsys.readouterr().out
    for name in ("raftcache.service", "n1.example.env", "n2.example.env"):
        assert f"# ----- {name} -----\n" in printed


def test_files_that_were_changed_are_only_replaced_with_force(here, capsys):
    command = ["render", "systemd", *HOSTS, "--output", "files"]
    assert main(command) == 0
    assert main(command) == 0
    unit = here / "files" / "raftcache.service"
    unit.write_text("changed")
    (here / "files" / "n1.example.env").unlink()

    assert main(command) == 78
    assert "raftcache.service exists with different content" in capsys.readouterr().err
    assert [path.name for path in sorted(unit.parent.iterdir())] == [
        "n2.example.env",
        "raftcache.service",
    ]
    assert main([*command, "--force"]) == 0
    assert unit.read_text() != "changed"


@pytest.mark.parametrize("target", ["kubernetes", "compose"])
def test_all_containers_have_the_image_of_the_option(here, capsys, target):
    (here / "cluster.yaml").write_text("gateway: {redis: auto}\n")

    assert main(["render", target, "--image", "example.org/cache:7", "--share-hosts"]) == 0

    lines = [line.strip() for line in capsys.readouterr().out.splitlines()]
    assert {line for line in lines if line.startswith("image:")} == {"image: example.org/cache:7"}
    assert "affinity:" not in lines


@pytest.mark.parametrize("words", [["systemd", "--image", "a"], ["compose", "--image", "a\nb: c"]])
def test_an_image_that_cannot_be_used_is_refused(words, capsys):
    assert main(["render", *words, *HOSTS]) == 64
    assert "image" in capsys.readouterr().err


def test_the_round_trip_time_takes_precedence_over_the_file(here, capsys):
    (here / "cluster.yaml").write_text("raft: {heartbeat: 70ms, election_timeout: 210ms-400ms}")

    assert main(["render", "kubernetes"]) == 0
    assert "--raft-heartbeat=70ms" in capsys.readouterr().out
    assert main(["render", "kubernetes", "--round-trip", "50ms"]) == 0
    printed = capsys.readouterr().out
    assert "--raft-heartbeat=150ms" in printed
    assert "--raft-election-timeout=500ms-1000ms" in printed


@pytest.mark.parametrize(("round_trip", "warns"), [("600ms", False), ("601ms", True)])
def test_a_round_trip_above_the_measured_limit_is_accepted_with_a_warning(
    round_trip, warns, capsys
):
    assert main(["render", "compose", "--round-trip", round_trip]) == 0
    assert ("warning: with round trips above 600ms" in capsys.readouterr().err) == warns


def test_up_says_that_it_does_not_use_the_hosts(here, capsys):
    (here / "cluster.yaml").write_text("base_port: auto\nhosts: [n1.example]\n")

    assert main(["up", "--dry-run"]) == 0
    printed = capsys.readouterr()
    assert "not on the `hosts` in cluster.yaml" in printed.err
    assert "render systemd" in printed.err


def test_without_a_cluster_file_the_defaults_apply(here, capsys):
    (here / "cluster.yaml").unlink()

    assert main(["render", "compose", "--json"]) == 0
    assert "--cluster=demo" in json.loads(capsys.readouterr().out)["files"]["compose.yaml"]


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["systemd"], 78, "the names of the hosts are missing"),
        (["systemd", "--hosts", ""], 78, "the names of the hosts are missing"),
        (["systemd", "--hosts", "n1,,n2"], 64, "use a host name"),
        (["systemd", "--hosts", "n1,n1"], 64, "n1 is here twice"),
        (["systemd", "--hosts", "../n1"], 64, "use a host name"),
        (["swarm"], 64, "invalid choice"),
        (["compose", "--round-trip", "1m"], 64, "use up to 10s"),
        (["compose", "--round-trip", "50"], 64, "50 of what?"),
        (["compose", "--output", "cluster.yaml"], 78, "cluster.yaml"),
        (["compose", "--output", "/dev/null/files"], 78, "/dev/null/files"),
    ],
)
def test_invalid_arguments_are_reported(arguments, code, message, capsys):
    assert main(["render", *arguments]) == code
    assert message in capsys.readouterr().err
