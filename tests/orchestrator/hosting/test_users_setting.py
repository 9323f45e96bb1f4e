"""The setting `users` in cluster.yaml, in flags and in variables."""

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config import users
from orchestrator.hosting.config.cluster_file import parse_spec, read_spec
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from orchestrator.hosting.standalone.launch import node_settings
from orchestrator.hosting.standalone.options import read_options
from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.node.settings_file import settings_of
from raftcache.settings import to_sections
from tests.support.shell import Shell

VARIABLE = "RAFTCACHE_USERS"
UNKNOWN = "this system has no user 'no-such-user'"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[www-data, 33]", ("33", "www-data")),
        ("www-data", ("www-data",)),
        ("33", ("33",)),
        ("b, a, b", ("a", "b")),
        ("\n- ada@example.org\n- host$", ("ada@example.org", "host$")),
        ("all", ("all",)),
        ("[all]", ("all",)),
        ("[]", ()),
        ("", ()),
    ],
)
def test_spellings(text, expected):
    assert parse_spec(f"users: {text}".encode()).spec.users == expected


@pytest.mark.parametrize("text", ["[all, ada]", "ada bob", "ada,", "[[ada]]", "33:33", "{a: b}"])
def test_other_values_are_refused(text):
    with pytest.raises(BadConfiguration, match="users: "):
        parse_spec(f"users: {text}".encode())


def test_authentication_leaves_no_port_for_the_setting():
    with pytest.raises(BadConfiguration, match="users: with `authentication`"):
        parse_spec(b"users: all\nauthentication: true")


def test_nodes_get_the_field_only_if_it_is_set():
    assert "users" not in to_sections(Spec())


def of_node(given, environment, warn=pytest.fail):
    options = read_options({"data": "d", **given}, environment, None, warn)
    return settings_of(node_settings(options)["node"]).users


def of_gateway(given, environment, warn=pytest.fail):
    return read_gateway_settings({"endpoints": "n1.example", **given}, environment, warn).users


@pytest.mark.parametrize(("read", "own"), [(of_node, "NODE"), (of_gateway, "GATEWAY")])
def test_a_flag_comes_first_and_the_general_variable_last(read, own):
    both = {VARIABLE: "no-such-user", f"RAFTCACHE_{own}_USERS": "2"}

    assert read({}, {}) == ()
    assert read({}, {VARIABLE: "root,1"}) == ("1", "root")
    assert read({}, both) == ("2",)
    assert read({"users": "all"}, both) == ("all",)
    assert read({"users": "none"}, {VARIABLE: "all"}) == ()


@pytest.mark.parametrize("read", [of_node, of_gateway])
@pytest.mark.parametrize(("text", "problem"), [("no-such-user", UNKNOWN), ("a b", "not allowed")])
def test_standalone_processes_refuse_wrong_users(read, text, problem):
    with pytest.raises(BadConfiguration, match=f"users: .*{problem}"):
        read({"users": text}, {})
    with pytest.raises(BadConfiguration, match=f"{VARIABLE}: .*{problem}"):
        read({}, {VARIABLE: text})


@pytest.mark.parametrize(("read", "flag"), [(of_node, "keys"), (of_gateway, "tokens")])
def test_standalone_processes_say_that_credentials_replace_the_setting(read, flag):
    warnings: list[str] = []
    read({flag: "file"}, {VARIABLE: "all"}, warnings.append)

    assert "`users` is not used" in "".join(warnings)


@pytest.mark.parametrize(
    ("shape", "expected"),
    [("", ("1", "root")), ("users: all\n", ("all",)), ("authentication: true\n", ())],
)
def test_temporary_clusters_read_the_variable(shape, expected, monkeypatch):
    monkeypatch.setenv(VARIABLE, "root,1")

    with TemporaryCluster(shape=shape, signals=False) as site:
        assert read_spec(site.folder / "cluster.yaml").spec.users == expected


def test_a_temporary_cluster_refuses_an_unknown_name_and_leaves_nothing(tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, "no-such-user")
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))

    with pytest.raises(BadConfiguration, match=UNKNOWN):
        TemporaryCluster()
    assert list(tmp_path.iterdir()) == []


def test_only_commands_for_this_host_need_the_accounts(tmp_path):
    shell = Shell(tmp_path, "base_port: auto\nusers: [no-such-user]\n")

    for command in ("check", "up --dry-run", "snapshot restore missing"):
        code, _, err = shell(*command.split())
        assert (code, UNKNOWN in err) == (78, True), err
    code, _, err = shell("render", "compose")
    assert (code, "users is only for `up`" in err) == (0, True), err


@pytest.mark.parametrize("can_tell", [True, False])
@pytest.mark.parametrize("has_authentication", [True, False])
@pytest.mark.parametrize("names", [(), ("ada",), ("all",)])
def test_open_access_is_named_unless_it_is_wanted(names, has_authentication, can_tell, monkeypatch):
    monkeypatch.setattr(users, "can_tell_users", lambda: can_tell)

    lines = users.describe_open_access(names, has_authentication=has_authentication)

    assert len(lines) == (not can_tell and not has_authentication and names != ("all",))
