"""`export URL` to a Redis that evicts keys, or that runs out of memory."""

from itertools import count

import pytest

from orchestrator.admin.data.files import parts
from orchestrator.admin.data.redis_copy.cluster_side import ClusterReader
from orchestrator.admin.data.redis_copy.redis_writer import RedisWriter
from orchestrator.admin.data.redis_copy.server import RedisServer
from orchestrator.errors import TryAgain

from .servers import DAY_MS, LONG, problems

pytestmark = pytest.mark.processes

POLICIES = (
    "noeviction",
    *("allkeys-lru", "allkeys-lfu", "allkeys-random"),
    *("volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"),
)
COLLECTIONS = {
    "list": ["RPUSH key a b a c d"],
    "expiring list": ["RPUSH key a b a c d", f"PEXPIRE key {DAY_MS}"],
    "set": ["SADD key a b c d e"],
    "hash": ["HSET key a 1 b 2 c 3 d 4 e 5"],
    "zset": ["ZADD key 1 a 2 b 3 c 4 d 5 e"],
    "stream": [*(f"XADD key {n}-0 f 1" for n in range(1, 5)), "XDEL key 4-0"],
    "empty stream": ["XADD key MAXLEN 0 7-7 f 1"],
    "consumer groups": [
        *("XADD key 1-0 f 1", "XGROUP CREATE key g 0", "XGROUP CREATE key h 0"),
        "XREADGROUP GROUP g ann STREAMS key >",
    ],
}
JOBS = 3_000
JOB_BYTES = 1_000


@pytest.fixture
def shell(empty_cluster):
    return empty_cluster


def store_jobs(shell, source, *commands):
    source.run(("RPUSH", "jobs", *(b"%*d" % (JOB_BYTES, n) for n in range(JOBS))), *commands)
    shell.document("import", source.url)


def limit_memory(server, policy, free_bytes):
    used = int(server.ask("INFO", "memory").split(b"used_memory:")[1].split()[0])
    server.run(f"CONFIG SET maxmemory-policy {policy}", f"CONFIG SET maxmemory {used + free_bytes}")


def evict_before_command(monkeypatch, server, position):
    """Delete the staging keys before one command on them. The returned list shows if it came."""
    send_all = RedisServer.send_all
    positions = count()
    evicted = []

    def send(self, command):
        if ".raftcache-export-" in repr(command[:2]) and next(positions) == position:
            evicted.append(server.ask("DEL", command[1]))
        return send_all(self, [command])[0]

    monkeypatch.setattr(RedisServer, "send_all", lambda self, all_: [send(self, c) for c in all_])
    return evicted


@pytest.mark.parametrize("kind", COLLECTIONS)
def test_eviction_before_any_command_leaves_all_or_nothing(
    shell, source, target, monkeypatch, kind
):
    source.run(*COLLECTIONS[kind])
    shell.document("import", source.url)
    monkeypatch.setattr(parts, "ELEMENTS_MAX", 2)
    monkeypatch.setattr("orchestrator.admin.data.exporter._PARTS", 2)
    codes = set()
    for position in count():
        target.run("FLUSHALL")
        with monkeypatch.context() as patch:
            evicted = evict_before_command(patch, target, position)
            code, _, _ = shell("export", target.url)
        codes.add(code)
        assert target.contents() == ({} if code else source.contents())
        shell.document("export", target.url)
        assert target.contents() == source.contents()
        if not evicted:
            break
    assert codes == {0, 1}


@pytest.mark.parametrize("commands", [(), (f"PEXPIRE jobs {DAY_MS}",)], ids=["lasting", "expiring"])
@pytest.mark.parametrize("policy", POLICIES)
def test_export_to_a_small_redis_fails_and_can_be_repeated(shell, source, target, policy, commands):
    store_jobs(shell, source, *commands)
    limit_memory(target, policy, JOBS * JOB_BYTES // 2)
    report = shell.document("export", target.url, code=1)
    assert "stopped after 0 keys" in report["message"]
    assert "raise maxmemory" in report["hint"]
    assert target.contents() == {}
    target.run("CONFIG SET maxmemory 0")
    shell.document("export", target.url)
    assert target.contents() == source.contents()


def test_failed_overwrite_keeps_the_old_collection(shell, source, target):
    store_jobs(shell, source, f"PEXPIRE jobs {DAY_MS}")
    target.run("RPUSH jobs old")
    before = target.contents()
    limit_memory(target, "volatile-lru", JOBS * JOB_BYTES // 2)
    shell.document("export", target.url, "--force", code=1)
    assert target.contents() == before


def test_lasting_collection_takes_the_place_of_expiring_keys(shell, source, target):
    store_jobs(shell, source)
    target.run(*(("SET", n, bytes(8 * JOB_BYTES), "PX", DAY_MS) for n in range(JOBS // 4)))
    limit_memory(target, "volatile-ttl", 0)
    shell.document("export", target.url)
    assert target.ask("LLEN", "jobs") == b":%d\r\n" % JOBS


def test_repeated_export_needs_no_room_for_a_second_copy(shell, source, target):
    store_jobs(shell, source)
    shell.document("export", target.url)
    limit_memory(target, "allkeys-lru", JOBS * JOB_BYTES // 2)
    assert shell.document("export", target.url)["kept"] == 1
    assert target.contents() == source.contents()


def test_export_that_stops_removes_its_staging_key(shell, source, target, monkeypatch):
    source.run("SELECT 3", ("RPUSH", "list", *range(LONG)))
    shell.document("import", source.url)
    chunks = ClusterReader.chunks

    def stop(reader, database):
        chunk = next(chunks(reader, database))
        yield chunk._replace(rows=chunk.rows[:1])
        assert target.contents(3)
        raise TryAgain("no node answered")

    monkeypatch.setattr(ClusterReader, "chunks", stop)
    shell.document("export", target.url, code=2)
    assert target.contents(3) == {}


@pytest.mark.parametrize(
    ("policy", "max_bytes"), [("noeviction", 2**30), ("allkeys-lru", 2**30), ("volatile-lru", 0)]
)
def test_staging_key_of_a_killed_export_expires(
    shell, source, target, monkeypatch, policy, max_bytes
):
    source.run(("RPUSH", "list", *range(LONG)))
    shell.document("import", source.url)
    target.run(f"CONFIG SET maxmemory-policy {policy}", f"CONFIG SET maxmemory {max_bytes}")
    write = RedisWriter.write

    def die(writer, database, rows):
        write(writer, database, rows[:1])
        raise TryAgain("no node answered")

    with monkeypatch.context() as patch:
        patch.setattr(RedisWriter, "write", die)
        patch.setattr(RedisWriter, "close", lambda _: None)
        shell.document("export", target.url, code=2)

    (staging_name,) = target.strings("KEYS", "*")
    assert int(target.ask("TTL", staging_name)[1:]) > 0
    shell.document("export", target.url)
    assert target.contents() == source.contents()
    assert target.ask("TTL", "list") == b":-1\r\n"


def test_existing_key_that_is_evicted_during_the_export_is_missing(
    shell, source, target, monkeypatch
):
    source.run("SET string 1", "RPUSH list 1", "SET unreadable 1")
    shell.document("import", source.url)
    target.run("SET string 1", "RPUSH list 1", "XGROUP CREATE unreadable group $ MKSTREAM")
    monkeypatch.setattr(RedisWriter, "close", lambda _: target.run("DEL string list"))

    report = shell.document("export", target.url, code=1)

    assert problems(report) == {"destination_differs": ["list", "string"], "exists": ["unreadable"]}
