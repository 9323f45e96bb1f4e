"""The lines of `up` have the addresses and secrets that clients need, and never the password."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from orchestrator.cli.connection_hints import print_connection_hints
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.authentication import prepare_credentials
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.supervision.gateway import load_token, prepare_tokens
from raftcache.gateway.access.roles import Role
from raftcache.gateway.access.token_file import TokenFile
from raftcache.operations import REDIS_PREFIXES

PAGE = "http://127.0.0.1:80/"
CLIENT = 'raftcache.Client("127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"'


@pytest.fixture
def paths(tmp_path):
    paths = Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")
    paths.make()
    return paths


def hints(paths, spec, **changes):
    """Return the columns of each line by its label, and the fields for ``--json``."""
    usual = {"gateway": "127.0.0.1:80", "redis": "127.0.0.1:81"}
    state = replace(new_state(spec, 5, 7400), **usual | changes)
    state.authentication, state.plaintext = spec.authentication, spec.plaintext
    prepare_tokens(paths, state, spec)
    lines = []
    fields = print_connection_hints(Mock(say=lines.append), paths, state, spec)
    return {line[:8].strip(): line[8:].split("   ") for line in lines}, fields


def test_an_open_cluster_needs_no_secret(paths):
    lines, fields = hints(paths, Spec(node_routes="open", never_evict=()))

    assert list(lines) == ["open", "try", "python", "redis"]
    assert (lines["open"][0], lines["python"]) == (PAGE, [f"{CLIENT})"])
    assert lines["redis"] == ["redis-cli -p 81", "redis://127.0.0.1:81"]
    assert fields == {"redis": "redis://127.0.0.1:81", "token": None, "tokens": None, "page": PAGE}


def test_only_the_page_gets_the_token_for_changing_nodes(paths):
    lines, fields = hints(paths, Spec(node_routes="token"))

    assert lines["open"][0] == fields["page"] == f"{PAGE}#token={load_token(paths)}"
    assert fields["redis"] == "redis://127.0.0.1:81"


def test_with_authentication_each_client_gets_the_secret_of_the_owner(paths):
    prepare_credentials(paths, ["n1"])

    lines, fields = hints(paths, Spec(authentication=True, node_routes="token"))

    token = fields["token"]
    assert TokenFile(fields["tokens"]).role_of(token.encode()) is Role.ADMIN
    assert lines["open"][0] == f"{PAGE}#token={token}"
    assert lines["tokens"][1].startswith("every HTTP request needs one")
    assert lines["python"] == [f'{CLIENT}, key="{paths.client_credential("admin")}")']
    assert lines["redis"][0] == f"REDISCLI_AUTH={token} redis-cli -p 81"
    assert fields["redis"] == f"redis://default:{token}@127.0.0.1:81"


def test_with_tls_alone_the_user_chooses_a_token(paths):
    lines, fields = hints(paths, Spec(gateway_certificate="file"), gateway_name="cache.test")

    assert (lines["open"][0], fields["token"]) == ("https://cache.test:80/#token=TOKEN", None)
    assert lines["redis"][0] == "redis-cli -h cache.test -p 81 --tls --cacert FILE -a TOKEN"


def test_the_password_is_never_shown(paths, monkeypatch):
    monkeypatch.setenv("RAFTCACHE_PASSWORD", "secret" * 3)

    lines, fields = hints(paths, Spec(plaintext=True, authentication=True))

    assert "secret" not in str((lines, fields))
    assert list(lines) == ["open", "try", "redis"]
    assert "enter the password" in lines["open"][1]
    assert lines["redis"][0] == "REDISCLI_AUTH=$RAFTCACHE_PASSWORD redis-cli -p 81"
    assert "default:PASSWORD@" in lines["redis"][1]


@pytest.mark.parametrize(
    ("redis", "setting"), [("", "`gateway: {http: auto}`"), ("127.0.0.1:81", "`http: auto`")]
)
def test_a_missing_page_names_the_setting_to_add(paths, redis, setting):
    lines, fields = hints(paths, Spec(node_routes="token"), gateway="", redis=redis)

    assert lines["page"][0].startswith(f"none; add {setting}")
    assert (fields["page"], fields["token"], "redis" in lines) == (None, None, bool(redis))


def test_each_job_database_is_named_and_the_last_is_advised(paths):
    lines, _ = hints(paths, Spec(never_evict=tuple(REDIS_PREFIXES[n].decode() for n in (3, 9))))

    assert lines["redis"][1] == "job queues use redis://127.0.0.1:81/9"
    assert lines[""] == ["another job database is redis://127.0.0.1:81/3"]
