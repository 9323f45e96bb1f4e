"""Standalone nodes of a release: their data folders, their key files, and a rolling upgrade."""

import signal
from contextlib import suppress
from pathlib import Path

import pytest

from raftcache.client import Client
from raftcache.errors import Forbidden, Unsupported
from raftcache.gateway.access.token_file import TokenFile
from tests.support.standalone_nodes import hosts
from tests.support.waiting import wait_until

from .releases import (
    PREVIOUS_RELEASE,
    check_out,
    recorded,
    releases_with,
    unpack,
)
from .situations import succeed
from .stored_data import ITEMS, describe_items, write_all_kinds

__all__ = ["hosts"]
all_releases = pytest.mark.parametrize("release", releases_with("standalone.tar.xz"))


@pytest.fixture
def stored(release, tmp_path):
    return unpack(release, "standalone", tmp_path)


def client(host, stored, name):
    return Client(host.endpoint, key=stored / "keys" / f"client-{name}.json", timeout=60)


@pytest.mark.processes
@all_releases
def test_data_folder_opens_and_clients_keep_their_roles(release, stored, hosts):
    [host] = hosts.add(1)
    host.data = stored / "data"
    host.start("--name", "n1", "--keys", str(stored / "keys"))

    with client(host, stored, "dashboard") as cache:
        assert describe_items(cache) == recorded(release, ITEMS["standalone"])
        with pytest.raises(Forbidden):
            cache.set("a", "b")
    for name in ("web", "admin"):
        with client(host, stored, name) as cache:
            assert cache.incr(name) == 1


@pytest.mark.processes
@all_releases
def test_data_folder_can_be_restored(release, stored, hosts):
    [host] = hosts.add(1)
    host.start("--restore", str(stored / "data"))

    with Client(host.endpoint, timeout=60) as cache:
        assert describe_items(cache) == recorded(release, ITEMS["standalone"])


@all_releases
def test_key_files_can_be_changed_and_a_begun_replacement_continues(stored):
    keys = stored / "keys"

    succeed(
        f"credentials list {keys}",
        f"credentials replace {keys} web --next",
        f"credentials add {keys} n2 --node",
        f"credentials revoke {keys} dashboard",
        f"credentials replace {keys} cluster",
    )


@all_releases
def test_tokens_keep_their_roles(stored):
    lines = dict(line.split() for line in (stored / "tokens").read_text().splitlines())
    tokens = TokenFile(str(stored / "tokens"))

    assert list(lines) == ["read", "write", "admin"]
    assert [tokens.role_of(token.encode()).name.lower() for token in lines.values()] == list(lines)


@pytest.mark.processes
def test_nodes_have_the_same_data_at_each_step_of_a_rolling_upgrade(hosts, tmp_path):
    source = tmp_path / "source"
    check_out(PREVIOUS_RELEASE, source)
    nodes = hosts.add(3)
    join = ("--join", hosts.addresses(nodes))
    for host in nodes:
        host.start(*join, before=("env", "-C", str(source)))

    def has_session():
        with suppress(Unsupported):
            return cache.session()

    def all_agree():
        found = [cache.hash(host.endpoint) for host in nodes]
        return len({(one["at"], one["digest"]) for one in found}) == 1

    with Client([host.endpoint for host in nodes], timeout=60) as cache:
        wait_until(has_session, "the nodes have agreed on a version with sessions")
        cache.set("bound", "1", bind=True)
        for step, host in enumerate(nodes, 1):
            assert str(source) in Path(f"/proc/{host.process.pid}/environ").read_text()
            assert host.stop(signal.SIGTERM) == 0
            host.start(*join)
            host.wait_for("leader", "follower")
            write_all_kinds(cache, f"step{step}")
            wait_until(all_agree, "all nodes have the same data")
            assert cache.get("counter") == b"%d" % (7 * step)
        assert cache.get("bound") == b"1"
