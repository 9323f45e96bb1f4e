"""A web page must not reach the gateway through its reader's browser."""

import pytest

from raftcache.gateway.http.host_check import Access
from raftcache.gateway.http.listener import split_address
from raftcache.gateway.http.responses import HttpError
from raftcache.gateway.settings import is_loopback
from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store

KEY = "/api/v1/key/k"


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost", "LocalHost", "[::1]"])
def test_every_name_of_this_host_is_served(gateway: Running, name: str) -> None:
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
def test_another_host_is_403(gateway: Running, host: str) -> None:
    """A name that resolves to 127.0.0.1 makes a browser think that the page is ours."""
    answer = gateway.ask("GET", KEY, Host=host.replace("PORT", str(gateway.port)))

    assert answer.status == 403
    assert answer.error[1] == "Forbidden"


@pytest.mark.parametrize(
    "origin",
    ["http://evil.example", "null", "https://127.0.0.1:PORT", "http://127.0.0.1", "", "file://"],
)
@pytest.mark.parametrize("method", ["GET", "PUT", "POST", "DELETE", "OPTIONS"])
def test_another_origin_is_403_and_nothing_is_done(
    gateway: Running, method: str, origin: str
) -> None:
    target = f"{KEY}/value/v" if method == "POST" else KEY
    gateway.ask("PUT", KEY, b"before")

    answer = gateway.ask(method, target, b"", Origin=origin.replace("PORT", str(gateway.port)))

    assert answer.status == 403
    assert "access-control-allow-origin" not in answer.headers
    assert gateway.ask("GET", KEY).body == b"before"


def test_a_target_that_names_the_host_is_judged_by_it(gateway: Running) -> None:
    """The target outranks the Host header (RFC 9112, 3.2.2)."""
    here = f"http://127.0.0.1:{gateway.port}"

    assert gateway.ask("GET", f"{here}/healthz").status == 200
    assert gateway.ask("GET", "http://evil.example/healthz").status == 403
    assert gateway.ask("GET", f"{here}/healthz", Host="evil.example").status == 200


@pytest.mark.parametrize("target", ["*", "evil.example:80", "healthz"])
def test_other_request_target_forms_are_400_or_404(gateway: Running, target: str) -> None:
    assert gateway.ask("OPTIONS", target).status in {400, 404}


def test_the_port_may_be_left_out_only_where_it_is_http_s_own() -> None:
    Access("127.0.0.1", 80).check(["localhost"], ["http://localhost"])
    with pytest.raises(HttpError):
        Access("127.0.0.1", 8080).check(["localhost"], [])


def test_the_address_that_is_listened_at_is_a_name_too() -> None:
    Access("127.0.0.7", 8080).check(["127.0.0.7:8080"], [])


def test_a_request_names_its_host_once_or_as_http_1_0_not_at_all() -> None:
    access = Access("127.0.0.1", 8080)
    here = "127.0.0.1:8080"
    access.check([], [], host_required=False)
    for hosts, host_required in (([], True), ([here, here], True), ([here, here], False)):
        with pytest.raises(HttpError) as raised:
            access.check(hosts, [], host_required=host_required)
        assert raised.value.status == 400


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
    with (
        FakeNode(Store()) as node,
        Running([node.endpoint], names=["cache.example", "other.example"]) as running,
    ):
        host = host.replace("PORT", str(running.port))

        assert running.ask("GET", "/api/v1/cluster", Host=host, Origin=origin).status == status


def test_an_ipv4_address_is_accepted_on_a_socket_for_both_families() -> None:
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
def test_an_address_is_accepted_as_a_url_has_it(listening, port, scheme, accepted, refused) -> None:
    for access, local in (
        (Access(listening, port, scheme=scheme), ""),
        (Access("::", port, scheme=scheme), listening),
    ):
        access.check([accepted], [f"{scheme}://{accepted}"], local=local)
        with pytest.raises(HttpError):
            access.check([refused], [], local=local)


def test_a_page_may_use_another_name_of_the_same_gateway_but_every_origin_counts() -> None:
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
def test_only_loopback_addresses_count_as_local(address: str, *, is_local: bool) -> None:
    host, port = split_address(f"{address}:65535")

    assert (host, port, is_loopback(host)) == (address.strip("[]"), 65_535, is_local)
