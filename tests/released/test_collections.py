"""Collections during an upgrade, and in the client and the gateway of release 0.2.0."""

import shutil
import subprocess
import sys
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from raftcache.client import Client
from tests.support.paths import ROOT
from tests.support.redis_cluster import OK, run
from tests.support.redis_gateway import RedisGateway, Wire
from tests.support.shell import Shell
from tests.support.waiting import BOUND_S, wait_until

from .releases import PACKAGES, check_out
from .situations import succeed

pytestmark = pytest.mark.processes

RELEASE = "0.2.0"
YAML = "base_port: auto\ngateway: {http: auto, redis: auto}\n"
OLD_CLIENT = """
import sys
import raftcache
from raftcache.client import Client, NearCache, WrongType

assert raftcache.__file__.startswith(sys.argv[2])
cache = Client(sys.argv[1], timeout=120).namespace("redis/0/")
with NearCache(cache, "", max_age=600) as near, cache.watch(prefix="", prev=True) as watch:
    near.load()
    assert near.get("later") is None
    print("ready", flush=True)
    events = [(event.key, event.value) for event in (watch.next(120), watch.next(120))]
    assert events == [(b"later", None), (b"text", b"2")], events
    while near.get("text") != b"2":
        watch.next(0.01)
    assert near.get("later") is None
    for read in (near.get, cache.get):
        try:
            sys.exit(f"it has read {read('jobs')!r}")
        except WrongType as error:
            assert "list" in str(error)
assert [item.key for item in cache.items()] == [b"hits", b"text"]
assert [*cache.keys()] == [b"hits", b"jobs", b"later", b"text"]
assert cache.delete("later")
"""


@pytest.fixture
def old_source(request, tmp_path):
    check_out(getattr(request, "param", RELEASE), tmp_path / "old")
    return tmp_path / "old"


@pytest.fixture
def shell(old_source, tmp_path, monkeypatch):
    """Start a cluster with a release, then replace its source with the current source."""
    folder = shutil.copytree(old_source, tmp_path / "cluster")
    shell = Shell(folder, YAML, root=folder)
    try:
        shell.document("up")
        for package in PACKAGES:
            shutil.rmtree(folder / package)
            shutil.copytree(ROOT / package, folder / package)
        shell.root = ROOT
        monkeypatch.chdir(folder)
        yield shell
    finally:
        shell.end()


def check_old_gateway(state):
    """Check the gateway, which still runs release 0.2.0 because it has not been restarted."""
    with Wire(int(state["redis"].rpartition(":")[2])) as old:
        assert b"list" in old.ask("GET", "jobs")
        assert old.ask("GET", "text") == b"$1\r\n2\r\n"
        assert b"jobs" in old.ask("SCAN", 0)
        with urlopen(f"http://{state['gateway']}/api/v1/keys?values=true", timeout=BOUND_S) as page:
            assert b"jobs" not in page.read()
        with pytest.raises(HTTPError, match="409") as raised:
            urlopen(f"http://{state['gateway']}/api/v1/key/redis%2F0%2Fjobs", timeout=BOUND_S)
        raised.value.close()
        assert old.ask("DEL", "jobs") == b":1\r\n"


def test_collections_begin_after_the_upgrade_and_old_programs_go_on(shell, old_source):
    state = shell.remembered()
    endpoints = [node["client"] for node in state["nodes"]]
    command = [sys.executable, "-c", OLD_CLIENT, ",".join(endpoints), str(old_source)]
    with Client(endpoints, timeout=BOUND_S) as cache:
        for name in ("hits", "text"):
            cache.set(f"redis/0/{name}", "1")
    succeed("stop n1 n2 n3", "start", "wait")
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        wait_until(lambda: wire.ask("RPUSH", "jobs", "a") == b":1\r\n")

        with subprocess.Popen(command, cwd=old_source, stdout=subprocess.PIPE) as old_client:
            assert old_client.stdout.readline() == b"ready\n"
            wire.ask_all([["RPUSH", "later", "a"], ["SET", "text", 2]])
        assert old_client.returncode == 0

    status = shell.status("ok")
    assert status["gateway"]["build"] != status["build"]
    check_old_gateway(state)


def await_equal_digests(endpoints):
    with Client(endpoints, timeout=BOUND_S) as cache:
        wait_until(lambda: len({cache.hash(endpoint)["digest"] for endpoint in endpoints}) == 1)


def check_groups_are_refused(wire):
    for text in (
        "XGROUP CREATE s g 0",
        "MULTI; XGROUP CREATE s g 0; EXEC",
        """EVAL "redis.call('set', 'a', 1) redis.call('xgroup', 'create', 's', 'g', 0)" 0""",
    ):
        *_, refusal, exists = run(wire, f"{text}; EXISTS a")
        assert (b"upgrade" in refusal, exists) == (True, b":0\r\n"), refusal


@pytest.mark.parametrize("old_source", ["0.4.0"], indirect=True)
def test_a_stream_gets_consumer_groups_when_the_last_node_is_upgraded(shell):
    state = shell.remembered()
    endpoints = [node["client"] for node in state["nodes"]]
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        run(wire, "; ".join(["XADD s 1-* f job"] * 5))
        check_groups_are_refused(wire)

        succeed("restart n1", "wait", "transfer n1")
        assert run(wire, "XDEL s 1-2; XTRIM s MAXLEN 3") == [b":1\r\n"] * 2
        check_groups_are_refused(wire)
        await_equal_digests(endpoints)
        succeed("restart n2", "wait", "restart n3", "wait")

        wait_until(lambda: run(wire, "XGROUP CREATE s g 0") == [OK])
        assert wire.ask("XINFO", "GROUPS", "s").endswith(b"lag\r\n:3\r\n")
        assert run(wire, "XREADGROUP GROUP g c STREAMS s >")[0].count(b"job") == 3
        with Wire(int(state["redis"].rpartition(":")[2])) as old_gateway:
            trim = "return redis.call('xtrim', 's', 'maxlen', 1)"
            assert old_gateway.ask("EVAL", trim, 0) == b":2\r\n"
        assert run(wire, "XACK s g 1-1 1-3 1-4") == [b":3\r\n"]
    await_equal_digests(endpoints)
