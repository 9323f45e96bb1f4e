"""Follows the page "Beyond one cluster": twemproxy in front of two clusters."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from threading import Event

import pytest
import redis

from orchestrator.admin.observe.probe import is_listening
from orchestrator.hosting.processes.ports import reserve_ports
from tests.support.pages import blocks, files, programs
from tests.support.paths import ROOT
from tests.support.programs import system_daemon
from tests.support.redis_gateway import Wire, command
from tests.support.shell import cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

PAGE = ROOT / "docs/operate/beyond-one-cluster.md"
CLUSTER = "nodes: 3\nbase_port: auto\ngateway: {redis: auto}"
SHOWN_GATEWAYS = ("127.0.0.1:7479", "127.0.0.1:8479")
SHOWN_PORT = "6380"
KEYS = [b"key:%d" % number for number in range(100)]
UNKNOWN_COMMANDS = (
    *("HELLO 3", "CLIENT SETINFO lib-name x", "MULTI", "BLPOP a 1", "PUBLISH a b", "XADD a * f v"),
    *("RENAME a b", "SCRIPT LOAD return", "SCAN 0", "KEYS *", "FLUSHDB", "INFO", "SELECT 1"),
    *("MSETNX a b", "EXPIRE a 1 NX", "DBSIZE"),
)


@pytest.fixture
def nutcracker():
    return system_daemon("nutcracker")


@pytest.fixture
def clusters(tmp_path_factory):
    with ExitStack() as stack:
        folders = [tmp_path_factory.mktemp("cluster") for _ in SHOWN_GATEWAYS]
        yield [stack.enter_context(cluster_in(folder, CLUSTER)) for folder in folders]


@pytest.fixture
def proxy_port(nutcracker, clusters, tmp_path):
    """Run the page's command with the page's configuration, on free ports."""
    [(name, configuration)] = files(PAGE)
    [block] = blocks(PAGE)
    with closing(reserve_ports("127.0.0.1", [1, 2], start=hash(tmp_path))) as reserved:
        port, stats_port = reserved.base + 1, reserved.base + 2
        configuration = configuration.replace(SHOWN_PORT, str(port))
        for shown, shell in zip(SHOWN_GATEWAYS, clusters, strict=True):
            assert shown in configuration
            configuration = configuration.replace(shown, shell.remembered()["redis"])
        (tmp_path / name).write_text(configuration)
        arguments = [nutcracker, *block.text.split()[1:], "--stats-port", str(stats_port)]
        with subprocess.Popen(arguments, cwd=tmp_path) as proxy:
            try:
                wait_until(
                    lambda: proxy.poll() is not None or is_listening(f"tcp://127.0.0.1:{port}")
                )
                assert proxy.poll() is None
                yield port
            finally:
                proxy.kill()


@pytest.fixture
def cache(proxy_port):
    [program] = programs(PAGE)
    assert SHOWN_PORT in program
    variables = {}
    exec(program.replace(SHOWN_PORT, str(proxy_port)), variables)  # noqa: S102 - our own page
    with variables["cache"] as client:
        yield client


def keys_in(shell):
    with redis.Redis.from_url(f"redis://{shell.remembered()['redis']}") as gateway:
        return gateway.keys()


def test_every_write_is_applied_once_while_leaders_are_killed(cache, clusters):
    rounds = 0
    stop = Event()

    def increment_all_keys():
        nonlocal rounds
        while not stop.is_set():
            pipeline = cache.pipeline(transaction=False)
            for key in KEYS:
                pipeline.incr(key)
            assert pipeline.execute() == [rounds + 1] * len(KEYS)
            rounds += 1

    def wait_for_a_whole_round():
        wanted = rounds + 2
        wait_until(lambda: rounds >= wanted or writer.done())

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(increment_all_keys)
        try:
            wait_for_a_whole_round()
            for shell in clusters:
                shell.document("kill", "leader")
                wait_for_a_whole_round()
        finally:
            stop.set()
    writer.result()

    assert cache.mget(KEYS) == [b"%d" % rounds] * len(KEYS)
    first, second = map(keys_in, clusters)
    assert sorted(first + second) == sorted(KEYS)
    assert min(len(first), len(second)) > len(KEYS) / 3


def test_proxy_has_the_described_limits(cache, clusters, proxy_port):
    for line in UNKNOWN_COMMANDS:
        with Wire(proxy_port) as connection:
            connection.send(command(*line.split()))
            assert connection.is_closed(), line

    cache.mset(dict.fromkeys(KEYS, "old"))
    in_first, in_second = (keys_in(shell)[0] for shell in clusters)
    assert cache.exists(in_first, in_second) == 1
    tagged = [b"{user:7}:" + key for key in KEYS]
    cache.mset(dict.fromkeys(tagged, "old"))
    assert cache.exists(*tagged) == len(tagged)

    clusters[1].document("down")
    for _ in range(5):  # Repeated failures must not move keys to the other cluster.
        with pytest.raises(redis.ResponseError):
            cache.mset({in_first: "new", in_second: "new"})
    assert cache.get(in_first) == b"new"
    assert cache.ping()
