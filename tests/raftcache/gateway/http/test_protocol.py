"""HTTP as RFC 9110 and RFC 9112 define it, in the cases that real clients and proxies meet."""

import pytest

from tests.support.gateway import VALUE_BYTES, gateway_with_store

KEY = "/api/v1/key/"


def send(gateway, text, body=b"", method="GET"):
    """Send these lines, with HERE for the gateway's address, and read the response."""
    here = f"127.0.0.1:{gateway.port}"
    lines = text.strip().replace("HERE", here).split("\n")
    with gateway.connect() as wire:
        wire.send("\r\n".join([line.strip() for line in lines] + ["", ""]).encode() + body)
        return wire.read(method)


# Versions, hosts and targets


def test_http_1_0_needs_no_host(gateway):
    assert send(gateway, f"PUT {KEY}old HTTP/1.0\nContent-Length: 1", b"v").status == 201
    assert send(gateway, f"GET {KEY}old HTTP/1.0").body == b"v"
    assert send(gateway, f"GET {KEY}old HTTP/1.0\nHost: HERE").body == b"v"


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("GET /healthz HTTP/1.0\nHost: example.org", 403),
        ("GET /healthz HTTP/1.0\nOrigin: http://example.org", 403),
        ("GET /healthz HTTP/1.0\nHost: HERE\nHost: HERE", 400),
        ("GET /healthz HTTP/1.1", 400),
        ("GET /healthz HTTP/1.1\nHost: HERE\nHost: HERE", 400),
        ("GET http://HERE/healthz HTTP/1.1\nHost: HERE\nHost: HERE", 400),
        ("GET http://HERE/healthz HTTP/1.1\nHost: HERE", 200),
        ("GET HTTP://HERE/healthz HTTP/1.1\nHost: HERE", 200),
        ("GET http://HERE/healthz HTTP/1.1\nHost: example.org", 200),  # RFC 9112, 3.2.2
        ("GET http://example.org/healthz HTTP/1.1\nHost: HERE", 403),
        ("GET http://HERE/healthz HTTP/1.0", 200),
        ("GET http://example.org/healthz HTTP/1.0", 403),
        ("GET /healthz HTTP/2.0\nHost: HERE", 505),
        ("GET /healthz HTTP/1.2\nHost: HERE", 505),
        ("GET /healthz HTTP/3.0\nHost: HERE", 505),
    ],
)
def test_a_request_must_be_for_this_server(gateway, text, status):
    assert send(gateway, text).status == status


def test_a_target_in_absolute_form_keeps_the_bytes_of_its_key(gateway):
    """A proxy sends this form."""
    for segment in ("a%2Fb", "%FF", "..", "%2e%2E%2f", "http:%2F%2Fx"):
        gateway.ask("PUT", f"{KEY}{segment}", segment.encode())
        read = send(gateway, f"GET http://HERE{KEY}{segment} HTTP/1.1\nHost: HERE")
        assert read.body == segment.encode()


def test_the_response_speaks_a_version_that_the_server_has(gateway):
    for version, answered in (("1.0", "1.0"), ("1.1", "1.1"), ("2.0", "1.1"), ("1.x", "1.1")):
        with gateway.connect() as wire:
            wire.send(f"GET /healthz HTTP/{version}\r\nHost: localhost\r\n\r\n".encode())
            assert wire._socket.recv(9) == f"HTTP/{answered} ".encode()


# Methods


def test_an_unknown_method_is_501_and_a_known_one_that_is_not_allowed_405(
    gateway,
):
    for method, status in (("BREW", 501), ("get", 501), ("PATCH", 405), ("TRACE", 405)):
        answer = gateway.ask(method, f"{KEY}a")
        assert answer.status == status
        assert ("allow" in answer.headers) == (status == 405)


@pytest.mark.parametrize(
    ("target", "headers"),
    [
        (f"{KEY}headed", {}),
        (f"{KEY}headed", {"Accept": "text/plain"}),
        (f"{KEY}headed", {"Accept": "application/octet-stream"}),
        (f"{KEY}headed", {"If-None-Match": "*"}),
        (f"{KEY}headed", {"If-Match": '"99999"'}),
        (f"{KEY}none", {}),
        (f"{KEY}headed/x", {}),
        ("/healthz", {}),
        ("/readyz", {}),
        ("/api/v1/cluster", {}),
        ("/nothing", {}),
    ],
)
def test_head_has_the_status_and_headers_of_get_and_no_body(gateway, target, headers):
    gateway.ask("PUT", f"{KEY}headed", b"value")
    with gateway.connect() as wire:
        head = wire.ask("HEAD", target, **headers)
        got = wire.ask("GET", target, **headers)

    assert (head.status, head.body) == (got.status, b"")
    assert head.headers | {"date": ""} == got.headers | {"date": ""}


# Lists in headers


@pytest.mark.parametrize(
    "form", ["{0}", ",{0}", "{0},", " , ,\t{0} , ", '"9999999",,{0}', "\t{0}\t"]
)
def test_conditions_ignore_empty_elements_and_whitespace(gateway, form):
    for value in (b"1", b"2"):
        tag = gateway.ask("PUT", f"{KEY}list", value).headers["etag"]
        header = form.format(tag)
        assert gateway.ask("GET", f"{KEY}list", If_None_Match=header).status == 304
        assert gateway.ask("PUT", f"{KEY}list", b"x", If_None_Match=header).status == 412
        assert gateway.ask("PUT", f"{KEY}list", b"x", If_Match=header).status == 204
        assert gateway.ask("PUT", f"{KEY}list", b"x", If_Match=header).status == 412


@pytest.mark.parametrize("lines", [["*"], ["", "*"], ["*,"], ["*", "*"]])
def test_a_star_may_have_empty_elements_beside_it(gateway, lines):
    gateway.ask("PUT", f"{KEY}star", b"v")
    headers = "\n".join(f"If-None-Match: {line}" for line in lines)

    assert send(gateway, f"GET {KEY}star HTTP/1.1\nHost: HERE\n{headers}").status == 304


@pytest.mark.parametrize("empty", ["", ",", " , ,"])
def test_an_empty_list_names_no_tag(gateway, empty):
    """Clients without a stored value send If-None-Match with nothing in it."""
    gateway.ask("PUT", f"{KEY}list", b"v")

    assert gateway.ask("GET", f"{KEY}list", If_None_Match=empty).status == 200
    assert gateway.ask("PUT", f"{KEY}list", b"w", If_Match=empty).status == 412
    assert gateway.ask("GET", f"{KEY}list", If_Match=empty).status == 412
    assert gateway.ask("GET", f"{KEY}list").body == b"v"


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ("Content-Encoding: identity,", 204),
        ("Content-Encoding: , Identity", 204),
        ("Content-Encoding:", 204),
        ("Content-Encoding: identity, gzip", 415),
        ("Content-Encoding: identity\nContent-Encoding: br", 415),
        ("Expect: 100-continue, miracles", 417),
        ("Expect:", 204),
    ],
)
def test_other_headers_of_a_body_are_lists_too(gateway, headers, status):
    gateway.ask("PUT", f"{KEY}coded", b"v")
    text = f"PUT {KEY}coded HTTP/1.1\nHost: HERE\nContent-Length: 1\n{headers}"

    answer = send(gateway, text, b"w")

    assert answer.status == status
    assert ("accept-encoding" in answer.headers) == (status == 415)
    assert gateway.ask("GET", f"{KEY}coded").body == (b"w" if status == 204 else b"v")


# The order of conditions


def test_if_match_is_checked_before_if_none_match(gateway):
    old = gateway.ask("PUT", f"{KEY}both", b"v").headers["etag"]
    new = gateway.ask("PUT", f"{KEY}both", b"w").headers["etag"]

    def ask(method, if_match, if_none_match):
        headers = {"If-Match": if_match, "If-None-Match": if_none_match}
        body = b"x" if method == "PUT" else None
        answer = gateway.ask(method, f"{KEY}both", body, **headers)
        return answer.status, answer.headers.get("etag")

    assert ask("GET", old, new) == (412, new)
    assert ask("GET", new, new) == (304, new)
    assert ask("GET", new, old) == (200, new)
    for if_match, if_none_match in ((old, old), (new, new), (old, "*"), (new, "*"), ("*", "*")):
        assert ask("PUT", if_match, if_none_match) == (412, new)
        assert ask("DELETE", if_match, if_none_match) == (412, new)
    assert ask("PUT", new, old)[0] == 204


def test_a_delete_only_of_a_missing_key_is_412_if_it_exists(gateway):
    tag = gateway.ask("PUT", f"{KEY}kept", b"v").headers["etag"]

    answer = gateway.ask("DELETE", f"{KEY}kept", If_None_Match="*")

    assert (answer.status, answer.headers["etag"]) == (412, tag)
    assert gateway.ask("GET", f"{KEY}kept").body == b"v"


@pytest.mark.parametrize("revision", [0, 2**63 - 1, 2**63, 10**19 - 1, 10**19, 10**40])
def test_a_tag_of_an_impossible_revision_matches_nothing(gateway, revision):
    gateway.ask("PUT", f"{KEY}far", b"v")

    for header in (f'"{revision}"', f'"{revision}-text"', f'"7654321", "{revision}"'):
        assert gateway.ask("PUT", f"{KEY}far", b"w", If_Match=header).status == 412
        assert gateway.ask("GET", f"{KEY}far", If_None_Match=header).status == 200


def test_dates_and_ranges_are_ignored(gateway):
    """A key has no date of its last change, and is always sent as a whole."""
    gateway.ask("PUT", f"{KEY}dated", b"value")

    for headers in (
        {"If-Modified-Since": "Fri, 01 Jan 2100 00:00:00 GMT"},
        {"If-Unmodified-Since": "Thu, 01 Jan 1970 00:00:00 GMT"},
        {"Range": "bytes=0-1"},
    ):
        answer = gateway.ask("GET", f"{KEY}dated", **headers)
        assert (answer.status, answer.body) == (200, b"value")


# Bodies


@pytest.mark.parametrize("codings", ["gzip, chunked", "gzip", "foo, chunked", "identity"])
def test_an_unknown_transfer_coding_is_501_and_nothing_is_stored(gateway, codings):
    text = f"PUT {KEY}squeezed HTTP/1.1\nHost: HERE\nTransfer-Encoding: {codings}"

    assert send(gateway, text, b"1\r\na\r\n0\r\n\r\n").status == 501
    assert gateway.ask("GET", f"{KEY}squeezed").status == 404


def test_a_transfer_coding_may_be_in_any_case(gateway):
    text = f"PUT {KEY}cased HTTP/1.1\nHost: HERE\nTransfer-Encoding: , Chunked"

    assert send(gateway, text, b"1\r\na\r\n0\r\n\r\n").status == 201


def test_chunks_have_the_same_exact_limit_as_a_whole_body(gateway):
    for size, status in ((0, 201), (VALUE_BYTES, 204), (VALUE_BYTES + 1, 413)):
        chunk = b"%x\r\n%s\r\n" % (size, b"x" * size) if size else b""
        text = f"PUT {KEY}sized HTTP/1.1\nHost: HERE\nTransfer-Encoding: chunked"
        assert send(gateway, text, chunk + b"0\r\n\r\n").status == status
    assert len(gateway.ask("GET", f"{KEY}sized").body) == VALUE_BYTES


@pytest.mark.parametrize(
    "body",
    [
        b'3;name="a b"\r\nabc\r\n0\r\n\r\n',
        b"1\r\na\r\n0002\r\nbc\r\n00\r\n\r\n",
        b"3\r\nabc\r\n0\r\nIf-Match: *\r\nX-Checksum: 1\r\n\r\n",
    ],
    ids=["extension", "zeros", "trailer"],
)
def test_only_the_data_of_chunks_is_stored(gateway, body):
    with gateway.connect() as wire:
        for _ in range(2):
            wire.send(wire.head("PUT", f"{KEY}framed", Transfer_Encoding="chunked") + body)
            assert wire.read().status in {201, 204}
            assert wire.ask("GET", f"{KEY}framed").body == b"abc"


def test_a_value_in_the_path_has_the_same_limit():
    with gateway_with_store(value_bytes=100) as running:
        for size, status in ((100, 200), (101, 413)):
            assert running.ask("POST", f"{KEY}a/value/{'x' * size}").status == status
        assert running.ask("GET", f"{KEY}a").body == b"x" * 100


def test_expect_100_continue_is_honoured_or_refused_with_close(gateway):
    """After a refusal the client may not send the body, so the connection must end."""
    with gateway.connect() as wire:
        for value in (b"first", b"second", b""):
            wire.send(wire.head("PUT", f"{KEY}asked", value, Expect="100-Continue"))
            assert wire.read().status == 100
            wire.send(value)
            assert wire.read().status in {201, 204}
            assert wire.ask("GET", f"{KEY}asked").body == value
        wire.send(wire.head("POST", f"{KEY}asked", b"value", Expect="100-continue"))
        refused = wire.read()
        assert (refused.status, refused.headers["connection"]) == (405, "close")


def test_http_1_0_never_gets_100_continue(gateway):
    text = f"PUT {KEY}asked-1.0 HTTP/1.0\nContent-Length: 1\nExpect: 100-continue"

    assert send(gateway, text, b"v").status == 201


def test_every_response_has_a_date_and_names_its_length(gateway):
    for method, target, status in (
        ("GET", "/healthz", 200),
        ("PUT", f"{KEY}dated", 411),
        ("DELETE", f"{KEY}nobody", 404),
        ("BREW", "/", 501),
    ):
        answer = gateway.ask(method, target)
        assert answer.status == status
        assert answer.headers["date"].endswith(" GMT")
        assert int(answer.headers["content-length"]) == len(answer.body) > 0


def test_an_offer_of_another_protocol_is_ignored(gateway):
    """The HTTP client of Java offers HTTP/2 with its first request."""
    offer = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": "AAEA"}
    with gateway.connect() as wire:
        for value in (b"first", b"second"):
            assert wire.ask("PUT", f"{KEY}upgraded", value, **offer).status in {201, 204}
            assert wire.ask("GET", f"{KEY}upgraded", **offer).body == value
            assert wire.ask("GET", f"{KEY}upgraded").body == value
