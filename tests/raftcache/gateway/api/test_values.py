"""Values, content types and entity tags for each Accept header."""

import pytest

from raftcache.gateway.http.header_fields import (
    Form,
    wanted_form,
)
from tests.support.gateway import VALUE_BYTES

KEY = "/api/v1/key/"
TEXT = "text/plain; charset=utf-8"
OCTETS = "application/octet-stream"

DEFAULTS = {
    "none": None,
    "empty": "",
    "curl, requests": "*/*",
    "Firefox, Chrome": "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,*/*;q=0.8",
    "an older Chrome": "application/xml,text/html;q=0.9,text/plain;q=0.8,image/png,*/*;q=0.5",
    "axios": "application/json, text/plain, */*",
    "Spring": "text/plain, */*",
    "Java": "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2",
    "lynx": "text/html, text/plain, text/sgml, */*;q=0.01",
    "any text": "text/*",
    "another type": "application/json",
}
"""The default Accept headers of common clients."""


@pytest.mark.parametrize("accept", DEFAULTS.values(), ids=DEFAULTS.keys())
@pytest.mark.parametrize(
    "value",
    [b"", b"hello", b"hello\n", b"\n", b"\r\n", "käse".encode(), b"\x89PNG\r\n", b"\x00\xff"],
    ids=repr,
)
def test_a_value_is_returned_unchanged_with_default_accept_headers(gateway, accept, value):
    headers = {} if accept is None else {"Accept": accept}
    gateway.ask("PUT", f"{KEY}exact", value)

    assert gateway.ask("GET", f"{KEY}exact", **headers).body == value


@pytest.mark.parametrize("value", [bytes(range(256)), b"x" * VALUE_BYTES, b"\xff" * VALUE_BYTES])
def test_long_values_come_back_exactly(gateway, value):
    gateway.ask("PUT", f"{KEY}long", value)

    assert gateway.ask("GET", f"{KEY}long").body == value


@pytest.mark.parametrize(
    ("value", "accept", "body", "content_type"),
    [
        (b"v", "*/*", b"v", TEXT),
        (b"", "*/*", b"", TEXT),
        (b"\xff", "*/*", b"\xff", OCTETS),
        (b"v", OCTETS, b"v", OCTETS),
        (b"v", "text/plain", b"v\n", TEXT),
        (b"", "text/plain", b"\n", TEXT),
        (b"v\n", "text/plain", b"v\n\n", TEXT),
        (b"\xff", "text/plain", b"\xff", OCTETS),
    ],
)
def test_the_content_type_tells_whether_a_value_is_text(gateway, value, accept, body, content_type):
    gateway.ask("PUT", f"{KEY}typed", value)

    read = gateway.ask("GET", f"{KEY}typed", Accept=accept)

    assert (read.body, read.headers["content-type"]) == (body, content_type)
    assert read.headers["vary"] == "Accept"


@pytest.mark.parametrize(
    ("accept", "form"),
    [
        (["text/plain"], Form.LINE),
        (["Text/PLAIN; charset=utf-8"], Form.LINE),
        (["text/plain;q=0.001"], Form.LINE),
        (["text/plain", "*/*;q=0.9"], Form.LINE),
        ([", text/plain ,,"], Form.LINE),
        (["text/plain;q=1.000, text/html;q=0.999"], Form.LINE),
        (["text/plain;q=0.5, text/plain"], Form.LINE),
        (["text/plain, text/plain;q=0.4, */*;q=0.5"], Form.LINE),
        (["text/plain; Q=0.5 , */*;q=0.4"], Form.LINE),
        (["text/plain;q=0.9, text/html"], Form.EXACT),
        (["text/plain;q=0.5, */*;q=0.5"], Form.EXACT),
        (["text/plain;q=nonsense"], Form.OCTETS),
        (["text/plain;q=0"], Form.OCTETS),
        (["text/plain;q=0.000, */*"], Form.OCTETS),
        (["text/plain;q=1.5, */*;q=0.1"], Form.OCTETS),
        ([OCTETS], Form.OCTETS),
        ([f"{OCTETS};q=1, */*;q=0.1"], Form.OCTETS),
        ([f"text/plain, {OCTETS}"], Form.OCTETS),
        ([f"text/plain, {OCTETS};q=0.5"], Form.LINE),
        ([f"{OCTETS};q=0"], Form.EXACT),
        ([], Form.EXACT),
        (["text/plainer", "x-text/plain", "text / plain"], Form.EXACT),
        ([";", "q=1", "/"], Form.EXACT),
    ],
)
def test_only_a_preferred_text_plain_gets_a_newline(accept, form):
    assert wanted_form(accept) is form


def test_head_tells_the_length_of_an_empty_value(gateway):
    gateway.ask("PUT", f"{KEY}empty", b"")

    for method in ("GET", "HEAD"):
        assert gateway.ask(method, f"{KEY}empty").headers["content-length"] == "0"


# Entity tags and caches


def test_get_is_304_only_if_the_cached_representation_is_usable(gateway):
    exact = gateway.ask("PUT", f"{KEY}known", b"v").headers["etag"]
    line = gateway.ask("GET", f"{KEY}known", Accept="text/plain").headers["etag"]

    shown = gateway.ask("GET", f"{KEY}known", Accept="text/plain", If_None_Match=exact)
    assert shown.headers["etag"] == exact, "a cache selects its stored body by this tag"

    def status(accept, tag):
        return gateway.ask("GET", f"{KEY}known", Accept=accept, If_None_Match=tag).status

    assert status("*/*", exact) == status("text/plain", line) == 304
    assert status("text/plain", exact) == 304
    assert status("*/*", line) == 200, "its newline would be taken for a part of the value"


@pytest.mark.parametrize("accept", ["*/*", "text/plain"])
def test_a_write_may_rely_on_either_tag(gateway, accept):
    for value in (b"1", b"2", b"3"):
        gateway.ask("PUT", f"{KEY}either", value)
        tag = gateway.ask("GET", f"{KEY}either", Accept=accept).headers["etag"]
        assert gateway.ask("GET", f"{KEY}either", If_Match=tag).status == 200
        assert gateway.ask("PUT", f"{KEY}either", b"x", If_None_Match=tag).status == 412
        assert gateway.ask("PUT", f"{KEY}either", b"x", If_Match=tag).status == 204
        assert gateway.ask("PUT", f"{KEY}either", b"y", If_Match=tag).status == 412


def test_cache_control_prevents_stale_responses(gateway):
    """Without Cache-Control, proxies may cache 404, 405 and 414 (RFC 9110, 15.1)."""
    gateway.ask("PUT", f"{KEY}fresh", b"v")
    tag = gateway.ask("GET", f"{KEY}fresh").headers["etag"]

    for answer in (
        gateway.ask("GET", f"{KEY}fresh"),
        gateway.ask("GET", f"{KEY}fresh", If_None_Match=tag),
    ):
        assert answer.headers["cache-control"] == "no-cache"
    for method, target in (
        ("GET", f"{KEY}nobody"),
        ("POST", f"{KEY}fresh"),
        ("GET", KEY + "k" * 2305),
        ("BREW", KEY),
        ("GET", "/healthz"),
        ("GET", "/api/v1/cluster"),
    ):
        assert gateway.ask(method, target).headers["cache-control"] == "no-store"
