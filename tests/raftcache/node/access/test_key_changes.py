"""A node applies every change of its credential files, and ignores files that are damaged."""

import logging
import queue
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import zmq
from msgspec.structs import replace

from orchestrator.files import format_json
from orchestrator.hosting.credentials import CredentialFolder, new_pair
from raftcache.common.formats.key_files import (
    TRUSTED_FILE,
    TrustedClient,
    read_node_keys,
    read_trusted,
)
from raftcache.errors import KeyFileError
from raftcache.node.access import access
from raftcache.node.access.access import Access
from raftcache.transport.curve import CLIENTS, PEERS
from tests.support.file_changes import chmod, run_as, write
from tests.support.waiting import BOUND_S


class Node:
    """The access control of the node n1. Its thread checks the files once per :meth:`tick`."""

    def __init__(self, path, context, monkeypatch):
        self.folder = CredentialFolder.create(path, ["n1", "n2"])
        self.folder.add_client("web", "write")
        self._is_asleep, self._wake = queue.Queue(), threading.Semaphore(0)
        monkeypatch.setattr(access, "time", SimpleNamespace(sleep=self._sleep))
        self.access = Access(context, str(path), "n1", 0)
        self.peers, self.clients = Mock(key_problems=Mock(return_value=set())), Mock()
        self.authenticator = self.access.authenticator
        self._is_asleep.get(timeout=BOUND_S)

    def _sleep(self, seconds):
        assert seconds < 1, "a change takes effect within a second"
        self._is_asleep.put(None)
        self._wake.acquire()

    def tick(self):
        """Check the files once, and apply what has changed."""
        self._wake.release()
        self._is_asleep.get(timeout=BOUND_S)
        self.access.on_tick(self.peers, self.clients, None)

    def role_of(self, name):
        return self.authenticator.roles.get(self.folder.trusted.clients[name].keys[0])

    def trust(self, **changes):
        """Write ``trusted.json`` in place, as ``cp`` does."""
        self.folder.trusted = replace(self.folder.trusted, **changes)
        write(self.folder.path / TRUSTED_FILE, format_json(self.folder.trusted).decode())

    @property
    def disconnects(self):
        """How often the sockets have closed the connections of revoked credentials."""
        count = self.clients.disconnect.call_count
        assert self.peers.authentication.disconnect.call_count == count
        return count


@pytest.fixture
def node(tmp_path, monkeypatch):
    with zmq.Context() as context:
        made = Node(tmp_path / "keys", context, monkeypatch)
        yield made
        made.authenticator.socket.close(0)


def client(role="write"):
    return TrustedClient(role, [new_pair().public])


@pytest.mark.parametrize("added", [0, 1, 2])
@pytest.mark.parametrize("kind", ["clients", "nodes"])
def test_a_revocation_closes_connections_however_many_credentials_are_added(node, kind, added):
    before = getattr(node.folder.trusted, kind)
    *kept, revoked = before
    key = before[revoked].keys[0] if kind == "clients" else before[revoked][0]
    new = {f"new{n}": client() if kind == "clients" else client().keys for n in range(added)}

    node.trust(**{kind: {name: before[name] for name in kept} | new})
    node.tick()

    assert node.disconnects == 1
    assert not any(node.authenticator.is_trusted(domain, key) for domain in (CLIENTS, PEERS))


def test_an_added_credential_closes_no_connection(node):
    node.folder.add_client("reader", "read")
    node.folder.add_node("n3")
    node.tick()

    assert node.role_of("reader") == "read"
    assert node.authenticator.is_trusted(PEERS, node.folder.trusted.nodes["n3"][0])
    assert (node.disconnects, node.peers.renew.call_count) == (0, 0)


def test_a_changed_role_applies_if_the_file_keeps_its_inode_size_and_modification_time(node):
    clients = node.folder.trusted.clients

    node.trust(clients=clients | {"admin": replace(clients["admin"], role="write")})
    node.tick()

    assert (node.role_of("admin"), node.disconnects) == ("write", 0)


@pytest.mark.parametrize("name", ["web", "n2"])
def test_both_credentials_are_trusted_until_a_replacement_is_complete(node, name):
    domain = CLIENTS if name == "web" else PEERS
    node.folder.replace(name, proceed=False)
    node.tick()
    trusted = node.folder.trusted
    keys = trusted.clients[name].keys if name == "web" else trusted.nodes[name]
    assert [node.authenticator.is_trusted(domain, key) for key in keys] == [True, True]

    node.folder.replace(name, proceed=True)
    node.tick()

    assert [node.authenticator.is_trusted(domain, key) for key in keys] == [False, True]
    assert (node.disconnects, node.peers.renew.call_count) == (1, 0)


def test_a_node_reconnects_once_with_its_new_credential(node):
    node.folder.replace("n1", proceed=False)
    node.tick()
    node.tick()

    assert node.authenticator.own.public == read_node_keys(node.folder.path, "n1").public
    assert node.peers.renew.call_count == 1


@pytest.mark.parametrize("name", [TRUSTED_FILE, "node-n1.json"])
@pytest.mark.parametrize("fault", ["mode", "content", "missing"])
def test_the_last_credentials_stay_valid_until_a_file_is_repaired(node, caplog, name, fault):
    node.folder.add_client("reader", "read")
    path = node.folder.path / name
    text, beside = path.read_text(), path.with_suffix(".moved")
    damage, repair = {
        "mode": (lambda: chmod(path, 0o666), lambda: chmod(path, 0o600)),
        "content": (lambda: write(path, text[:50]), lambda: write(path, text)),
        "missing": (lambda: path.rename(beside), lambda: beside.rename(path)),
    }[fault]

    damage()
    node.tick()
    node.tick()

    assert (node.role_of("web"), node.role_of("reader"), node.disconnects) == ("write", None, 0)
    [error] = [one.getMessage() for one in caplog.records if one.levelno == logging.ERROR]
    assert name in error

    repair()
    node.tick()

    assert node.role_of("reader") == "read"


def test_a_revocation_applies_although_the_first_attempts_to_read_it_fail(
    node, monkeypatch, caplog
):
    node.folder.revoke("web")
    with monkeypatch.context() as patch:
        patch.setattr(access, "read_trusted", Mock(side_effect=KeyFileError("Too many open files")))
        node.tick()
        node.tick()

    node.tick()

    assert (node.disconnects, caplog.text.count("Too many open files")) == (1, 1)


def test_a_refusal_by_a_peer_is_logged_once_for_each_version_of_the_files(node, caplog):
    node.peers.key_problems.return_value = {"n2 refuses"}
    node.tick()
    node.peers.key_problems.return_value = {"n3 refuses"}
    node.tick()
    node.peers.key_problems.return_value = {"n2 refuses"}
    node.tick()
    assert (caplog.text.count("n2 refuses"), caplog.text.count("n3 refuses")) == (1, 1)

    node.folder.add_node("n3")
    node.tick()
    node.tick()

    assert caplog.text.count("n2 refuses") == 2


@pytest.mark.parametrize("bit", [1 << n for n in range(9)], ids=oct)
@pytest.mark.parametrize(
    ("name", "owner", "allowed"),
    [
        ("node-n1.json", 1000, 0o600),
        ("node-n1.json", 0, 0o640),
        (TRUSTED_FILE, 1000, 0o644),
        (TRUSTED_FILE, 0, 0o644),
        ("node-n1.json", 1001, None),
        (TRUSTED_FILE, 1001, None),
    ],
)
def test_a_credential_file_is_refused_with_any_further_permission(
    tmp_path, monkeypatch, name, owner, allowed, bit
):
    CredentialFolder.create(tmp_path, ["n1"])
    (tmp_path / name).chmod(0o400 | bit)
    run_as(monkeypatch, user=1000, owner=owner)

    try:
        read_trusted(tmp_path) if name == TRUSTED_FILE else read_node_keys(tmp_path, "n1")
    except KeyFileError:
        assert not bit & (allowed or 0)
    else:
        assert bit & (allowed or 0)


def test_the_credential_of_another_node_is_refused(tmp_path):
    CredentialFolder.create(tmp_path, ["n1", "n2"])
    (tmp_path / "node-n2.json").replace(tmp_path / "node-n1.json")

    with pytest.raises(KeyFileError, match="of n2, not of n1"):
        read_node_keys(tmp_path, "n1")


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda path: path.chmod(0o666), "so other users can change it"),
        (lambda path: path.unlink() or path.mkdir(), "is not a file$"),
        (lambda path: path.unlink() or path.symlink_to(path), "can't be read"),
        (lambda path: path.write_text("[]"), "is not a file of `raftcache credentials`"),
        (
            lambda path: path.write_bytes(
                format_json(replace(read_trusted(path.parent), format=2))
            ),
            "reads format 1, not 2",
        ),
    ],
)
def test_an_unusable_file_is_refused_with_the_reason(tmp_path, damage, message):
    CredentialFolder.create(tmp_path, ["n1"])

    damage(tmp_path / TRUSTED_FILE)

    with pytest.raises(KeyFileError, match=message):
        read_trusted(tmp_path)


def test_each_peer_is_tried_with_both_keys_of_the_cluster_in_turn(node):
    def expected_key(peer):
        dealer = Mock()
        node.authenticator.encrypt(dealer, node.authenticator.expected_key(peer))
        return dict(call.args for call in dealer.setsockopt.call_args_list)[zmq.CURVE_SERVERKEY]

    assert [node.authenticator.try_other_key("n9")] == node.folder.trusted.cluster
    node.folder.replace("cluster", proceed=False)
    node.tick()
    old, new = (key.encode() for key in node.folder.trusted.cluster)

    assert expected_key("n2") == old
    assert node.authenticator.try_other_key("n2") == new.decode()
    assert (expected_key("n2"), expected_key("n3")) == (new, old)
    assert node.authenticator.try_other_key("n2") == old.decode()
    assert expected_key("n2") == old
