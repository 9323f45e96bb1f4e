"""Serving other hosts without TLS needs both `gateway.plaintext` and a password."""

import string
from contextlib import nullcontext

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.supervision.password import require_password, store_password
from raftcache.gateway.access.roles import Role
from raftcache.gateway.access.token_file import TokenFile
from raftcache.gateway.settings import Settings, SettingsError
from tests.support.shell import Shell, run_here

VARIABLE = "RAFTCACHE_PASSWORD"
PLAINTEXT = "base_port: auto\ngateway: {redis: auto, plaintext: true}\n"


@pytest.mark.parametrize(
    "password", ["", "x" * 15, "x" * 513, "x" * 16 + " y", "x" * 16 + "\nread y", "x" * 16 + "é"]
)
def test_up_refuses_an_unusable_password_without_showing_it(password, tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, password)

    code, out, err = Shell(tmp_path, PLAINTEXT)("up", "--dry-run")

    assert code == 78
    assert VARIABLE in err
    assert "xxx" not in out + err


@pytest.mark.parametrize("password", ["x" * 16, "#" * 512, string.punctuation])
def test_the_password_replaces_the_previous_one(password, tmp_path, monkeypatch):
    paths = Paths(tmp_path, None)
    for value in ("y" * 16, password + "\r\n"):
        monkeypatch.setenv(VARIABLE, value)
        store_password(paths)

    tokens = TokenFile(str(paths.password))
    assert tokens.role_of(password.encode()) is Role.ADMIN
    assert tokens.role_of(b"y" * 16) is Role.NONE


def test_neither_the_password_nor_the_flag_is_silently_ignored(tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, "x" * 16)
    shell = Shell(tmp_path, "base_port: auto\n")

    assert f"warning: {VARIABLE} is not used" in shell("up", "--dry-run")[2]
    assert shell("up", "--dry-run", "--plaintext")[0] == 78


@pytest.mark.parametrize("half", [{"plaintext": True}, {"tokens_file": "tokens"}])
def test_the_gateway_itself_requires_both(half):
    with pytest.raises(SettingsError, match="needs"):
        Settings(format=1, cluster="c", host="192.0.2.1", port=1, nodes=[], **half).check()


@pytest.mark.parametrize("password", ["", "short"])
def test_a_refused_password_leaves_no_file_that_opens_the_ports(password, tmp_path, monkeypatch):
    monkeypatch.setenv(VARIABLE, password)
    monkeypatch.chdir(tmp_path)

    assert run_here("up", "--plaintext")[0] == 78
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("is_running", [False, True])
def test_only_a_running_cluster_keeps_its_password(paths, monkeypatch, is_running, is_stored):
    monkeypatch.delenv(VARIABLE, raising=False)
    if is_stored:
        paths.password.touch()

    require_password(paths, Spec(), is_running=is_running)
    with nullcontext() if is_running and is_stored else pytest.raises(BadConfiguration):
        require_password(paths, Spec(plaintext=True), is_running=is_running)
