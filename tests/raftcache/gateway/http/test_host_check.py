"""The checks of Host and Origin, which keep web pages from using the gateway."""

import pytest

from raftcache.gateway.http.host_check import Access
from raftcache.gateway.http.listener import parse_listener
from raftcache.gateway.http.responses import HttpError
from raftcache.gateway.settings import is_loopback
from tests.support.gateway import gateway_with_store

KEY = "/api/v1/key/k"


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost", "LocalHost", "[::1]"])
def test_every_name_of_this_host_is_served(gateway, name):
    host = f"{name}:{gateway.port}"

    assert gateway.ask("PUT", KEY, b"v", Host=host).status in {201, 204}
    assert gateway.ask("PUT", KEY, b"v", Host=host, Origin=f"http://{host}").status == 204


@pytest.mark.parametrize(
    "host",
    [
        "evil.example",
        "evil.example:PORT",
        "127.0.0.1",
        "127.0.0.1:1",
        "localhost.evil.example:PORT",
        "127.0.0.1:PORT.evil.example",
        "user@127.0.0.1:PORT",
        "127.0.0.1:PORT,evil.example",
        "192.168.0.1:PORT",
        "",
    ],
)
def test_another_host_is_403(gateway, host):
    """This prevents DNS rebinding."""
    answer = gateway.ask("GET", KEY, Host=host.replace("PORT", str(gateway.port)))

    assert answer.status == 403
    assert answer.error[1] == "Forbidden"


@pytest.mark.parametrize(
    "origin",
    ["http://evil.example", "null", "https://127.0.0.1:PORT", "http://127.0.0.1", "", "file://"],
)
@pytest.mark.parametrize("method", ["GET", "PUT", "POST", "DELETE", "OPTIONS"])
def test_another_origin_is_403_and_nothing_is_done(gateway, method, origin):
    target = f"{KEY}/value/v" if method == "POST" else KEY
    gateway.ask("PUT", KEY, b"before")

    answer = gateway.ask(method, target, b"", Origin=origin.replace("PORT", str(gateway.port)))

    assert answer.status == 403
    assert "access-control-allow-origin" not in answer.headers
    assert gateway.ask("GET", KEY).body == b"before"


@pytest.mark.parametrize("target", ["*", "evil.example:80", "healthz"])
def test_other_request_target_forms_are_400_or_404(gateway, target):
    assert gateway.ask("OPTIONS", target).status in {400, 404}


def test_only_port_80_may_be_omitted():
    Access("127.0.0.1", 80).check(["localhost"], ["http://localhost"])
    with pytest.raises(HttpError):
        Access("127.0.0.1", 8080).check(["localhost"], [])


def test_the_listening_address_is_accepted_as_host():
    Access("127.0.0.7", 8080).check(["127.0.0.7:8080"], [])


@pytest.mark.parametrize(
    ("host", "origin", "status"),
    [
        ("cache.example", "https://cache.example", 200),
        ("cache.example:443", "https://cache.example", 200),
        ("Cache.Example:8443", "https://cache.example:8443", 200),
        ("cache.example", "http://cache.example", 200),
        ("cache.example", "https://cache.example:8443", 403),
        ("cache.example:8443", "https://cache.example", 403),
        ("cache.example", "https://other.example", 403),
        ("cache.example", "https://cache.example.other.example", 403),
        ("cache.example", "ftp://cache.example", 403),
        ("127.0.0.1:PORT", "https://cache.example", 403),
    ],
)
def test_behind_a_proxy_that_ends_tls_the_origin_must_equal_the_host(host, origin, status):
    with gateway_with_store(names=["cache.example", "other.example"]) as running:
        host = host.replace("PORT", str(running.port))

        assert running.ask("GET", "/api/v1/cluster", Host=host, Origin=origin).status == status


def test_an_ipv4_address_is_accepted_on_a_socket_for_both_families():
    access = Access("::", 7480)

    access.check(["192.0.2.1:7480"], [], local="::ffff:192.0.2.1")
    with pytest.raises(HttpError):
        access.check(["192.0.2.2:7480"], [], local="::ffff:192.0.2.1")


@pytest.mark.parametrize(
    ("listening", "port", "scheme", "accepted", "refused"),
    [
        ("2001:db8::1", 8080, "http", "[2001:db8::1]:8080", "2001:db8::1:8080"),
        ("192.0.2.1", 443, "https", "192.0.2.1", "192.0.2.1:80"),
        ("192.0.2.1", 80, "https", "192.0.2.1:80", "192.0.2.1"),
    ],
)
def test_an_address_is_accepted_as_a_url_has_it(listening, port, scheme, accepted, refused):
    for access, local in (
        (Access(listening, port, scheme=scheme), ""),
        (Access("::", port, scheme=scheme), listening),
    ):
        access.check([accepted], [f"{scheme}://{accepted}"], local=local)
        with pytest.raises(HttpError):
            access.check([refused], [], local=local)


def test_a_page_may_use_another_name_of_the_same_gateway_but_every_origin_counts():
    access, own = Access("127.0.0.1", 8080), "http://localhost:8080"

    access.check(["127.0.0.1:8080"], [own])
    with pytest.raises(HttpError):
        access.check(["127.0.0.1:8080"], [own, "http://localhost:8081"])


@pytest.mark.parametrize(
    ("address", "is_local"),
    [
        *((host, True) for host in ("127.0.0.2", "[::1]", "localhost")),
        *((host, False) for host in ("[::]", "192.0.2.1", "cache.example", "localhost.example")),
    ],
)
def test_only_loopback_addresses_count_as_local(address, *, is_local):
    host, port = parse_listener(f"{address}:65535")

    assert (host, port, is_loopback(host)) == (address.strip("[]"), 65_535, is_local)
