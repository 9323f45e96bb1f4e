"""The unit for all hosts, and the environment file of each."""

import re

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.render.systemd import render_systemd
from raftcache.node.main import CROWD_FILE_DESCRIPTORS, OWN_FILE_DESCRIPTORS, SPARE_FILE_DESCRIPTORS

from .checkers import complaints_of
from .generated import systemd_commands


def rendered(text):
    return render_systemd(parse_spec(text.encode()).spec)


def assignments(text):
    return re.findall(r"^(\w+=.*)$", text, re.MULTILINE)


def test_systemd_accepts_the_unit(tmp_path):
    unit = rendered("hosts: [n1.example, n2.example]")["raftcache.service"]
    program = "/opt/raftcache/bin/raftcache"
    assert program in unit

    def complaints(text):
        (tmp_path / "raftcache.service").write_text(text.replace(program, "/bin/true"))
        arguments = ["verify", "--man=no", "./raftcache.service"]
        return complaints_of("systemd-analyze", *arguments, cwd=tmp_path)

    assert complaints(unit) == ""
    assert "Unknown key" in complaints(unit.replace("Restart=", "Restarts="))


def test_hosts_differ_in_their_address_only():
    files = rendered("hosts: [n1.example, n2.example]")

    assert list(files) == ["raftcache.service", "n1.example.env", "n2.example.env"]
    assert assignments(files["n1.example.env"]) == ["RAFTCACHE_NODE_ADVERTISE=n1.example:7400"]
    assert assignments(files["n2.example.env"]) == ["RAFTCACHE_NODE_ADVERTISE=n2.example:7400"]


@pytest.mark.parametrize(
    "hosts",
    [
        "10.0.0.1, 10.0.0.2",
        "cache.a.example, cache.b.example",
        f"{'a' * 40}, b",
        "admin.example, b.example",
        "cluster.example, b.example",
    ],
)
def test_hosts_without_usable_names_get_default_node_names(hosts):
    files = rendered(f"hosts: [{hosts}]")

    names = [assignments(text)[1] for name, text in files.items() if name.endswith(".env")]
    assert names == ["RAFTCACHE_NODE_NAME=n1", "RAFTCACHE_NODE_NAME=n2"]
    assert "--nodes n1,n2\n" in files["raftcache.service"]


def test_the_settings_of_the_cluster_are_arguments():
    text = """
cluster: orders
hosts: [n1, n2, n3]
base_port: 9000
raft: {heartbeat: 60ms, election_timeout: 200ms-400ms, detect_disconnects: false}
storage: {durability: os, segment: 1MiB, snapshot_wal: 8MiB, snapshots_kept: 3}
limits: {value: 1000B, request: 5000000B, clients: 70}
cache: {max_bytes: 1.5GiB, eviction: none}
"""
    files = rendered(text)

    assert systemd_commands(files)[0].arguments == [
        "node",
        "--cluster=orders",
        "--data=/var/lib/raftcache/node",
        "--keys=/etc/raftcache/keys",
        "--listen=0.0.0.0:9000",
        "--http=127.0.0.1:9090",
        "--join=n1:9000,n2:9000,n3:9000",
        "--expect=3",
        "--raft-heartbeat=60ms",
        "--raft-election-timeout=200ms-400ms",
        "--raft-detect-disconnects=false",
        "--storage-durability=os",
        "--storage-segment=1MiB",
        "--storage-snapshot-wal=8MiB",
        "--storage-snapshots-kept=3",
        "--cache-max-bytes=1536MiB",
        "--cache-eviction=none",
        "--limits-value=1000B",
        "--limits-request=5000000B",
        "--limits-clients=70",
    ]


def test_the_unit_allows_all_file_descriptors_that_a_node_uses_at_most():
    unit = rendered("hosts: [n1]\nlimits: {clients: 1000000}")["raftcache.service"]
    limit = int(re.search(r"^LimitNOFILE=(\d+)$", unit, re.MULTILINE)[1])

    beside_clients = OWN_FILE_DESCRIPTORS + CROWD_FILE_DESCRIPTORS + SPARE_FILE_DESCRIPTORS
    assert limit >= 1_000_000 + beside_clients


def test_a_node_with_much_data_has_time_to_read_it():
    unit = rendered("hosts: [n1]\ncache: {max_bytes: 64GiB}")["raftcache.service"]

    assert "TimeoutStartSec=39068s" in assignments(unit)


def test_unit_does_not_restart_on_exit_codes_that_need_an_operator():
    unit = rendered("hosts: [n1]")["raftcache.service"]

    assert "RestartPreventExitStatus=64 65 74 78" in assignments(unit)


def test_missing_hosts_error_suggests_the_hosts_option():
    with pytest.raises(BadConfiguration, match="names of the hosts are missing") as caught:
        rendered("nodes: 3")

    assert "--hosts" in caught.value.hint
