"""Consumer groups survive the way from Redis through a cluster, a file and back to Redis."""

import pytest

from orchestrator.admin.data import collection_reader
from orchestrator.admin.data.redis_copy.server import RedisServer
from raftcache.store.collections.actions import NAME_BYTES_MAX

from .servers import DAY_MS, LONG, after_the_copy, problems

pytestmark = pytest.mark.processes

HIGHEST_ID = f"{2**64 - 1}-{2**64 - 1}"
QUEUE = [
    *(f"XADD s {n}-0 f {n}" for n in range(1, 7)),
    *("XGROUP CREATE s g 0", "XREADGROUP GROUP g ann COUNT 4 STREAMS s >"),
    f"XCLAIM s g bob 0 2-0 IDLE {3 * DAY_MS} RETRYCOUNT 7",
    *("XACK s g 3-0", "XGROUP CREATECONSUMER s g unused"),
]
STREAMS = {
    "queue": [*QUEUE, f"PEXPIRE s {DAY_MS}"],
    "deleted entries": [*QUEUE, "XDEL s 2-0 6-0"],
    "trimmed entries": [*QUEUE, "XTRIM s MAXLEN 4"],
    "no entries left": [*QUEUE, "XTRIM s MAXLEN 0"],
    "lowered IDs": [*QUEUE, "XDEL s 4-0 5-0 6-0", "XSETID s 3-0", "XGROUP SETID s g 0"],
    "highest ID": [*QUEUE, f"XADD s {HIGHEST_ID} f 1", "XREADGROUP GROUP g ann STREAMS s >"],
    "never used": ["XGROUP CREATE s g $ MKSTREAM"],
    "nothing": ["XGROUP CREATE s g $ MKSTREAM", "XGROUP DESTROY s g"],
    "only counters": [*QUEUE, "XGROUP DESTROY s g", "XDEL s 2-0"],
    "odd names": [
        *QUEUE,
        *(("XGROUP", "CREATE", "s", name, 0) for name in (b"", b"\xff" * NAME_BYTES_MAX)),
        ("XREADGROUP", "GROUP", b"", b"", "COUNT", 1, "STREAMS", "s", ">"),
        ("XREADGROUP", "GROUP", b"", bytes(NAME_BYTES_MAX), "STREAMS", "s", ">"),
    ],
    "long": [
        *(f"XADD s {n + 1}-0 f {n}" for n in range(LONG)),
        *("XGROUP CREATE s g 0", "XGROUP CREATE s h 0", "XREADGROUP GROUP h ann STREAMS s >"),
        *(f"XREADGROUP GROUP g worker{n} COUNT 2 STREAMS s >" for n in range(600)),
        ("XDEL", "s", *range(1, LONG, 3)),
    ],
}
CHANGES = {
    "XACK s g 1-0": "different consumer groups",
    "XCLAIM s g bob 0 1-0 JUSTID": "different consumer groups",
    "XCLAIM s g ann 0 1-0": "different consumer groups",
    "XGROUP DELCONSUMER s g unused": "different consumer groups",
    "XGROUP DESTROY s g": "different consumer groups",
    "XGROUP SETID s g 5-0 ENTRIESREAD 4": "different consumer groups",
    "XGROUP SETID s g 4-0 ENTRIESREAD 1": "different counters of the stream",
    "XSETID s 6-0 ENTRIESADDED 9": "different counters of the stream",
}


@pytest.fixture
def shell(empty_cluster):
    return empty_cluster


@pytest.mark.parametrize("name", STREAMS)
def test_round_trip_through_a_file_is_equal(shell, source, target, tmp_path, monkeypatch, name):
    monkeypatch.setattr(collection_reader, "REQUEST_ELEMENTS", 300)
    source.run(*STREAMS[name])
    path = str(tmp_path / "keys.jsonl")

    assert shell.document("import", source.url)["written"] == 1
    assert shell.document("export", path)["keys"] == 1
    assert shell.document("import", path)["written"] == 1
    assert shell.document("export", target.url)["written"] == 1

    assert target.contents() == source.contents()
    assert shell.document("export", target.url)["kept"] == 1


def test_dry_run_accepts_groups_and_counts_their_memory(shell, source, tmp_path):
    settings = tmp_path / "cluster.yaml"
    settings.write_text("cache: {max_bytes: 1MiB}\ngateway: {redis: auto}")
    dry_run = "import", source.url, "--dry-run", "--file", str(settings)
    source.run(*STREAMS["long"], "XGROUP CREATE s late 0")
    assert problems(shell.document(*dry_run)) == {}

    source.run(f"XREADGROUP GROUP late {'n' * NAME_BYTES_MAX} STREAMS s >")

    assert problems(shell.document(*dry_run, code=1)) == {"too_little_memory": ["cache.max_bytes"]}


@pytest.mark.parametrize("change", CHANGES)
def test_comparison_notices_a_changed_group(shell, source, monkeypatch, change):
    source.run(*QUEUE)
    after_the_copy(monkeypatch, lambda: source.run(change))

    [problem] = shell.document("import", source.url, code=1)["problems"]

    assert problem["code"] == "source_changed"
    assert problem["subjects"][0]["detail"] == CHANGES[change]


@pytest.mark.parametrize(
    "obstacle",
    [
        "ACL SETUSER default -xpending",
        "ACL SETUSER default -xinfo|consumers",
        f"XGROUP CREATECONSUMER s g {'n' * (NAME_BYTES_MAX + 1)}",
    ],
    ids=["XPENDING", "XINFO CONSUMERS", "long name"],
)
def test_groups_that_cannot_be_copied_are_reported_and_left_out(shell, source, target, obstacle):
    source.run(*QUEUE, obstacle)

    assert problems(shell.document("import", source.url, code=1)) == {"consumer_group": ["s"]}

    shell.document("export", target.url)
    assert target.ask_all([["XLEN", "s"], ["XINFO", "GROUPS", "s"]]) == [b":6\r\n", b"*0\r\n"]


def test_commands_for_redis_6_0_build_the_same_consumers(shell, source, target, monkeypatch):
    source.run(*STREAMS["deleted entries"])
    shell.document("import", source.url)
    target.run("ACL SETUSER default -xgroup|createconsumer")
    monkeypatch.setattr(RedisServer, "is_older_than", lambda *_, **__: True)

    [problem] = shell.document("export", target.url, code=1)["problems"]

    # Unlike this server, Redis 6.0 has no counters that could differ.
    assert problem["subjects"][0]["detail"] == "different counters of the stream"


def test_entry_that_xnack_has_released_can_be_claimed_at_once(shell, source, target, monkeypatch):
    source.run(*QUEUE)
    read = RedisServer.read

    def read_like_redis_8_8(server, *command):
        reply = read(server, *command)
        if command[0] == "XPENDING":
            return [[row[0], b"", -1, row[3]] if row[0] == b"4-0" else row for row in reply]
        return reply

    with monkeypatch.context() as patch:
        patch.setattr(RedisServer, "read", read_like_redis_8_8)
        shell.document("import", source.url)
    shell.document("export", target.url)

    assert b"released-by-xnack" in target.ask("XPENDING", "s", "g", 4, 4, 1)
    assert target.strings("XCLAIM", "s", "g", "c", 365 * DAY_MS, 1, 2, 4, "JUSTID") == [b"4-0"]
