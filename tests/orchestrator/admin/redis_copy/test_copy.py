"""`import URL` and `export URL` between real servers and a real node."""

import pytest

from orchestrator.admin.data import client
from orchestrator.admin.data.redis_copy.cluster_side import ClusterWriter
from orchestrator.admin.data.redis_copy.redis_writer import RedisWriter
from orchestrator.admin.data.redis_copy.server import RedisServer
from orchestrator.errors import TryAgain
from raftcache.client import Client
from tests.support.shell import cluster_in
from tests.support.waiting import BOUND_S, wait_until

from .servers import DAY_MS, LONG, after_the_copy, problems

pytestmark = pytest.mark.processes

VALUE_BYTES = 16 * 1024
CLUSTER = """
nodes: 1
base_port: auto
cache: {max_bytes: 2MiB, never_evict: [15], max_job_percent: 50}
limits: {value: 16KiB, request: 64KiB}
"""


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("copy"), CLUSTER) as shell:
        yield shell


@pytest.fixture(autouse=True)
def cache(shell):
    with Client([shell.remembered()["nodes"][0]["client"]], timeout=BOUND_S) as cache:
        cache.delete_range("")
        yield cache


def test_round_trip_with_a_read_only_user_is_equal(shell, source, target, monkeypatch):
    monkeypatch.setattr(client, "RENEWAL_MS", 0)
    source.fill()
    source.run("SELECT 17", "SET other 1", "ACL SETUSER reader on >pw ~* +@read +select +info")
    url = source.url.replace("//", "//reader:pw@")
    assert shell.document("import", url, "--map-db", "0:15", "--map-db", "17:2")["written"] == 15
    assert shell.document("export", target.url, "--map-db", "15:0")["written"] == 15
    assert target.contents(0) == source.contents(0)
    assert target.contents(2) == source.contents(17)


def test_duplicates_of_scans_and_closed_connections_do_no_harm(shell, source, monkeypatch):
    source.fill()
    read = RedisServer.read

    def repeating(server, *command):
        reply = read(server, *command)
        return [reply[0], reply[1] * 2] if command[0].endswith("SCAN") else reply

    monkeypatch.setattr(RedisServer, "read", repeating)
    after_the_copy(monkeypatch, lambda: source.run("CLIENT KILL TYPE normal"))
    assert shell.document("import", source.url)["written"] == 14


def test_keys_that_a_later_page_of_the_scan_repeats_are_copied_once(shell, source, monkeypatch):
    source.run("RPUSH a 1", "RPUSH b 2", "RPUSH c 3")
    pages = {0: [b"1", [b"a", b"b"]], b"1": [b"0", [b"b", b"c", b"a"]]}
    read = RedisServer.read

    def repeating(server, *command):
        return pages[command[1]] if command[0] == "SCAN" else read(server, *command)

    monkeypatch.setattr(RedisServer, "read", repeating)
    report = shell.document("import", source.url, "--map-db", "0:15")
    assert (report["written"], report["replaced"]) == (3, 0)


def test_copy_that_stops_within_a_collection_can_be_repeated(shell, source, target, monkeypatch):
    source.run(("RPUSH", "list", *range(LONG)))
    for verb, server, writer in (
        ("import", source, ClusterWriter),
        ("export", target, RedisWriter),
    ):

        def stop(self, database, rows, write=writer.write):
            if not rows:
                return []
            write(self, database, rows[:1])
            raise TryAgain("no node answered")

        with monkeypatch.context() as patch:
            patch.setattr(writer, "write", stop)
            assert "same command" in shell.document(verb, server.url, code=2)["hint"]
        assert b"list" not in target.contents()
        shell.document(verb, server.url)
    assert target.contents() == source.contents()


def test_everything_that_is_not_copied_is_named(shell, source, cache):
    library = "#!lua name=library\nredis.register_function('f', function() end)"
    source.run(
        ("SET", "n" * 2296, bytes(VALUE_BYTES)),
        ("SET", "n" * 2297, 1),
        ("SET", "large", bytes(VALUE_BYTES + 1)),
        ("RPUSH", "large-end", *range(LONG), bytes(VALUE_BYTES + 1)),
        ("FUNCTION", "LOAD", library),
        *(
            "PFADD visitors a",
            "XADD s * f 1",
            f"XGROUP CREATE s {'g' * 1_025} 0",
            "XGROUP CREATE t g 0 MKSTREAM",
        ),
        *("SET twice first", "SELECT 1", "SET twice second", "SELECT 16", "SET a 1"),
    )
    assert problems(shell.document("import", source.url, "--map-db", "1:0", code=1)) == {
        "name_too_long": ["n" * 2297],
        "value_too_large": ["large", "large-end"],
        "functions": ["library"],
        "consumer_group": ["s"],
        "name_conflict": ["twice"],
        "no_database": ["database 16"],
    }
    assert (cache.count("redis/0/"), cache.get("redis/0/twice")) == (5, b"first")


def test_comparison_says_which_side_has_changed(shell, source, cache, monkeypatch):
    source.run("MSET deleted 1 lost 1 edited 1", "RPUSH order a b", "ZADD score -1 a")
    source.run(("SET", "ttl", 1, "PX", DAY_MS), ("SET", "ages", 1, "PX", 99_999 * DAY_MS))

    def change():
        source.run("DEL deleted", "RPOPLPUSH order order", "ZADD score -2 a")
        source.run(("PEXPIRE", "ttl", 2 * DAY_MS), "SELECT 4", "SET new 1")
        cache.delete("redis/0/lost")
        cache.set("redis/0/edited", "2")

    after_the_copy(monkeypatch, change)
    assert problems(shell.document("import", source.url, code=1)) == {
        "source_changed": ["deleted", "order", "score", "ttl", "new"],
        "destination_differs": ["edited", "lost"],
    }


def test_expiry_is_no_difference(shell, source, monkeypatch):
    source.run(*(f"SET {n} 1 PX {n}" for n in range(1, 500)))
    after_the_copy(monkeypatch, lambda: wait_until(lambda: not source.strings("KEYS", "*")))
    assert shell.document("import", source.url)["source_changed"] is False


def test_export_overwrites_only_with_force(shell, source, target):
    source.run("MSET string new equal 1", "RPUSH list new")
    target.run("MSET list old equal 1", "RPUSH string old", ("PEXPIRE", "list", DAY_MS))
    before = target.contents()
    shell.document("import", source.url)
    assert problems(shell.document("export", target.url, code=1)) == {"exists": ["list", "string"]}
    assert target.contents() == before
    shell.document("export", target.url, "--force")
    assert target.contents() == source.contents()


def test_export_keeps_a_key_that_is_named_like_a_staging_key(shell, source):
    source.run("RPUSH list a", "SET list.raftcache-export mine")
    before = source.contents()
    shell.document("import", source.url)
    shell.document("export", source.url)
    assert source.contents() == before


def test_export_warns_of_databases_that_the_url_leaves_out(shell, target, cache):
    cache.set("redis/15/job", "1")
    [warning] = shell.document("export", f"{target.url}/0")["warnings"]
    assert "left out database 15 with 1 key" in warning
    assert shell.document("export", f"{target.url}/0", "--map-db", "15:0")["warnings"] == []


def test_export_warns_if_redis_evicts_other_keys(shell, target, cache, monkeypatch):
    cache.set("redis/0/a", "1")
    target.run(("SET", "old", 1, "PX", DAY_MS), "CONFIG SET maxmemory-policy volatile-lru")

    def evict():
        target.run("CONFIG SET maxmemory 1")
        wait_until(lambda: target.ask("EXISTS", "old") == b":0\r\n")

    after_the_copy(monkeypatch, evict)
    warnings = shell.document("export", target.url)["warnings"]
    assert warnings == ["Redis has reached maxmemory, and has evicted 1 key"]


def test_second_import_names_a_key_that_the_source_has_deleted(shell, source):
    source.run("RPUSH celery task", "SET other 1")
    shell.document("import", source.url)
    source.run("DEL celery")
    assert problems(shell.document("import", source.url, code=1)) == {"keys_remain": ["celery"]}


def test_refused_write_keeps_the_old_collection(shell, source, target):
    source.run("RPUSH list new")
    target.run("RPUSH list old", "CONFIG SET maxmemory 1")
    shell.document("import", source.url)
    assert "maxmemory" in shell.document("export", target.url, "--force", code=1)["message"]
    assert target.strings("LRANGE", "list", 0, -1) == [b"old"]


def test_url_and_prefix_select_keys(shell, source, cache):
    source.run("SET a*0 1", "SELECT 1", "MSET a*1 1 ab 1")
    shell.document("import", f"{source.url}/1", "--prefix", "a*")
    assert [key for key in cache.keys() if b"/imported/" not in key] == [b"redis/1/a*1"]  # noqa: SIM118


@pytest.mark.parametrize(
    ("database", "keys", "options"), [(0, 200, ()), (0, 200, ("PX", DAY_MS)), (15, 100, ())]
)
def test_full_cache_or_job_share_fails(shell, source, database, keys, options):
    source.run(*(("SET", n, bytes(VALUE_BYTES), *options) for n in range(keys)))
    code, out, err = shell("import", source.url, "--map-db", f"0:{database}")
    assert code == 1
    assert "the cache is too small" in " ".join((out + err).split())
    assert f"but cache.{'max_job_percent' if database else 'max_bytes'} allows" in err
    assert "the data needs" not in out


def test_only_the_selected_keys_are_compared_with_the_cache(shell, source):
    source.run("SET selected 1", *(("SET", n, bytes(VALUE_BYTES)) for n in range(200)))
    code, _, err = shell("import", source.url, "--prefix", "selected")
    assert (code, "warning" in err) == (0, False)


def test_file_with_an_unreachable_collection_gets_a_warning(shell, tmp_path):
    keys = "redis/0/a", "todo", "redis/16/a"
    lines = [f'{{"key": "{key}", "type": "list", "elements": ["a"]}}\n' for key in keys]
    (tmp_path / "keys").write_text("".join(lines))
    code, _, err = shell("import", str(tmp_path / "keys"))
    assert code == 0
    assert "no Redis client can reach 2 collections, such as todo" in err
