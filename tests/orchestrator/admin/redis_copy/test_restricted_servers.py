"""Servers that refuse commands, or that have only a part of the keys."""

import json
from contextlib import closing
from enum import Flag, auto

import pytest

from orchestrator.admin.data.redis_copy.optional_commands import Check
from orchestrator.admin.data.redis_copy.server import RedisServer
from orchestrator.hosting.processes.ports import reserve_ports
from tests.support.waiting import wait_until

from .servers import problems, running_redis

pytestmark = pytest.mark.processes


class Procedure(Flag):
    """What the user has asked for."""

    DRY_RUN = auto()
    IMPORT = auto()
    EXPORT = auto()


READING = Procedure.DRY_RUN | Procedure.IMPORT
ALL = READING | Procedure.EXPORT
PROCEDURES = {
    Check.CLUSTER: ALL,
    Check.ROLE: ALL,
    Check.REPLICATION: READING,
    Check.DATABASES: READING,
    Check.FUNCTIONS: READING,
    Check.FIELD_TTLS: READING,
    Check.STREAMS: ALL,
    Check.GROUPS: ALL,
    Check.EVICTIONS: Procedure.EXPORT,
    Check.COMMANDS_IN_USE: Procedure.DRY_RUN,
    Check.CALL_SIZES: Procedure.DRY_RUN,
    Check.EVICTION_POLICY: Procedure.DRY_RUN,
    Check.PAST_EVICTIONS: Procedure.DRY_RUN,
    Check.NOTIFICATIONS: Procedure.DRY_RUN,
}
"""The procedures that make each check."""

WITHOUT_CHECK = (
    "DBSIZE",  # Measures the progress.
    "INFO cluster",  # Confirms the mode in INFO server.
    "INFO memory",  # Makes FUNCTION LIST unnecessary, and lets staging keys expire.
    "INFO persistence",  # A server that is loading also refuses all reads.
    "MEMORY USAGE",  # Allows larger reads.
    "PING",  # Reopens an idle connection.
)
"""Other uses of optional commands, in which a refusal leaves nothing unknown."""

OPTIONAL = sorted({*WITHOUT_CHECK, *(command for check in Check for command in check.commands)})
REQUIRED = {
    *("SCAN", "TYPE", "PTTL", "STRLEN", "LLEN", "HLEN", "SCARD", "ZCARD", "XLEN", "GET"),
    *("LRANGE", "HGETALL", "SMEMBERS", "ZRANGE", "XRANGE", "HSCAN", "SSCAN", "ZSCAN"),
    *("SET", "RPUSH", "HSET", "SADD", "ZADD", "XADD", "DEL"),
    *("XCLAIM", "XGROUP", "XSETID", "XTRIM"),
    *("PEXPIRE", "PERSIST", "RENAMENX"),
}


@pytest.fixture
def shell(empty_cluster):
    return empty_cluster


def run(shell, procedure, url):
    """Return the exit code and the document of a procedure."""
    verb = "export" if procedure is Procedure.EXPORT else "import"
    options = ["--dry-run"] if procedure is Procedure.DRY_RUN else []
    code, out, _ = shell(verb, url, "--json", *options)
    return code, json.loads(out)


def as_user(server, *rules):
    server.run(("ACL", "SETUSER", "app", "reset", "on", ">word", *rules))
    return server.url.replace("//", "//app:word@")


def without(server, commands):
    """Return the URL of a user who may not call these commands.

    An ACL can't refuse a single section of INFO, and Redis rejects names that it does not know.
    """
    url = as_user(server, "~*", "+@all")
    for command in commands:
        name = "INFO" if command.startswith("INFO ") else command.replace(" ", "|")
        reply = server.ask("ACL", "SETUSER", "app", f"-{name}")
        assert reply == b"+OK\r\n" or b"Unknown command" in reply
    return url


def renamed(*commands):
    return [word for command in commands for word in ("--rename-command", command, "")]


@pytest.mark.parametrize(
    ("check", "procedure"),
    [(check, procedure) for check in Check for procedure in PROCEDURES[check]],
    ids=lambda value: value.name,
)
def test_result_says_what_is_unknown(shell, source, tmp_path, check, procedure):
    source.run("CONFIG SET repl-diskless-sync-delay 0", "HSET hash f 1", "XADD stream * f 1")
    if procedure is Procedure.EXPORT:
        shell.document("import", source.url)
    source.run("XGROUP CREATE stream group 0")
    # No ACL refuses HELLO. Without it, a server may also be new enough to expire hash fields.
    hides_hello = "HELLO" in check.commands or check is Check.FIELD_TTLS
    with running_redis(tmp_path, *renamed(*["HELLO"] * hides_hello)) as server:
        server.run(f"REPLICAOF 127.0.0.1 {source.port}")
        wait_until(lambda: b"master_link_status:up" in server.ask("INFO", "replication"))
        if check is not Check.REPLICATION:
            server.run("REPLICAOF NO ONE")
        assert check.subject not in str(run(shell, procedure, server.url)[1].get("unchecked"))
        # INFO would show that the server has neither functions nor expiring fields.
        shortcuts = ["INFO"] if check in {Check.FUNCTIONS, Check.FIELD_TTLS} else []
        code, report = run(shell, procedure, without(server, [*check.commands, *shortcuts]))
    if check is Check.CLUSTER:
        assert str(check) in report["message"]
    else:
        assert str(check) in report["unchecked"]
    if check in {Check.CLUSTER, Check.DATABASES}:
        assert code == 1


@pytest.mark.parametrize("command", [name for name in OPTIONAL if name != "SELECT"])
def test_copy_is_complete_without_an_optional_command(shell, source, target, command):
    source.run("HSET hash f 1", "XADD stream * f 1", "SELECT 5", "SET string 1")
    assert shell.document("import", without(source, [command]))["written"] == 3
    shell.document("export", without(target, [command]))
    assert [target.contents(n) for n in (0, 5)] == [source.contents(n) for n in (0, 5)]


def test_every_command_is_required_or_in_the_table(shell, source, target, monkeypatch):
    source.fill()
    source.run("XGROUP CREATE stream group 0")
    sent = set()
    send_all = RedisServer.send_all

    def record(server, commands):
        sent.update(command[:2] for command in commands)
        return send_all(server, commands)

    monkeypatch.setattr(RedisServer, "send_all", record)
    for procedure in Procedure:
        run(shell, procedure, (target if procedure is Procedure.EXPORT else source).url)
    known = {*REQUIRED, *OPTIONAL}
    assert not {words for words in sent if not known & {words[0], " ".join(map(str, words))}}


@pytest.mark.parametrize(
    ("hidden", "rules"),
    [
        ((), "~* +@all"),
        ((), "~* +@all -@dangerous"),
        ((), "~app:* +@read"),
        (("INFO", "CLUSTER", "SELECT"), "~* +@all"),
        (("INFO", "CLUSTER", "SELECT", "HELLO"), "~* +@all"),
        (("INFO", "HELLO"), "~app:* +@all"),
    ],
)
def test_node_of_a_redis_cluster_is_refused(shell, tmp_path, hidden, rules):
    with closing(reserve_ports("127.0.0.1", [1], start=hash(rules))) as bus:
        cluster = "--cluster-enabled", "yes", "--cluster-port", str(bus.base + 1)
        with running_redis(tmp_path, *cluster, *renamed(*hidden)) as node:
            url = as_user(node, *rules.split())
            for procedure in Procedure:
                for path in ("", "/0"):
                    code, report = run(shell, procedure, url + path)
                    assert code == 64
                    assert "is a node of a Redis Cluster" in report["message"]


@pytest.mark.parametrize("rules", ["~* +@read +select", "~app:* +@all"])
def test_standalone_server_is_recognized_without_info_and_hello(shell, tmp_path, rules):
    with running_redis(tmp_path, *renamed("INFO", "HELLO")) as server:
        server.run("SET app:a 1")
        assert shell.document("import", as_user(server, *rules.split()))["written"] == 1


@pytest.mark.parametrize("rules", ["+@all", "+@all -info"])
def test_sentinel_is_refused(shell, tmp_path, rules):
    (tmp_path / "sentinel.conf").touch()
    with running_redis(tmp_path, "--sentinel", file="sentinel.conf") as sentinel:
        for procedure in Procedure:
            code, report = run(shell, procedure, as_user(sentinel, *rules.split()))
            assert code == 64
            assert "is a Sentinel" in report["message"]


@pytest.mark.parametrize("hidden", [(), ("INFO",)])
def test_server_that_is_loading_is_refused(shell, tmp_path, hidden):
    with running_redis(tmp_path) as server:
        server.run(*(("SET", n, bytes(range(256)) * 4) for n in range(3_000)), "SAVE")
    slowly = "--key-load-delay", "20000", "--loading-process-events-interval-bytes", "1024"
    with running_redis(tmp_path, *slowly, *renamed(*hidden)) as server:
        for procedure in (Procedure.DRY_RUN, Procedure.IMPORT):
            code, report = run(shell, procedure, server.url)
            assert code == 69
            assert "wait until Redis has loaded" in report["hint"]


def test_replica_is_a_complete_source_only_after_it_has_synchronized(shell, source, target):
    source.run(
        "SET a 1", "CONFIG SET repl-diskless-sync-delay 0", "ACL SETUSER default -psync -sync"
    )
    target.run(f"REPLICAOF 127.0.0.1 {source.port}")
    for procedure in (Procedure.DRY_RUN, Procedure.IMPORT):
        code, report = run(shell, procedure, target.url)
        assert (code, problems(report)["unsynchronized_replica"]) == (1, [target.url])
    source.run("ACL SETUSER default +@all")
    wait_until(lambda: b"master_link_status:up" in target.ask("INFO", "replication"))
    report = shell.document("import", target.url)
    assert (report["written"], report["warnings"], report["unchecked"]) == (1, [], [])
    source.run("ACL SETUSER default -psync -sync", "CLIENT KILL TYPE replica")
    wait_until(lambda: b"master_link_status:down" in target.ask("INFO", "replication"))
    assert "has lost its master" in shell.document("import", target.url)["warnings"][0]
    target.run("CONFIG SET replica-serve-stale-data no")
    assert "refused SCAN" in shell.document("import", target.url, code=1)["message"]


@pytest.mark.parametrize("commands", [[], ["INFO"]])
def test_export_to_a_writable_replica_is_refused(shell, source, target, commands):
    target.run("CONFIG SET replica-read-only no", f"REPLICAOF 127.0.0.1 {source.port}")
    assert "is a replica" in shell.document("export", without(target, commands), code=1)["message"]


def test_keys_outside_the_patterns_of_the_user_are_named(shell, source, target):
    source.run("MSET app:a 1 other 1", "RPUSH jobs a")
    url = as_user(source, "~app:*", "+@all", "-@dangerous")
    assert problems(shell.document("import", url, code=1)) == {"unreadable": ["jobs", "other"]}
    assert shell.document("import", url, "--prefix", "app:")["written"] == 1
    shell.document("import", source.url)
    report = shell.document("export", as_user(target, "~app:*", "+@all"), code=1)
    assert "ACL" in report["hint"]


def test_export_that_may_not_read_its_keys_does_not_pass(shell, source, target):
    source.run("SET a 1")
    shell.document("import", source.url)
    report = shell.document("export", as_user(target, "%W~*", "+@all"), code=1)
    assert report["unchecked"] == ["1 key of the destination that Redis refuses to read"]


def test_database_that_cannot_be_selected_is_named(shell, source, target):
    source.run("SET a 1", "SELECT 2", "SET b 1")
    report = shell.document("import", without(source, ["SELECT"]), code=1)
    assert problems(report) == {"unreadable_database": ["database 2"]}
    shell.document("import", source.url)
    report = shell.document("export", without(target, ["SELECT"]), code=1)
    assert problems(report) == {"no_database": ["database 2"]}


def test_renamed_select_hides_no_database(shell, tmp_path):
    with running_redis(tmp_path, *renamed("SELECT")) as server:
        assert shell.document("import", server.url)["keys"] == 0
        server.run("SET a 1")
        url = without(server, ["INFO"])
        report = shell.document("import", url, code=1)
        assert problems(report) == {"unreadable_database": ["databases from 1 on"]}
        assert shell.document("import", f"{url}/0")["written"] == 1
        assert shell.document("import", url, "--prefix", "redis/0/")["written"] == 1


def test_renamed_command_is_not_taken_for_an_old_server(shell, tmp_path):
    with running_redis(tmp_path, *renamed("INFO", "FUNCTION")) as server:
        assert str(Check.FUNCTIONS) in shell.document("import", server.url)["unchecked"]
