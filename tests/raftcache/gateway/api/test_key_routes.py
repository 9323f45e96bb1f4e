"""The routes for single keys, with any bytes as key or value."""

import pytest

from raftcache.limits import TTL_MS_MAX

KEY = "/api/v1/key/"


def test_a_key_may_be_called_value(gateway):
    gateway.ask("POST", f"{KEY}value/value/value")
    gateway.ask("POST", f"{KEY}other/value")

    assert gateway.ask("GET", f"{KEY}value").body == b"value"
    assert gateway.ask("GET", f"{KEY}other").body == b"value"


def test_a_value_in_the_path_is_decoded(gateway):
    gateway.ask("POST", f"{KEY}path/value/a%20b%2Fc%3F")

    assert gateway.ask("GET", f"{KEY}path").body == b"a b/c?"


@pytest.mark.parametrize(
    ("segment", "key"),
    [
        (b"a%2Fb", b"a/b"),
        (b"%00", b"\0"),
        (b"%ff%FE", b"\xff\xfe"),
        (b"%2525", b"%25"),
        (b"+", b"+"),
        (b"a+b%20c", b"a+b c"),
        (b"%3F%23", b"?#"),
        (b"k%C3%A4se", "k\u00e4se".encode()),
        (b"a:b@c;d=e&f,g", b"a:b@c;d=e&f,g"),
        (b"%61" * 1024, b"a" * 1024),
        (b".%2e", b".."),
    ],
)
def test_every_key_can_be_written_in_a_path(running, node, segment, key):
    assert running.ask("PUT", KEY.encode() + segment, b"v").status == 201
    assert running.ask("GET", KEY.encode() + segment).body == b"v"
    assert {request["key"] for request in node.requests} == {key}


@pytest.mark.parametrize(
    ("query", "ttl_ms"),
    [
        ("", None),
        ("?ttl=1ms", 1),
        ("?ttl=1009ms", 1_009),
        ("?ttl=30s", 30_000),
        ("?ttl=3m", 180_000),
        ("?ttl=2h", 7_200_000),
        (f"?ttl={TTL_MS_MAX}ms", TTL_MS_MAX),
    ],
)
def test_a_key_can_be_written_with_a_time_to_live(running, node, query, ttl_ms):
    assert running.ask("PUT", f"{KEY}a{query}", b"v").status == 201
    assert running.ask("POST", f"{KEY}b/value/v{query}").status == 200
    assert running.ask("PUT", f"{KEY}a{query}", b"w").status == 204
    assert running.ask("DELETE", f"{KEY}a?ttl=1s").status == 400
    writes = [request for request in node.requests if request["op"] == "set"]
    assert [request.get("ttl_ms") for request in writes] == [ttl_ms] * 3


def test_keep_ttl_reaches_the_node(running, node):
    batch = b'{"ops": [{"op": "set", "key": "a", "value": "", "ttl_ms": "keep"}]}'
    assert running.ask("PUT", f"{KEY}a?ttl=keep", b"v").status == 201
    assert running.ask("POST", f"{KEY}b/value/v?ttl=keep").status == 200
    assert running.ask("POST", "/api/v1/incr/a?ttl=keep").status == 400
    assert running.ask("POST", "/api/v1/batch", batch).status == 200
    sent = [one for request in node.requests for one in request.get("ops", [request])]
    assert [one["keep_ttl"] for one in sent if one["op"] == "set"] == [True] * 3


@pytest.mark.parametrize(
    ("target", "status"),
    [
        (KEY, 400),
        (f"{KEY}%", 400),
        (f"{KEY}a%2", 400),
        (f"{KEY}a%zz", 400),
        (f"{KEY}a?ttl=30", 400),
        (f"{KEY}a?ttl=0s", 400),
        (f"{KEY}a?ttl=0ms", 400),
        (f"{KEY}a?ttl={TTL_MS_MAX + 1}ms", 400),
        (f"{KEY}a?ttl=1.5s", 400),
        (f"{KEY}a?ttl=-1s", 400),
        (f"{KEY}a?ttl=30s&ttl=40s", 400),
        (f"{KEY}a?ttl=30s&x=1", 400),
        (f"{KEY}a?ttl=999999999h", 400),
        (f"{KEY}a?", 400),
        (f"{KEY}a#b", 400),
        (f"{KEY}a?b#c", 400),
        (KEY.encode() + "k\u00e4se".encode(), 400),
        (KEY.encode() + b"a\0b", 400),
        (f"{KEY}{'a' * 2305}", 414),
        (f"{KEY}{'%61' * 2305}", 414),
        (f"{KEY}a/b/c", 404),
        (f"{KEY}a/value/b/c", 404),
        ("/", 405),
        ("/api/v1/key", 404),
        ("/api/v1/nothing", 404),
        ("/api/v1/../v1/key/a", 404),
        ("/healthz/", 404),
        ("/api/v1/node/n1/n2", 404),
        ("/api/v1/cluster/", 404),
    ],
)
def test_invalid_key_path_is_refused(gateway, target, status):
    answer = gateway.ask("PUT", target, b"v")

    assert answer.status == status
    assert answer.error


@pytest.mark.parametrize("target", ["/healthz?ttl=5s", f"{KEY}a?ttl=5s", "/readyz?", f"{KEY}a?"])
def test_a_route_without_parameters_refuses_a_query(gateway, target):
    assert gateway.ask("GET", target).status == 400


def test_an_empty_value_in_the_path_is_refused_with_the_way_to_write_one(gateway):
    for target in (f"{KEY}a/value/", f"{KEY}a/"):
        answer = gateway.ask("POST", target)
        assert answer.status == 400
        assert "PUT" in answer.error[0]


def test_the_shortest_and_the_longest_key(gateway):
    for size, status in ((0, 400), (1, 404), (2_304, 404), (2_305, 414)):
        assert gateway.ask("GET", KEY + "-" * size).status == status


@pytest.mark.parametrize(
    ("method", "target", "allowed"),
    [
        ("POST", f"{KEY}a", "GET, HEAD, PUT, DELETE"),
        ("PATCH", f"{KEY}a", "GET, HEAD, PUT, DELETE"),
        ("OPTIONS", f"{KEY}a", "GET, HEAD, PUT, DELETE"),
        ("GET", f"{KEY}a/b", "POST"),
        ("DELETE", f"{KEY}a/value/b", "POST"),
        ("GET", "/api/v1/node", "POST"),
        ("POST", "/api/v1/node/n1", "DELETE"),
        ("POST", "/api/v1/cluster", "GET, HEAD"),
        ("DELETE", "/healthz", "GET, HEAD"),
        ("PUT", "/readyz", "GET, HEAD"),
    ],
)
def test_another_method_is_405_and_lists_the_allowed_ones(gateway, method, target, allowed):
    answer = gateway.ask(method, target, b"")

    assert (answer.status, answer.headers["allow"]) == (405, allowed)
    assert answer.error[1] == "Method Not Allowed"
    assert ("%2F" in answer.error[0]) == (allowed == "POST" and target.startswith(KEY))
