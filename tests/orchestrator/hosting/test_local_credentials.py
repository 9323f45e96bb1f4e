"""The credentials that `up` creates with ``authentication``."""

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.credentials import CredentialFolder
from orchestrator.hosting.folder.authentication import (
    RESERVED_NAMES,
    owner_key_file,
    prepare_credentials,
    require_usable_names,
)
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
