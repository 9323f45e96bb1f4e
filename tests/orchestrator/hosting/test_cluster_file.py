"""Parsing cluster.yaml: accepted values, warnings and errors."""

import re
from pathlib import Path

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec, read_spec
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.supervision.gateway import set_addresses
from raftcache.settings import MIB
from tests.support.paths import ROOT

from .invalid_files import REFUSALS


def refusal(text: str | bytes) -> str:
    data = text.encode() if isinstance(text, str) else text
    with pytest.raises(BadConfiguration) as caught:
        parse_spec(data)
    return caught.value.message


def test_repository_cluster_yaml_matches_the_defaults() -> None:
    """Except jobs, chaos and the gateway. A contributor may have changed the ports."""
    text = (ROOT / "cluster.yaml").read_text()
    text = re.sub(r"^base_port: \S+", "base_port: 7400", text, flags=re.MULTILINE)
    text = re.sub(r"^  http: \S+", "  http: 127.0.0.1:7480", text, flags=re.MULTILINE)

    reading = parse_spec(text.encode())

    assert reading.spec == Spec(
        never_evict=("redis/15/",),
        max_job_percent=50,
        value_bytes=8 << 20,
        request_bytes=24 << 20,
        history_bytes=32 << 20,
        cache_bytes=1536 << 20,
        chaos_enabled=True,
        gateway_host="127.0.0.1",
        gateway_port=7480,
        redis_host="127.0.0.1",
    )
    assert reading.warnings == []


@pytest.mark.parametrize("text", ["", "# nothing but a comment\n", "raft:\n", "{}"])
def test_omitted_settings_have_their_defaults(text: str) -> None:
    assert parse_spec(text.encode()).spec == Spec()


def test_every_setting_is_parsed() -> None:
    text = b"""
cluster: my-cache
nodes: 5
hosts: [n1.example, N2.example, 10.0.0.3]
host: 127.0.0.2
base_port: 9_000
raft: {heartbeat: 10ms, election_timeout: 0.1s-1s}
storage: {durability: os, segment: 1MiB, snapshot_wal: 4MiB, snapshots_kept: 3}
limits: {value: 64KiB, request: 128KiB, clients: 50}
cache: {max_bytes: 64MiB, eviction: allkeys-lru}
chaos: {enabled: yes}
restart: never
"""
    assert parse_spec(text).spec == Spec(
        cluster="my-cache",
        nodes=5,
        hosts=("n1.example", "n2.example", "10.0.0.3"),
        host="127.0.0.2",
        base_port=9000,
        heartbeat_ms=10,
        election_timeout_min_ms=100,
        election_timeout_max_ms=1000,
        durability="os",
        segment_bytes=MIB,
        snapshot_wal_bytes=4 * MIB,
        snapshots_kept=3,
        value_bytes=64 * 1024,
        request_bytes=128 * 1024,
        clients=50,
        cache_bytes=64 * MIB,
        eviction="allkeys-lru",
        chaos_enabled=True,
        restart="never",
    )


def test_byte_order_mark_and_windows_line_ends_are_ignored() -> None:
    assert parse_spec(b"\xef\xbb\xbfnodes: 5\r\ncluster: x\r\n").spec == Spec(nodes=5, cluster="x")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_file_is_read_in_the_encodings_of_windows(encoding: str) -> None:
    """`>` in PowerShell writes UTF-16."""
    text = "# Größe\r\nnodes: 5\r\ncluster: x\r\n"

    assert parse_spec(text.encode(encoding)).spec == Spec(nodes=5, cluster="x")
    assert refusal("nodes: 5\nclust: x".encode(encoding)).startswith("cluster.yaml:2:1: unknown")


def test_a_comment_may_have_any_encoding() -> None:
    assert parse_spec("# Größe\nnodes: 5  # für später\n".encode("latin-1")).spec == Spec(nodes=5)


def test_quotes_around_a_number_or_boolean_are_ignored() -> None:
    text = b"""nodes: "5"\nbase_port: '8000'\nchaos: {enabled: "true"}\ncluster: "123"\n"""

    assert parse_spec(text).spec == Spec(nodes=5, base_port=8000, chaos_enabled=True, cluster="123")


@pytest.mark.slow
@pytest.mark.parametrize(("text", "expected"), REFUSALS, ids=[str(e)[:60] for _, e in REFUSALS])
def test_error_names_position_and_remedy(text: str | bytes, expected: str) -> None:
    assert refusal(text) == f"cluster.yaml:{expected}"


def test_text_that_is_not_yaml_is_refused_where_it_breaks() -> None:
    assert refusal("nodes: 3\nraft: [").startswith("cluster.yaml:2:8: ")
    assert refusal("a: 'open").startswith("cluster.yaml:1:9: ")
    assert refusal("a: 'open\nb: 3\nc: 4").endswith(" from line 1)")


def test_all_problems_are_reported_at_once_in_file_order() -> None:
    lines = refusal("nodes: x\nrestart: x\nfoo: 1\n").split("\n")

    assert [line.split(": ")[0] for line in lines] == [
        "cluster.yaml:1:8",
        "cluster.yaml:2:10",
        "cluster.yaml:3:1",
    ]


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("", ""),
        ("gateway: {http: 127.0.0.1:7480}", "127.0.0.1:7480"),
        ("gateway: {http: localhost:9000}", "127.0.0.1:9000"),
        ("gateway: {http: auto}", "127.0.0.1:7480"),
        ("gateway: {http: auto}\nbase_port: auto", "127.0.0.1:20080"),
        ("gateway: {http: 127.0.0.1:7480}\nbase_port: auto", "127.0.0.1:20080"),
        ("gateway: {http: auto}\nbase_port: 8000\nhost: 127.0.0.3", "127.0.0.3:8080"),
    ],
)
def test_gateway_address_is_configured_or_derived_from_the_base_port(
    text: str, address: str
) -> None:
    spec = parse_spec(text.encode()).spec
    state = new_state(spec, 1, spec.base_port or 20_000)

    set_addresses(state, spec)

    assert state.gateway == address


def test_a_file_that_cant_be_read_is_named(tmp_path: Path) -> None:
    with pytest.raises(BadConfiguration, match=r"nowhere\.yaml: can't be read: No such file"):
        read_spec(tmp_path / "nowhere.yaml")
    with pytest.raises(BadConfiguration, match="can't be read: Is a directory"):
        read_spec(tmp_path)


def test_a_gateway_with_tls_may_listen_anywhere() -> None:
    text = b"gateway: {http: '0.0.0.0:7480', tls: {certificate: a, key: b}, names: [c.d, e]}"

    spec = parse_spec(text).spec

    assert (spec.gateway_host, spec.gateway_names) == ("0.0.0.0", ("c.d", "e"))  # noqa: S104


@pytest.mark.parametrize(
    ("text", "beginning"),
    [
        ("nodes: 4", "1:8: nodes: 4 tolerate no more failures than 3"),
        (
            "gateway: {http: '127.0.0.1:6000'}",
            "1:17: gateway.http: browsers refuse to open port 6000",
        ),
        ("{base_port: 10000, gateway: {http: auto}}", "1:36: gateway.http: browsers refuse"),
        ("storage: {snapshot_wal: 1MiB}", "1:25: storage.snapshot_wal: "),
        ("storage: {segment: 128MiB}", "1:20: storage.snapshot_wal: "),
        ("base_port: auto\ngateway: {http: 127.0.0.1:7480}", "2:17: gateway.http: "),
        ("base_port: 40000", "1:12: base_port: ports above 32768 may be taken"),
    ],
)
def test_doubtful_settings_are_accepted_with_a_warning(text, beginning):
    [warning] = parse_spec(text.encode()).warnings
    assert warning.startswith(f"cluster.yaml:{beginning}")


@pytest.mark.parametrize(("count", "rest"), [(20, []), (50, ["cluster.yaml: 30 more problems"])])
def test_only_the_first_problems_are_listed(count, rest):
    lines = refusal("".join(f"x{n}: 1\n" for n in range(count))).splitlines()

    assert lines[19].startswith("cluster.yaml:20:1: unknown setting")
    assert [line.partition(";")[0] for line in lines[20:]] == rest


@pytest.mark.parametrize("line", ["x{}: 1\n", "- {}\n", "- []\n"])
def test_a_file_with_too_many_values_is_not_read_to_its_end(line, monkeypatch):
    monkeypatch.setattr("orchestrator.hosting.config.yaml_text.VALUES_MAX", 50)

    assert "more than 50 names and values" in refusal("".join(map(line.format, range(60))) + "\t]")


def test_hosts_are_counted_before_they_are_compared():
    assert "500 are too many" in refusal("hosts: " + ",".join(["a"] * 500))
