"""The commands for keys, with a real node."""

import json

import pytest

from raftcache.client import Client, Set
from tests.support.shell import cluster_in
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("data"), "nodes: 1\nbase_port: auto\n") as shell:
        yield shell


@pytest.fixture
def shell(shared):
    with Client.local(shared.folder, timeout=BOUND_S) as client:
        client.delete_range("")
    return shared


def test_status_shows_the_keys_and_watch_the_load(shell) -> None:
    assert "cache: 0 keys, 0B of 512MiB\n" in shell("status")[1]
    assert shell("set", "a", "b")[0] == 0
    assert "cache: 1 key, " in shell("status")[1]
    assert shell.document("status")["keys"] == 1

    with (
        Client.local(shell.folder, timeout=BOUND_S) as cache,
        shell.running("status", "--watch", "--json") as watch,
    ):
        for line in watch.stdout:
            cache.incr("n")
            seen = json.loads(line)
            if seen["operations_per_second"] and seen["connections"] == 1:
                break
        assert seen["keys"] == 2
        assert seen["time"]

    with shell.running("status", "--watch") as watch:
        assert any("0 operations/s   0 client connections" in line for line in watch.stdout)


def test_keys_expire_as_the_commands_say(shell) -> None:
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


def test_any_number_of_keys_with_a_prefix_are_deleted(shell) -> None:
    names = [b"user:%05d" % number for number in range(12_000)]
    with Client.local(shell.folder / "cluster.yaml") as client:
        for first in range(0, len(names), 1_000):
            client.batch([Set(name, b"") for name in names[first : first + 1_000]])
        client.set("user;", b"")  # the next key after all with the prefix

        assert shell("delete", "--prefix", "user:")[1] == "deleted 12,000 keys\n"
        assert client.count("") == 1


def test_empty_values_and_zeros_are_not_taken_for_missing_ones(shell):
    first = shell.document("set", "empty", "", "--if-rev", "0")["mod_rev"]
    for words, code, out in [
        ("get empty", 0, "\n"),
        ("get empty --raw", 0, ""),
        ("set empty x --if-rev 0", 1, ""),
        ("delete empty --if-rev 0", 1, ""),
        ("delete --prefix e --if-rev 0", 64, ""),
        ("delete --prefix=", 64, ""),
        ("incr n 0", 0, "0\n"),
        ("copy empty n --if-absent", 1, ""),
        ("copy empty other", 0, "copied\n"),
        ("copy other n --move", 0, "moved\n"),
        ("keys --values", 0, "empty  \nn  \n"),
        ("keys --limit 1", 0, "empty\n"),
        ("keys --count --limit 3", 0, "2\n"),
        ("keys --count --limit 1", 0, "1\n"),
        ("keys n --count", 0, "1\n"),
        ("append n ab", 0, "2\n"),
        (f"delete empty --if-rev {first}", 0, "deleted\n"),
    ]:
        assert shell(*words.split())[:2] == (code, out), words
    change = shell("watch", "--prefix", "n", "--from-rev", str(first), "-n", "2", "--prev")[1]
    assert [line.split()[2:] for line in change.splitlines()] == [
        ["n", "0", "(new)"],
        ["n", "(before:", "0)"],
    ]
