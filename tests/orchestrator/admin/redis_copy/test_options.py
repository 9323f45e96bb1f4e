"""URLs, options and files that are handled before any connection is made."""

import io
import sys

import pytest

from orchestrator.admin.data.files.reader import read_rows
from orchestrator.admin.data.files.rows import BadLine
from orchestrator.admin.data.redis_copy.address import parse_url
from orchestrator.admin.data.redis_copy.dry_run.command_check import is_supported
from orchestrator.admin.data.redis_copy.selection import Selection
from orchestrator.errors import UsageError
from raftcache.gateway.redis.commands.unsupported import refusal
from tests.support.shell import run_here


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("url", "shown", "password"),
    [
        ("redis://host", "redis://host:6379", b""),
        ("valkeys://[::1]:7/3?socket_timeout=5", "rediss://[::1]:7/3", b""),
        ("redis://user:a%40b@host/", "redis://host:6379", b"a@b"),
        ("redis://:a/b#c?d@e@host:7", "redis://host:7", b"a/b#c?d@e"),
        ("redis://host:7?db=2&password=a@b", "redis://host:7/2", b"a@b"),
    ],
)
def test_url_is_shown_without_its_password(url, shown, password):
    address = parse_url(url)
    assert (str(address), address.password) == (shown, password)


@pytest.mark.parametrize(
    "command",
    [
        "import redis://:secret@host:port",
        "import redis://:secret@host:0 --json",
        "import redis://user:secret",
        "import redis://host?secret=1",
        "import http://:secret@host",
        "import file redis://:secret@host",
        "export file redis://host?password=secret --json",
        "export redis://:secret@host --format csv",
        "export file --map-db 0:1",
        "snapshot inspect redis://:secret@host",
    ],
)
def test_usage_errors_repeat_no_password(command):
    code, out, err = run_here(*command.split())
    assert code == 64
    assert "secret" not in out + err


@pytest.mark.parametrize(
    ("mappings", "database", "prefix", "is_import", "routes"),
    [
        ([(0, 1), (1, 0)], None, b"", True, {0: 1, 1: 0, 15: 15}),
        ([], 1, b"", True, {1: 1}),
        ([(0, 15)], 0, b"", True, {0: 15}),
        ([(15, 0)], 0, b"", False, {15: 0}),
        ([(15, 20)], None, b"redis/15/", False, {15: 20}),
    ],
)
def test_options_select_databases(mappings, database, prefix, is_import, routes):
    assert Selection(mappings, database, prefix, is_import=is_import).routes([0, 1, 15]) == routes


@pytest.mark.parametrize("mappings", [[(0, 16)], [(0, 1), (0, 2)], [(1, 2)]])
def test_impossible_mapping_is_refused(mappings):
    with pytest.raises(UsageError, match="--map-db"):
        Selection(mappings, 0, b"", is_import=True)


def test_subcommands_are_checked():
    assert all(map(is_supported, ["GET", "CLIENT", "CLIENT LIST", "SCRIPT LOAD", "MEMORY USAGE"]))
    assert not any(map(is_supported, ["SORT", "CLIENT TRACKING", "SCRIPT DEBUG", "PFDEBUG"]))
    assert all(map(is_supported, ["XINFO", "XINFO STREAM", "XGROUP CREATE", "PFADD"]))


@pytest.mark.parametrize("magic", [b"REDIS0010", b"VALKEY080"])
@pytest.mark.parametrize("command", ["import", "snapshot inspect"])
def test_rdb_file_is_explained_without_a_cluster(tmp_path, command, magic):
    (tmp_path / "old data").write_bytes(magic + b"\xff" * 9)
    code, _, err = run_here(*command.split(), "old data")
    assert code != 0
    assert "--dbfilename 'old data'" in err
    assert "damaged" not in err


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (b"REDIS0010\xff", "is an RDB file"),
        (b'{"key": "a", "type": "hash", "elements": {}}', '"type": "hash", "elements"'),
        (b'{"key": "a", "type": "zset", "elements": [', '"type": "zset", "elements"'),
        (b'{"key": "a", "type": "map"}', "list, hash, set, zset, stream"),
        (b'{"key": "a"}', '"value": "text"'),
    ],
)
def test_faulty_input_gets_the_advice_for_its_kind(line, expected):
    with pytest.raises(BadLine, match=expected):
        list(read_rows(io.BytesIO(line), kind=None, encoding=None))


def test_missing_redis_py_is_explained(monkeypatch):
    monkeypatch.setitem(sys.modules, "redis", None)
    for name in ("cli.commands.redis_copy", "admin.data.redis_copy.server"):
        monkeypatch.delitem(sys.modules, f"orchestrator.{name}", raising=False)
    code, _, err = run_here("import", "redis://", "--dry-run")
    assert code == 69
    assert "raftcache[cluster]" in err


@pytest.mark.parametrize("name", [b"DUMP", b"MIGRATE", b"REPLICAOF", b"RESTORE", b"SYNC"])
def test_refusals_of_the_gateway_name_import_and_export(name):
    assert "`import redis://HOST:PORT` and `export redis://" in str(refusal([name]))


@pytest.mark.parametrize("option", ["--timeout", "--encoding", "--format", "--map-db"])
def test_url_in_place_of_the_value_of_an_option_shows_no_password(option):
    code, out, err = run_here("import", option, f"redis://:{'secret' * 10}@127.0.0.1")
    assert code == 64
    assert "secret" not in out + err
