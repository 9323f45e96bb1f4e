"""`import URL --dry-run` with real servers, and without a cluster."""

import json
import re
from contextlib import closing
from unittest.mock import Mock

import pytest
import redis

from orchestrator.admin.data.redis_copy.dry_run.notifications import check_notifications
from orchestrator.admin.data.redis_copy.optional_commands import Check
from orchestrator.admin.data.redis_copy.server import RedisServer
from orchestrator.hosting.processes.ports import reserve_ports
from tests.support.certificates import make_certificate
from tests.support.shell import run_here

from .servers import problems, running_redis

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def check(url, *options, code=0):
    actual, out, err = run_here("import", url, "--dry-run", "--json", *options)
    assert actual == code, out + err
    assert "secret" not in out + err
    return json.loads(out)


@pytest.mark.parametrize(
    ("flags", "named"),
    [
        ("Exe", []),
        ("A", []),
        ("Egx", ["rename_from"]),
        ("Kx", []),
        ("KEA", ["rename_from", "incrby", "hset"]),
        ("Ehm", ["hset", "keymiss"]),
    ],
)
def test_keyspace_events_that_will_differ_are_named(source, flags, named):
    source.run(f"CONFIG SET notify-keyspace-events {flags}")
    warnings = " ".join(check(source.url)["warnings"])
    words = ["rename_from", "incrby", "hset", "keymiss"]
    assert [word for word in words if word in warnings] == named
    advised = re.search(r"CONFIG SET notify-keyspace-events (\S+)", warnings)[1]
    assert sorted(advised) == sorted(flags)


def test_notification_flags_of_a_newer_redis_are_named():
    server, findings = Mock(), Mock()
    server.read.return_value = [b"notify-keyspace-events", b"$hoS"]
    check_notifications(server, findings)
    advice, unknown = [call.args[0] for call in findings.warn.call_args_list]
    assert advice.endswith("CONFIG SET notify-keyspace-events '$h'")
    assert "notify-keyspace-events: o, S." in unknown


def test_a_subscription_to_an_unpublished_event_is_a_problem(source):
    source.run("CONFIG SET notify-keyspace-events KEA")
    with redis.from_url(source.url) as client, client.pubsub() as listener:
        listener.subscribe("__keyevent@0__:hset", "__keyevent@0__:expired")
        next(listener.listen())
        found = problems(check(source.url, code=1))
    assert found == {"keyspace_notifications": ["__keyevent@0__:hset"]}


def test_own_commands_and_administration_are_no_problem(source):
    source.run("CONFIG RESETSTAT")
    source.fill()
    assert check(source.url)["keys"] == check(source.url)["keys"] == 14


def test_missing_commands_are_named(source):
    source.run("SETBIT bits 1 1", "XADD s * f 1", "XINFO STREAM s", "CLIENT TRACKING off")
    assert problems(check(source.url, code=1)) == {
        "missing_command": ["CLIENT TRACKING", "SETBIT"],
    }


@pytest.mark.parametrize("command", ["OBJECT ENCODING s", "FUNCTION LIST"])
def test_scans_and_earlier_dry_runs_hide_no_call_of_a_program(source, command):
    source.run("XADD s * f 1", "SCAN 0", command)
    for _ in range(2):
        found = problems(check(source.url, code=1))
        assert found == {"missing_command": [command.removesuffix(" s")]}


def test_commands_of_a_dry_run_without_info_are_no_problem(source, monkeypatch):
    source.run("HSET h f 1", "ACL SETUSER reader on >secret ~* +@all -info", "CONFIG RESETSTAT")
    check(source.url.replace("//", "//reader:secret@"))
    check(source.url)
    info = RedisServer.info

    def with_calls_of_valkey_9(server, section):
        added = {"cmdstat_hpttl": "calls=1,usec=1"} if section == "commandstats" else {}
        return info(server, section) | added

    monkeypatch.setattr(RedisServer, "info", with_calls_of_valkey_9)
    check(source.url)
    source.run(*["FUNCTION LIST"] * 100)
    assert problems(check(source.url, code=1)) == {"missing_command": ["FUNCTION LIST"]}


def test_second_dry_run_finds_the_same_problems(source):
    library = "#!lua name=library\nredis.register_function('f', function() end)"
    source.run("XADD s * f 1", "XGROUP CREATE s g 0", ("FUNCTION", "LOAD", library))
    assert problems(check(source.url, code=1)) == problems(check(source.url, code=1))


def test_suggested_lines_solve_the_problems(source, tmp_path):
    (tmp_path / "cluster.yaml").write_text("cache: {max_bytes: 1MiB}")
    source.run(("SET", "fits", bytes(2**20)), ("RPUSH", "celery", bytes(2**20 + 1)))
    report = check(source.url, "--map-db", "0:3", code=1)
    assert problems(report) == {
        "value_too_large": ["celery"],
        "too_little_memory": ["cache.max_bytes"],
        "no_redis_gateway": ["gateway.redis"],
    }
    assert report["job_databases"] == [{"database": 3, "systems": ["Celery"]}]
    (tmp_path / "cluster.yaml").write_text(report["cluster_yaml"])
    assert check(source.url, "--map-db", "0:3")["warnings"] == []


def test_server_without_optional_commands_is_read(tmp_path):
    hidden = [
        word for name in ("INFO", "CONFIG", "MEMORY") for word in ("--rename-command", name, "")
    ]
    with running_redis(tmp_path, *hidden) as server:
        server.fill()
        server.run("SELECT 9", "SET a 1")
        report = check(server.url)
    assert report["keys"] == 15
    unknown = Check.COMMANDS_IN_USE, Check.CALL_SIZES, Check.EVICTION_POLICY
    assert set(map(str, unknown)) <= set(report["unchecked"])


@pytest.mark.parametrize("variable", ["REDIS_PASSWORD", "REDISCLI_AUTH"])
def test_password_is_used_and_never_printed(source, monkeypatch, variable):
    source.run("CONFIG SET requirepass secret")
    assert "needs a password" in check(source.url, code=69)["message"]
    check(source.url.replace("//", "//:secret@"))
    monkeypatch.setenv(variable, "secret")
    check(source.url)
    assert "is wrong" in check(source.url.replace("//", "//:secret2@"), code=69)["message"]


def test_tls_verifies_the_certificate(tmp_path):
    tls = make_certificate(tmp_path, "redis")
    files = "--tls-cert-file", tls.certificate, "--tls-key-file", tls.key
    with closing(reserve_ports("127.0.0.1", [1], start=hash(tls.key))) as reserved:
        port = str(reserved.base + 1)
        with running_redis(
            tmp_path, "--tls-port", port, "--tls-auth-clients", "no", *files
        ) as plain:
            plain.run("SET a 1")
            url = f"rediss://127.0.0.1:{port}"
            assert "ssl_ca_certs" in check(url, code=69)["hint"]
            assert check(f"{url}?ssl_ca_certs={tls.certificate}")["keys"] == 1


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"cluster_enabled": "1"}, "Redis Cluster"),
        ({"server_mode": "sentinel"}, "Sentinel"),
        ({"raftcache_version": "1"}, "gateway"),
    ],
)
def test_other_kinds_of_servers_are_refused(source, monkeypatch, facts, expected):
    monkeypatch.setattr(RedisServer, "info", lambda *_: facts)
    assert expected in check(source.url, code=64)["message"]


def test_data_of_modules_and_of_redis_7_4_is_named(source, monkeypatch):
    source.run("SET json 1", "HSET expiring f 1", "HSET plain f 1")
    replies = {
        ("TYPE", b"json"): b"ReJSON-RL",
        ("INFO", "keyspace"): b"db0:keys=3,subexpiry=1",
        ("HPTTL", b"expiring"): [5],
        ("HPTTL", b"plain"): [-1],
    }
    send_all = RedisServer.send_all

    def newer(server, commands):
        return [replies.get(one[:2]) or send_all(server, [one])[0] for one in commands]

    monkeypatch.setattr(RedisServer, "send_all", newer)
    found = problems(check(source.url, code=1))
    assert found == {"unsupported_type": ["json"], "hash_field_ttl": ["expiring"]}


def test_data_that_the_user_may_not_read_is_named(source):
    source.run("MSET a 1 b 1", "ACL SETUSER reader on >secret ~a +@read")
    found = problems(check(source.url.replace("//", "//reader:secret@"), code=1))
    assert found == {"unreadable": ["b"], "unreadable_database": ["databases from 1 on"]}
