"""A gateway with TLS: requests need a token with a role."""

import shutil
import ssl
from pathlib import Path

import msgspec
import pytest

from raftcache.gateway.app import Gateway
from raftcache.gateway.settings import Settings, SettingsError, Tls, read_settings
from tests.raftcache.gateway.fake_command import routes
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.certificates import make_certificate, trusting
from tests.support.gateway import Wire, gateway_with_store

KEY = "/api/v1/key/a"


@pytest.fixture(scope="module")
def certificate(tmp_path_factory):
    return make_certificate(tmp_path_factory.mktemp("tls"), "cache.example")


@pytest.fixture
def secured(certificate, tmp_path):
    """A gateway with its own copy of the certificate, and a token for each role."""
    files = Tls(str(tmp_path / "tls.pem"), str(tmp_path / "tls.key"))
    replace(files, certificate)
    write_tokens(tmp_path, TOKENS)
    with gateway_with_store(
        tls=files,
        tokens_file=str(tmp_path / "tokens"),
        names=["cache.example"],
        node_routes=routes(tmp_path),
    ) as running:
        running.tls = trusting(certificate)
        yield running


def replace(files, source):
    shutil.copy(source.key, files.key)
    shutil.copy(source.certificate, files.certificate)


def ask(running, role, method, path, body=None):
    return running.ask(method, path, body, Authorization=f"Bearer {TOKENS[role]}")


@pytest.mark.parametrize(
    "authorization", ["", "Bearer ", "Bearer x", "Basic cmVhZDo=", TOKENS["read"]]
)
def test_a_header_without_a_valid_token_is_401(secured, authorization):
    assert secured.ask("GET", KEY, Authorization=authorization).status == 401


def test_unreadable_token_file_is_503(secured, tmp_path):
    for change in (
        lambda: (tmp_path / "tokens").chmod(0o644),
        lambda: write_tokens(tmp_path, {"owner": "0" * 16}),
        lambda: write_tokens(tmp_path, {"read": "short"}),
        (tmp_path / "tokens").unlink,
    ):
        write_tokens(tmp_path, TOKENS)
        assert ask(secured, "admin", "GET", "/api/v1/cluster").status == 200
        assert secured.ask("GET", "/readyz").status == 200
        change()
        assert ask(secured, "admin", "GET", "/api/v1/cluster").status == 503
        assert [secured.ask("GET", path).status for path in ("/healthz", "/readyz")] == [200, 503]


def test_a_replaced_certificate_is_used_for_new_connections(secured, tmp_path, certificate):
    other = make_certificate(tmp_path, "other.example")
    with secured.connect() as before:
        Path(tmp_path / "tls.pem").write_text("half a certificate")
        assert ask(secured, "read", "GET", "/healthz").status == 200, "the former is in use"
        replace(Tls(str(tmp_path / "tls.pem"), str(tmp_path / "tls.key")), other)

        with pytest.raises(ssl.SSLCertVerificationError):
            Wire(secured.port, trusting(certificate))
        secured.tls = trusting(other)
        assert ask(secured, "read", "GET", "/healthz").status == 200
        assert before.ask("GET", "/").status == 200


def test_connections_without_a_handshake_do_not_block_clients(secured):
    silent = [Wire(secured.port) for _ in range(300)]
    try:
        for wire in silent[::2]:
            wire.send(b"GET / HTTP/1.1\r\n\r\n")
        assert ask(secured, "read", "GET", "/healthz").status == 200
        assert silent[1].is_closed(), "too many had followed"
    finally:
        for wire in silent:
            wire.__exit__(None, None, None)


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("cache.example", 200),
        ("Cache.Example:8443", 200),
        ("127.0.0.1:PORT", 200),
        ("127.0.0.1:1", 403),
        ("evil.example", 403),
        ("cache.example.evil.example", 403),
        ("cache.example:80:80", 403),
        ("evil@cache.example", 403),
    ],
)
def test_only_its_names_and_addresses_are_served(secured, host, status):
    host = host.replace("PORT", str(secured.port))
    token = {"Authorization": f"Bearer {TOKENS['read']}", "Host": host}

    assert secured.ask("GET", "/healthz", **token).status == status
    assert secured.ask("GET", "/healthz", Origin=f"https://{host}", **token).status == status
    assert secured.ask("GET", "/healthz", Origin=f"http://{host}", **token).status == 403


@pytest.mark.parametrize(
    ("changes", "what"),
    [
        ({"host": "0.0.0.0"}, "not a loopback address"),  # noqa: S104 - refused
        ({"tls": Tls("a", "b")}, "needs `tokens_file`"),
    ],
)
def test_settings_that_would_leave_it_open_are_refused(tmp_path, changes, what):
    settings = {"format": 1, "cluster": "c", "host": "127.0.0.1", "port": 0, "nodes": []}
    path = tmp_path / "gateway.json"
    path.write_bytes(msgspec.json.encode(settings | changes))

    with pytest.raises(SettingsError, match=what):
        read_settings(str(path))


def test_a_key_of_another_certificate_is_refused(certificate, tmp_path):
    other = make_certificate(tmp_path, "other.example")
    settings = Settings(
        format=1,
        cluster="c",
        host="127.0.0.1",
        port=0,
        nodes=[],
        tls=Tls(certificate.certificate, other.key),
    )
    with pytest.raises(SettingsError, match="are not a certificate and its key"):
        Gateway(settings)
