"""The settings of `raftcache node`, from flags, variables and a file."""

import pytest

from orchestrator.errors import OrchestratorError
from orchestrator.hosting.standalone.launch import node_settings
from orchestrator.hosting.standalone.options import OWN_SETTINGS, flags, read_options, variable_of

EXAMPLES = {
    "data": "d",
    "listen": "127.0.0.5:7000",
    "advertise": "n2.example",
    "name": "two",
    "cluster": "shop",
    "join": "n1.example,n2.example:7000,[::1]:7001",
    "expect": "1",
    "keys": "k",
    "http": "127.0.0.1:8080",
    "restore": "old.snapshot",
    "keep-ttl": "true",
    "raft-heartbeat": "20ms",
    "raft-election-timeout": "1s-2s",
    "raft-detect-disconnects": "false",
    "raft-read-lease": "always",
    "storage-durability": "os",
    "storage-segment": "1MiB",
    "storage-snapshot-wal": "2MiB",
    "storage-snapshots-kept": "3",
    "storage-quick-start": "true",
    "cache-max-bytes": "1GiB",
    "cache-eviction": "none",
    "cache-max-job-percent": "40",
    "cache-never-evict": "15,sessions/",
    "limits-value": "2MiB",
    "limits-request": "8MiB",
    "limits-clients": "100",
    "limits-history": "16MiB",
    "users": "root,1001",
}


def settings(given=None, environment=None, file=None):
    return node_settings(read_options(given or {}, environment or {}, file))


def written(tmp_path, text):
    path = tmp_path / "node.yaml"
    path.write_text(text)
    return str(path)


def as_yaml(flag, text):
    section, _, key = flag.partition("-")
    if (own := flag.replace("-", "_")) in {*OWN_SETTINGS, "users"}:
        return f'{own}: "{text}"\n'
    return f'{section}:\n  {key.replace("-", "_")}: "{text}"\n'


@pytest.mark.completeness
def test_every_setting_has_an_example_here():
    assert EXAMPLES.keys() == flags().keys()


@pytest.mark.parametrize("flag", sorted(EXAMPLES))
def test_a_flag_a_variable_and_the_file_are_equivalent(flag, tmp_path):
    needed = {"data": "d", "join": "n1.example,n2.example"}
    needed.pop(flag, None)
    text = EXAMPLES[flag]

    by_flag = settings({**needed, flag: text})

    assert settings(needed, {variable_of(flag): text}) == by_flag
    assert settings(needed, file=written(tmp_path, as_yaml(flag, text))) == by_flag
    if flag != "data":
        assert by_flag != settings(needed)


def test_a_flag_wins_over_a_variable_and_that_over_the_file(tmp_path):
    file = written(tmp_path, "data: d\nname: file\ncluster: file\nhttp: 127.0.0.1:1\n")
    environment = {variable_of("name"): "variable", variable_of("cluster"): "variable"}

    found = settings({"name": "flag"}, environment, file)

    assert found["http"] == "127.0.0.1:1"
    assert (found["node"]["cluster"], found["node"]["node_id"]) == ("variable", "flag")


def test_join_may_be_a_list_in_the_file(tmp_path):
    file = written(tmp_path, "data: d\njoin:\n  - n1.example\n  - n2.example:7000\n")

    peers = settings(file=file)["node"]["discovery"]["peers"]

    assert peers == ["tcp://n1.example:7500", "tcp://n2.example:7100"]


@pytest.mark.parametrize("item", ["n2.example: 7000", "[n2.example]"])
def test_an_item_of_join_that_is_no_address_is_refused(tmp_path, item):
    """Without that address, fewer nodes would create the cluster."""
    file = written(tmp_path, f"data: d\njoin:\n  - n1.example\n  - {item}\n")

    with pytest.raises(OrchestratorError, match=r":3:3: join: .* is not a host name"):
        settings(file=file)


def test_the_advertised_port_is_that_of_listen_unless_given():
    given = {"data": "d", "listen": "0.0.0.0:7700", "advertise": "n1.example"}

    assert settings(given)["node"]["client_endpoint"] == "tcp://n1.example:7700"
    given["advertise"] = "n1.example:7400"
    assert settings(given)["node"]["client_endpoint"] == "tcp://n1.example:7400"


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({}, "--data is missing"),
        ({"data": "d", "advertise": "*"}, "--advertise is missing"),
        ({"data": "d", "listen": "n1.example"}, "--listen: 'n1.example' is a name"),
        ({"data": "d", "listen": "127.0.0.1:65500"}, "--listen: port 65500 is not allowed"),
        ({"data": "d", "advertise": "n1:0"}, "--advertise: port 0 is not allowed"),
        ({"data": "d", "join": "a b"}, "--join: 'a b' is not a host name"),
        ({"data": "d", "join": "n1, tcp://n1:7400"}, "--join: an address is listed twice"),
        ({"data": "d", "join": ""}, "--join: the value is empty"),
        ({"data": "d", "join": "n1..example"}, "'n1..example' is not a host name"),
        ({"data": "d", "join": f"{'a' * 64}.example"}, "is not a host name"),
        ({"data": "d", "join": "10.0.0.256"}, "'10.0.0.256' is not an IP address"),
        ({"data": "d", "join": "n1=http://n1:2380"}, "'n1=http://n1:2380' is not an address"),
        ({"data": "d", "join": "fe80::1"}, "write an IPv6 address in brackets"),
        ({"data": "d", "http": "8080"}, "--http: '8080' is not an address: write HOST:PORT"),
        ({"data": "d", "expect": "none"}, "--expect: 'none' is not allowed; expected a whole"),
        ({"data": "d", "raft-heartbeat": "1s"}, "raft.election_timeout: begins at 150ms"),
        ({"data": "d", "cache-eviction": "lru"}, "--cache-eviction: 'lru' is not allowed"),
    ],
)
def test_invalid_value_is_refused_with_the_allowed_values(given, message):
    with pytest.raises(OrchestratorError) as refused:
        settings(given)

    assert message in refused.value.message


def test_a_path_may_begin_with_the_home_folder(monkeypatch):
    monkeypatch.setenv("HOME", "/srv/cache")

    options = read_options({"data": "~/n1"}, {"RAFTCACHE_NODE_KEYS": "~/keys"}, None)

    assert (options.data, options.keys) == ("/srv/cache/n1", "/srv/cache/keys")


def test_a_misspelt_variable_is_refused():
    with pytest.raises(OrchestratorError, match="RAFTCACHE_NODE_LISTEM"):
        settings({"data": "d"}, {"RAFTCACHE_NODE_LISTEM": "127.0.0.1"})


def test_a_wrong_file_is_refused_with_the_line(tmp_path):
    with pytest.raises(OrchestratorError, match=r"node.yaml:2:1: unknown setting `nodes`"):
        settings(file=written(tmp_path, "data: d\nnodes: 3\n"))
