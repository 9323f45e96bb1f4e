"""The files of `raftcache credentials`, and who may read them."""

import os
import re
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestrator.cli import main
from orchestrator.errors import BadConfiguration, UsageError
from orchestrator.hosting.credentials import CredentialFolder
from raftcache.common.formats.key_files import read_client_keys, read_node_keys, read_trusted
from raftcache.errors import KeyFileError

Captured = pytest.CaptureFixture[str]


@pytest.fixture
def folder(tmp_path: Path) -> CredentialFolder:
    return CredentialFolder.create(tmp_path / "keys", ["n1", "n2"])


def secrets(path: Path) -> set[str]:
    return set(re.findall(r'"secret": "(.{40})"', path.read_text()))


def test_each_file_has_only_its_own_secrets(folder: CredentialFolder) -> None:
    files = {path.name: secrets(path) for path in folder.path.glob("*.json")}

    assert set(files) == {"trusted.json", "client-admin.json", "node-n1.json", "node-n2.json"}
    assert {name: len(found) for name, found in files.items()} == {
        "trusted.json": 0,
        "client-admin.json": 1,
        "node-n1.json": 2,
        "node-n2.json": 2,
    }
    assert len(files["node-n1.json"] & files["node-n2.json"]) == 1, "the key pair of the cluster"
    assert {path.stat().st_mode & 0o777 for path in folder.path.iterdir()} == {0o600}
    assert folder.path.stat().st_mode & 0o777 == 0o700


def untracked_files(repository):
    subprocess.run(["git", "init", "--quiet"], cwd=repository, check=True)
    command = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"]
    return subprocess.check_output(command, cwd=repository, text=True).split()


def test_git_ignores_the_folder(folder, tmp_path):
    folder.add_client("web", "read")
    (folder.path / "tls.key").touch()

    assert untracked_files(tmp_path) == []


@pytest.mark.parametrize(("rules", "visible"), [("", ["app.log", "app.py"]), ("*.log", ["app.py"])])
def test_git_ignores_only_the_credentials_in_a_folder_with_other_files(tmp_path, rules, visible):
    (tmp_path / "app.py").touch()
    (tmp_path / "app.log").touch()
    if rules:
        (tmp_path / ".gitignore").write_text(rules)

    CredentialFolder.create(tmp_path, ["n1"]).add_client("web", "read")

    assert untracked_files(tmp_path) == [".gitignore", *visible]


def test_a_folder_with_keys_is_never_overwritten(
    folder: CredentialFolder, capsys: Captured
) -> None:
    before = {path: path.read_bytes() for path in folder.path.iterdir()}

    assert main(["credentials", "create", str(folder.path), "--nodes", "n1,n2"]) == 78

    assert "has credentials already" in capsys.readouterr().err
    assert {path: path.read_bytes() for path in folder.path.iterdir()} == before


def test_both_keys_of_a_client_are_valid_until_the_last_step(folder: CredentialFolder) -> None:
    old = read_client_keys(folder.add_client("web", "read")).public

    assert folder.replace("web", proceed=False) == "added"
    new = read_client_keys(folder.path / "client-web.json").public
    assert read_trusted(folder.path).clients["web"].keys == [old, new]

    assert folder.replace("web", proceed=True) == "removed"
    assert read_trusted(folder.path).clients["web"].keys == [new]
    assert read_trusted(folder.path).clients["web"].role == "read"


def test_clients_know_the_key_of_the_cluster_before_nodes_use_it(folder: CredentialFolder) -> None:
    def known() -> list[str]:
        return read_client_keys(folder.path / "client-admin.json").cluster

    def used() -> str:
        first, second = (read_node_keys(folder.path, name).cluster[0] for name in ("n1", "n2"))
        assert first == second
        return first.public

    [old] = known()
    seen = []
    for proceed in (False, True, True):
        step = folder.replace("cluster", proceed=proceed)
        seen.append((step, len(known()), used() == old))
        assert used() in known()

    assert seen == [("added", 2, True), ("used", 2, False), ("removed", 1, False)]


def test_the_file_of_a_client_may_have_been_moved(
    folder: CredentialFolder, capsys: Captured
) -> None:
    folder.add_client("web", "write")
    (folder.path / "client-web.json").unlink()

    assert main(["credentials", "replace", str(folder.path), "cluster"]) == 0
    known = read_trusted(folder.path).cluster
    assert f"client-web.json is not here: write this into its `cluster`: {' '.join(known)}" in (
        capsys.readouterr().out
    )
    assert read_client_keys(folder.path / "client-admin.json").cluster == known

    assert folder.replace("web", proceed=False) == "added"
    assert (folder.path / "client-web.json").exists()


@pytest.mark.parametrize("name", ["web", "n1"])
def test_interrupted_replacement_trusts_only_an_existing_credential(
    name: str, folder: CredentialFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder.add_client("web", "write")
    (in_use,) = folder._keys_of(name)
    with monkeypatch.context() as patch:
        patch.setattr("orchestrator.hosting.credentials._node_keys", interrupt)
        patch.setattr("orchestrator.hosting.credentials._client_keys", interrupt)
        with pytest.raises(KeyboardInterrupt):
            folder.replace(name, proceed=False)

    assert folder.replace(name, proceed=True) == "added"
    assert in_use in folder._keys_of(name)
    assert folder.replace(name, proceed=True) == "removed"

    own = {
        "web": read_client_keys(folder.path / "client-web.json").public,
        "n1": read_node_keys(folder.path, "n1").public,
    }
    trusted = read_trusted(folder.path)
    assert {"web": trusted.clients["web"].keys, "n1": trusted.nodes["n1"]}[name] == [own[name]]


def interrupt(*_: object) -> None:
    raise KeyboardInterrupt


def test_a_revoked_key_is_gone(folder: CredentialFolder, capsys: Captured) -> None:
    folder.add_client("web", "write")

    assert main(["credentials", "revoke", str(folder.path), "web"]) == 0
    assert main(["credentials", "revoke", str(folder.path), "web"]) == 64

    assert not (folder.path / "client-web.json").exists()
    assert "web" not in read_trusted(folder.path).clients
    assert "has no credential of 'web'" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["../n1", "", "cluster", "a b", ".n1", "n1"])
def test_names_that_no_node_can_have_are_refused(name: str, folder: CredentialFolder) -> None:
    assert main(["credentials", "add", str(folder.path), name]) == 64


@pytest.mark.parametrize(("mode", "is_allowed"), [(0o600, True), (0o400, True), (0o644, False)])
def test_other_users_must_not_be_able_to_read_a_secret(
    mode: int, *, is_allowed: bool, folder: CredentialFolder
) -> None:
    path = folder.path / "client-admin.json"
    path.chmod(mode)

    if is_allowed:
        assert read_client_keys(path).name == "admin"
    else:
        with pytest.raises(KeyFileError, match=r"has mode 0644.*chmod 6[04]0 .*client-admin"):
            read_client_keys(path)


def test_the_group_may_read_only_what_belongs_to_root(
    folder: CredentialFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = folder.path / "client-admin.json"
    path.chmod(0o640)
    owner = path.stat().st_uid

    if owner == 0:
        monkeypatch.setattr(os, "geteuid", lambda: 1_000)
        assert read_client_keys(path).name == "admin"
    else:
        with pytest.raises(KeyFileError, match="mode 0640"):
            read_client_keys(path)


def test_secrets_of_another_user_are_refused(
    folder: CredentialFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = folder.path / "client-admin.json"
    if path.stat().st_uid == 0:
        os.chown(path, 1_000, 0)
        monkeypatch.setattr(os, "geteuid", lambda: 2_000)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: path.stat().st_uid + 1)

    with pytest.raises(KeyFileError, match="belongs to another user"):
        read_client_keys(path)


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", '{"format": 1}', '{"format": 1, "name": "x", "secret": "short"}', "\xff"],
)
def test_other_files_are_refused_without_showing_them(text: str, tmp_path: Path) -> None:
    path = tmp_path / "client-web.json"
    path.write_text(text, encoding="latin-1")
    path.chmod(0o600)

    with pytest.raises(KeyFileError) as caught:
        read_client_keys(path)

    assert str(path) in str(caught.value)
    assert "short" not in str(caught.value)


@pytest.mark.parametrize("name", ["client-other.json", "trusted.json", "node-n1.json"])
def test_wrong_credential_file_error_names_the_file_a_client_needs(
    folder: CredentialFolder, name: str
) -> None:
    with pytest.raises(KeyFileError, match=r"needs a file such as client-admin\.json"):
        read_client_keys(folder.path / name)


def test_a_missing_node_file_names_the_command_that_creates_it(folder, tmp_path):
    with pytest.raises(KeyFileError, match=r"node-n1\.json does not exist.*credentials create"):
        read_node_keys(tmp_path, "n1")
    with pytest.raises(KeyFileError, match=r"raftcache credentials add .*keys n9 --node"):
        read_node_keys(folder.path, "n9")


def test_a_node_is_added_where_only_one_other_has_its_file(folder: CredentialFolder) -> None:
    (folder.path / "node-n1.json").unlink()
    folder.add_node("n3")
    assert read_node_keys(folder.path, "n3").cluster == read_node_keys(folder.path, "n2").cluster

    for name in ("n2", "n3"):
        (folder.path / f"node-{name}.json").unlink()
    with pytest.raises(
        BadConfiguration, match="only node files have the secret key of the cluster"
    ):
        folder.add_node("n4")


def test_secrets_are_not_printed(folder: CredentialFolder) -> None:
    node = read_node_keys(folder.path, "n1")
    client = read_client_keys(folder.path / "client-admin.json")

    shown = f"{node!r} {client!r} {node.cluster!r}"

    assert not any(
        secret in shown for secret in (node.secret, client.secret, node.cluster[0].secret)
    )


def test_the_advice_for_a_key_on_a_read_only_mount_is_not_chmod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = CredentialFolder.create(tmp_path / "keys", ["n1"]).add_client("orders", "write")
    path.chmod(0o644)  # the default for the files of a secret
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=os.ST_RDONLY))

    with pytest.raises(KeyFileError, match=r"mode 0644.*defaultMode: 0440.*fsGroup") as caught:
        read_client_keys(path)

    assert "chmod" not in str(caught.value)


def test_the_commands_name_themselves_in_json(tmp_path, capsys) -> None:
    folder = str(tmp_path / "keys")
    for action, *rest in (
        ("create", "--nodes", "n1"),
        ("add", "web"),
        ("replace", "web"),
        ("revoke", "web"),
        ("list",),
    ):
        assert main(["credentials", action, folder, *rest, "--json"]) == 0
        assert f'"credentials {action}"' in capsys.readouterr().out


def test_credentials_without_an_action_names_the_actions(capsys) -> None:
    assert main(["credentials"]) == 64
    assert "create, add, replace, revoke, list" in capsys.readouterr().err
    assert main(["credentials", "--help"]) == 0
    assert "credentials revoke DIR NAME" in capsys.readouterr().out


@pytest.mark.parametrize("name", ["n1", "admin", "cluster", "a b"])
def test_no_folder_is_created_for_a_repeated_reserved_or_invalid_name(tmp_path, name):
    with pytest.raises(UsageError):
        CredentialFolder.create(tmp_path / "keys", ["n1", name])

    assert not list(tmp_path.iterdir())
