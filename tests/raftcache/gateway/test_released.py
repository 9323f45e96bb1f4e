"""The HTTP responses of the first release. Error messages may change, but statuses may not."""

import json
from typing import NamedTuple

import pytest

from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store, gateway_with_store

from .fake_command import BEARER, routes

KEY = "/api/v1/key/"
ALWAYS = {"server": "raftcache", "x-content-type-options": "nosniff"}
CACHING = {"cache-control": "no-cache", "vary": "Accept"}
TEXT = {"content-type": "text/plain; charset=utf-8", **CACHING}
OCTETS = {"content-type": "application/octet-stream", **CACHING}
FRESH_TEXT = {"content-type": "text/plain; charset=utf-8", "cache-control": "no-store"}
FRESH_JSON = {"content-type": "application/json", "cache-control": "no-store"}
ERROR = {"content-type": "application/json"}
CLOSE = {"connection": "close"}
EXACT = {"Accept": "application/octet-stream"}


class Recorded(NamedTuple):
    """A request and its response. For an error, ``body`` is the field ``status``."""

    request: tuple[str, str, bytes | None, dict[str, str]]
    status: int
    headers: dict[str, str]
    body: bytes | str = b""


def tag(revision):
    """Return the header with a revision as the entity tag."""
    return {"etag": f'"{revision}"'}


def ask(method, target, body=None, **headers):
    """Return a request; header names have ``_`` for ``-``."""
    return method, target, body, headers


CONVERSATION = [
    # Writing
    Recorded(ask("PUT", f"{KEY}a", b"one"), 201, tag(1)),
    Recorded(ask("PUT", f"{KEY}a", b"two"), 204, tag(2)),
    Recorded(ask("POST", f"{KEY}b/value/three"), 200, tag(3)),
    Recorded(ask("POST", f"{KEY}b/four"), 200, tag(4)),
    Recorded(ask("PUT", f"{KEY}t?ttl=1h", b"five"), 201, tag(5)),
    Recorded(ask("PUT", f"{KEY}binary", b"\x89\xff"), 201, tag(6)),
    Recorded(ask("PUT", f"{KEY}empty", b""), 201, tag(7)),
    Recorded(ask("PUT", f"{KEY}a%2Fb", b"eight"), 201, tag(8)),
    # Reading
    # Only these two differ from the release, which added the newline unless octets were asked for,
    # and gave both forms one entity tag.
    Recorded(ask("GET", f"{KEY}a"), 200, TEXT | tag(2), b"two"),
    Recorded(
        ask("GET", f"{KEY}a", Accept="text/plain"), 200, TEXT | {"etag": '"2-text"'}, b"two\n"
    ),
    Recorded(ask("GET", f"{KEY}a", **EXACT), 200, OCTETS | tag(2), b"two"),
    Recorded(ask("HEAD", f"{KEY}a", **EXACT), 200, OCTETS | tag(2) | {"content-length": "3"}),
    Recorded(ask("GET", f"{KEY}binary"), 200, OCTETS | tag(6), b"\x89\xff"),
    Recorded(ask("GET", f"{KEY}empty", **EXACT), 200, OCTETS | tag(7), b""),
    Recorded(ask("GET", f"{KEY}a%2fb", **EXACT), 200, OCTETS | tag(8), b"eight"),
    Recorded(ask("GET", f"{KEY}nobody"), 404, ERROR, "Not Found"),
    Recorded(ask("HEAD", f"{KEY}nobody"), 404, ERROR),
    # Conditions
    Recorded(ask("GET", f"{KEY}a", If_None_Match='"2"'), 304, CACHING | tag(2)),
    Recorded(ask("GET", f"{KEY}a", If_None_Match='W/"2"'), 304, CACHING | tag(2)),
    Recorded(ask("GET", f"{KEY}a", If_None_Match="*"), 304, CACHING | tag(2)),
    Recorded(ask("GET", f"{KEY}a", If_Match='"1"'), 412, ERROR | tag(2), "Precondition Failed"),
    Recorded(ask("PUT", f"{KEY}a", b"x", If_Match='"2"'), 204, tag(9)),
    Recorded(
        ask("PUT", f"{KEY}a", b"y", If_Match='"2"'), 412, ERROR | tag(9), "Precondition Failed"
    ),
    Recorded(
        ask("PUT", f"{KEY}a", b"y", If_Match='W/"9"'), 412, ERROR | tag(9), "Precondition Failed"
    ),
    Recorded(
        ask("PUT", f"{KEY}a", b"y", If_None_Match="*"), 412, ERROR | tag(9), "Precondition Failed"
    ),
    Recorded(ask("PUT", f"{KEY}c", b"y", If_Match="*"), 412, ERROR, "Precondition Failed"),
    Recorded(ask("PUT", f"{KEY}c", b"y", If_None_Match="*"), 201, tag(10)),
    Recorded(ask("PUT", f"{KEY}c", b"y", If_Match="10"), 400, ERROR, "Bad Request"),
    # Deleting
    Recorded(ask("DELETE", f"{KEY}c", If_Match='"9"'), 412, ERROR | tag(10), "Precondition Failed"),
    Recorded(ask("DELETE", f"{KEY}c", If_Match='"10"'), 200, {}),
    Recorded(ask("DELETE", f"{KEY}c"), 404, ERROR, "Not Found"),
    Recorded(ask("DELETE", f"{KEY}c", If_Match="*"), 404, ERROR, "Not Found"),
    # Refusals
    Recorded(ask("GET", "/nothing"), 404, ERROR, "Not Found"),
    Recorded(ask("GET", KEY), 400, ERROR, "Bad Request"),
    Recorded(ask("GET", f"{KEY}a?x=1"), 400, ERROR, "Bad Request"),
    Recorded(ask("PUT", f"{KEY}a?ttl=5", b""), 400, ERROR, "Bad Request"),
    Recorded(ask("GET", f"{KEY}{'k' * 2305}"), 414, ERROR, "Request-URI Too Long"),
    Recorded(
        ask("POST", f"{KEY}a", b""),
        405,
        ERROR | {"allow": "GET, HEAD, PUT, DELETE"},
        "Method Not Allowed",
    ),
    Recorded(ask("PUT", f"{KEY}a"), 411, ERROR, "Length Required"),
    Recorded(ask("PUT", f"{KEY}a", b"x" * 65_537), 413, ERROR | CLOSE, "Request Entity Too Large"),
    Recorded(
        ask("PUT", f"{KEY}a", b"x", Content_Encoding="gzip"), 415, ERROR, "Unsupported Media Type"
    ),
    Recorded(ask("PUT", f"{KEY}a", b"x", Expect="miracles"), 417, ERROR, "Expectation Failed"),
    Recorded(ask("GET", f"{KEY}a", Host="example.org"), 403, ERROR | CLOSE, "Forbidden"),
    Recorded(ask("GET", f"{KEY}a", Origin="http://example.org"), 403, ERROR | CLOSE, "Forbidden"),
    # The gateway and the cluster
    Recorded(ask("GET", "/healthz"), 200, FRESH_TEXT, b"ok\n"),
    Recorded(ask("HEAD", "/healthz"), 200, FRESH_TEXT),
    Recorded(ask("GET", "/readyz"), 200, FRESH_TEXT, b"ready\n"),
    # Nodes
    Recorded(
        ask("POST", "/api/v1/node", b'{"node_id": "n2"}'),
        401,
        ERROR | CLOSE | {"www-authenticate": 'Bearer realm="nodes of the cluster"'},
        "Unauthorized",
    ),
    Recorded(
        ask("POST", "/api/v1/node", b'{"node_id": "n2", "addr": "127.0.0.1:7502"}', **BEARER),
        200,
        FRESH_JSON,
        b'{"leader":"n1","nodes":[{"id":"n1","client":"tcp://127.0.0.1:7401"},'
        b'{"id":"n2","client":"tcp://127.0.0.1:7402"}]}\n',
    ),
    Recorded(
        ask("DELETE", "/api/v1/node/n2", **BEARER),
        200,
        FRESH_JSON,
        b'{"leader":"n1","nodes":[{"id":"n1","client":"tcp://127.0.0.1:7401"}]}\n',
    ),
    Recorded(ask("DELETE", "/api/v1/node/n9", **BEARER), 404, ERROR, "Not Found"),
    Recorded(ask("DELETE", "/api/v1/node/dup", **BEARER), 409, ERROR, "Conflict"),
]


@pytest.fixture(scope="module")
def answers(tmp_path_factory):
    """Send all requests to an empty cluster, so that every revision is known."""
    known = routes(tmp_path_factory.mktemp("released"))
    with gateway_with_store(node_routes=known) as running:
        yield [running.ask(*one.request[:3], **one.request[3]) for one in CONVERSATION]


@pytest.mark.parametrize("number", range(len(CONVERSATION)))
def test_responses_are_those_of_the_release(answers, number):
    recorded, answer = CONVERSATION[number], answers[number]

    assert answer.status == recorded.status, recorded.request
    assert answer.headers.items() >= (ALWAYS | recorded.headers).items(), recorded.request
    assert "date" in answer.headers
    if isinstance(recorded.body, str):
        assert answer.error[1] == recorded.body
    else:
        assert answer.body == recorded.body


def test_the_cluster_view_has_the_fields_of_the_release():
    with gateway_with_store() as running:
        view = json.loads(running.ask("GET", "/api/v1/cluster").body)

    added = {"gateway_build", "verdict", "problems", "may_fail"}
    assert set(view) - added == {"cluster", "leader", "term", "nodes"}
    assert set(view["nodes"][0]) - {"build"} == {
        "id",
        "client",
        "answers",
        "role",
        "term",
        "commit",
        "applied",
        "store_rev",
        "caught_up",
        "alarms",
    }


def test_the_cluster_shows_the_progress_of_a_node_that_gets_a_snapshot():
    progress = {"step": "receiving", "bytes": 5, "size_bytes": 9}
    store = Store(lambda _: {"snapshot_progress": progress})
    with FakeNode(store) as node, Running([node.endpoint]) as running:
        view = json.loads(running.ask("GET", "/api/v1/cluster").body)

    assert view["nodes"][0]["snapshot_progress"] == progress
