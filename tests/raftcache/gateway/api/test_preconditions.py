"""If-Match and If-None-Match (RFC 9110, section 13), also with concurrent writes."""

from urllib.parse import quote

import pytest

from raftcache.gateway.http.preconditions import (
    Conditions,
    EntityTags,
    parse_conditions,
)
from raftcache.gateway.http.responses import HttpError
from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store

KEY = "/api/v1/key/"


@pytest.fixture
def key(gateway, request):
    """Return the path of a new key for this test."""
    return KEY + quote(request.node.name, safe="")


def put(gateway, key, value=b"v"):
    """Write a key and return its entity tag."""
    return gateway.ask("PUT", key, value).headers["etag"]


def test_get_with_matching_if_none_match_is_304(gateway, key):
    tag = put(gateway, key)
    for known in (tag, f'"7", {tag}', f"W/{tag}", "*"):
        answer = gateway.ask("GET", key, If_None_Match=known)
        assert (answer.status, answer.body, answer.headers["etag"]) == (304, b"", tag)
    assert gateway.ask("HEAD", key, If_None_Match=tag).status == 304


def test_put_with_stale_if_match_is_412_with_the_current_etag(gateway, key):
    old = put(gateway, key)
    new = put(gateway, key, b"w")

    answer = gateway.ask("PUT", key, b"lost", If_Match=old)

    assert (answer.status, answer.headers["etag"]) == (412, new)
    assert answer.error[1] == "Precondition Failed"
    assert gateway.ask("GET", key).body == b"w"


def test_a_key_can_be_changed_only_if_it_exists(gateway, key):
    assert gateway.ask("PUT", key, b"v", If_Match="*").status == 412
    put(gateway, key)
    assert gateway.ask("PUT", key, b"w", If_Match="*").status == 204


def test_a_write_may_name_several_values(gateway, key):
    tag = put(gateway, key)

    assert gateway.ask("PUT", key, b"w", If_Match=f'"1000000", {tag}').status == 204
    assert gateway.ask("PUT", key, b"x", If_Match=f'"1000000", {tag}').status == 412


def test_a_write_may_exclude_a_value(gateway, key):
    assert gateway.ask("PUT", key, b"v", If_None_Match='"1000000"').status == 201
    tag = gateway.ask("GET", key).headers["etag"]
    assert gateway.ask("PUT", key, b"w", If_None_Match=tag).status == 412
    assert gateway.ask("PUT", key, b"w", If_None_Match='"1000000"').status == 204


def test_a_weak_or_foreign_tag_matches_no_write(gateway, key):
    """Two weak tags may be equal though the bytes are not."""
    tag = put(gateway, key)
    for header in (f"W/{tag}", '"abc"', '""', '"0"', '"+1"', f'"0{tag[1:]}'):
        assert gateway.ask("PUT", key, b"w", If_Match=header).status == 412


def test_post_honours_preconditions(gateway, key):
    tag = gateway.ask("POST", f"{key}/value/a", If_None_Match="*").headers["etag"]

    assert gateway.ask("POST", f"{key}/value/b", If_None_Match="*").status == 412
    assert gateway.ask("POST", f"{key}/value/b", If_Match=tag).status == 200


def test_delete_honours_preconditions(gateway, key):
    old = put(gateway, key)
    new = put(gateway, key)

    assert gateway.ask("DELETE", key, If_Match=old).status == 412
    assert gateway.ask("DELETE", key, If_Match=new).status == 200
    assert gateway.ask("DELETE", key, If_Match=new).status == 404
    assert gateway.ask("DELETE", key, If_Match="*").status == 404
    assert gateway.ask("DELETE", key, If_None_Match="*").status == 404


@pytest.mark.parametrize("name", ["If_Match", "If_None_Match"])
@pytest.mark.parametrize(
    "header", ["42", '"42', '"a" "b"', 'w/"a"', "**", '"a b"', '*, "1"', '"1"; "2"', "W/", '"1",x']
)
def test_an_ill_formed_condition_is_refused_and_nothing_is_done(gateway, key, name, header):
    answer = gateway.ask("PUT", key, b"v", **{name: header})

    assert answer.status == 400
    assert gateway.ask("GET", key).status == 404


def test_a_condition_in_two_headers_is_one_list(gateway, key):
    tag = put(gateway, key)
    with gateway.connect() as wire:
        head = wire.head("PUT", key, b"w", If_Match='"1000000"')
        wire.send(head[:-2] + f"If-Match: {tag}\r\n\r\n".encode() + b"w")
        assert wire.read().status == 204


@pytest.mark.parametrize(
    ("method", "header", "status"),
    [("PUT", "If_Match", 204), ("DELETE", "If_Match", 200), ("PUT", "If_None_Match", 204)],
)
def test_conditional_write_is_retried_after_a_concurrent_change(method, header, status):
    others = iter([b"1", b"2", b"3"])

    def disturb(request):
        if "if_mod_rev" in request and (other := next(others, None)) is not None:
            store._reply({"op": "set", "id": 0, "key": b"k", "value": other})

    store = Store(disturb)
    with FakeNode(store) as node, Running([node.endpoint]) as running:
        running.ask("PUT", f"{KEY}k", b"v")
        condition = "*" if header == "If_Match" else '"1000000"'
        body = b"w" if method == "PUT" else None
        answer = running.ask(method, f"{KEY}k", body, **{header: condition})

    assert answer.status == status
    relied_on = [request["if_mod_rev"] for request in node.requests if "if_mod_rev" in request]
    assert relied_on == [1, 2, 3, 4]


def test_conditional_write_under_constant_contention_is_503():
    def disturb(request):
        if request.get("if_mod_rev"):
            store._reply({"op": "set", "id": 0, "key": b"k", "value": b"other"})

    store = Store(disturb)
    with FakeNode(store) as node, Running([node.endpoint], timeout_ms=60_000) as running:
        running.ask("PUT", f"{KEY}k", b"v")
        answer = running.ask("PUT", f"{KEY}k", b"w", If_Match="*")

    assert (answer.status, answer.headers["retry-after"]) == (503, "1")


@pytest.mark.parametrize(
    ("if_match", "if_none_match", "expected"),
    [
        ([], [], Conditions()),
        (["*"], [], Conditions(if_match=EntityTags(everything=True))),
        (
            ['"1", W/"2" ,"3-text"'],
            ['W/"4"\t', '"5"'],
            Conditions(
                EntityTags(exact=frozenset({1}), lines=frozenset({3})),
                EntityTags(exact=frozenset({4, 5})),
            ),
        ),
    ],
)
def test_precondition_headers_are_parsed(if_match, if_none_match, expected):
    assert parse_conditions(if_match, if_none_match) == expected


def test_a_long_header_is_read_in_no_more_than_linear_time():
    """A regular expression that backtracks would take hours."""
    with pytest.raises(HttpError):
        parse_conditions(['"' * 16_000], [])
    with pytest.raises(HttpError):
        parse_conditions(["\t" * 16_000 + "x"], [])
    assert parse_conditions([", ".join(['"1"'] * 3_000)], []).permit(1)
