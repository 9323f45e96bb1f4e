"""The credentials that `up` creates with ``authentication``."""

import pytest

from orchestrator.cli import main
from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.credentials import CredentialFolder
from orchestrator.hosting.folder.authentication import (
    RESERVED_NAMES,
    owner_key_file,
    prepare_credentials,
    require_usable_names,
)
from orchestrator.hosting.folder.permissions import close_to_others
from orchestrator.hosting.folder.state import new_state, save


@pytest.mark.parametrize("revoked", [[], ["gateway"], ["admin"]])
def test_only_the_owner_may_administer_the_cluster(paths, revoked):
    prepare_credentials(paths, ["n1"])
    for name in revoked:
        CredentialFolder(paths.credentials).revoke(name)

    prepare_credentials(paths, ["n1"])

    clients = CredentialFolder(paths.credentials).trusted.clients
    assert clients["gateway"].role == "write"
    assert [name for name, client in clients.items() if client.role == "admin"] == ["admin"]


def test_a_new_node_changes_no_other_credential(paths):
    prepare_credentials(paths, ["n1"])
    before = CredentialFolder(paths.credentials).trusted

    prepare_credentials(paths, ["n1", "n2"])

    after = CredentialFolder(paths.credentials).trusted
    assert (after.clients, after.nodes["n1"]) == (before.clients, before.nodes["n1"])
    assert after.nodes["n2"] != after.nodes["n1"]


@pytest.mark.parametrize("name", sorted(RESERVED_NAMES))
def test_no_node_has_the_name_of_another_credential(name):
    with pytest.raises(BadConfiguration, match=f"'{name}'"):
        require_usable_names(["n1", name])


@pytest.mark.parametrize(("durability", "effect"), [("os", "keeps"), ("memory", "loses")])
def test_only_a_running_cluster_needs_the_credential_of_its_owner(paths, durability, effect):
    state = new_state(Spec(durability=durability), 1, 7400)
    state.authentication = True
    save(paths, state)
    assert owner_key_file(paths, state) == ""

    state.run_id = "running"
    with pytest.raises(BadConfiguration) as caught:
        owner_key_file(paths, state)
    assert f"{effect} the data" in caught.value.hint

    prepare_credentials(paths, ["n1"])
    assert owner_key_file(paths, state) == str(paths.client_credential("admin"))
    state.authentication = False
    assert owner_key_file(paths, state) == ""


@pytest.mark.parametrize("is_revoked", [False, True])
def test_a_lost_credential_of_the_owner_is_renewed_without_a_restart(paths, is_revoked):
    state = new_state(Spec(), 1, 7400)
    state.authentication, state.run_id = True, "running"
    save(paths, state)
    prepare_credentials(paths, ["n1"])
    paths.client_credential("admin").unlink()
    if is_revoked:
        CredentialFolder(paths.credentials).revoke("admin")

    with pytest.raises(BadConfiguration) as caught:
        owner_key_file(paths, state)

    assert caught.value.hint.endswith("admin --role admin   needs no restart")
    assert ("credentials revoke" in caught.value.hint) != is_revoked


@pytest.mark.parametrize(("name", "needs_copy"), [("credentials", False), ("keys", True)])
def test_files_need_no_copy_if_the_nodes_read_their_folder(
    paths, monkeypatch, capsys, name, needs_copy
):
    save(paths, new_state(Spec(), 1, 7400))
    monkeypatch.chdir(CredentialFolder.create(paths.state / name, ["n1"]).path)
    for step in (
        *("add . web", "replace . web", "replace . web --next", "revoke . web"),
        *("add . n2 --node", "replace . n2", "replace . n2 --next"),
        *("replace . cluster", "replace . cluster --next", "replace . cluster --next"),
    ):
        assert main(["credentials", *step.split()]) == 0
        assert ("to all nodes" in capsys.readouterr().out) == needs_copy, step


@pytest.mark.parametrize("mode", [0o640, 0o620, 0o604, 0o601])
def test_opened_files_become_private_but_links_are_not_followed(tmp_path, mode):
    files = [tmp_path / "own/secret", tmp_path / "other/file"]
    for file in files:
        file.parent.mkdir()
        file.touch()
        file.chmod(mode)
    (tmp_path / "own/to-folder").symlink_to(files[1].parent)
    (tmp_path / "own/to-file").symlink_to(files[1])

    close_to_others(tmp_path / "own")

    assert [file.stat().st_mode & 0o777 for file in files] == [0o600, mode]
