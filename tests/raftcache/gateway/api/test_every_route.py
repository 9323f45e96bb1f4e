"""Rules that hold for every route that asks the cluster."""

import json

import pytest

from tests.raftcache.gateway.route_roles import (
    ADMINISTRATION,
    ALL,
    PARAMETERS,
    WITH_BODY,
    WRITING_KEYS,
)
from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import Running
from tests.support.waiting import wait_until

SET, GET = {"op": "set", "key": "a", "value": "1"}, {"op": "get", "key": "a"}
BODIES = {
    "POST /api/v1/batch": {"ops": [GET, SET]},
    "POST /api/v1/txn": {"then": [SET]},
    "PUT /api/v1/key/{key}": 1,
}
WRITES = [(*route.split(), BODIES.get(route)) for route in sorted(WRITING_KEYS)]
READS = [
    *(("GET", path, None) for path in ("/api/v1/key/{key}", "/api/v1/keys", "/api/v1/watch")),
    ("POST", "/api/v1/batch", {"ops": [GET, GET]}),
]
STATUS = [("GET", path, None) for path in ("/api/v1/cluster", "/metrics", "/readyz")]


def ask(running, method, path, document, query="", **headers):
    body = None if document is None else json.dumps(document).encode()
    return running.ask(method, path.format(**PARAMETERS) + query, body, **headers)


@pytest.mark.parametrize("route", [*WRITES, *READS, *STATUS], ids=str)
def test_route_uses_the_most_recently_configured_nodes(store, node, running, route):
    with FakeNode(store) as other:
        running.use_nodes([other.endpoint])

        ask(running, *route)

        assert (len(other.requests) > 0, node.requests) == (True, [])


@pytest.mark.completeness
def test_the_routes_with_a_body_are_known(running):
    paths = json.loads(running.ask("GET", "/openapi.json").body)["paths"]

    routes = {
        f"{method.upper()} {path}": it for path in paths for method, it in paths[path].items()
    }
    assert {route for route, about in routes.items() if "requestBody" in about} == WITH_BODY


@pytest.mark.parametrize(
    ("headers", "data"),
    [
        ({"Content_Length": "1"}, b"x"),
        ({"Transfer_Encoding": "chunked"}, b"1\r\nx\r\n0\r\n\r\n"),
        ({"Content_Length": "1", "Expect": "100-continue"}, b""),
    ],
    ids=["whole", "in chunks", "announced"],
)
def test_a_body_that_would_be_ignored_is_refused(node, running, headers, data):
    for method, path in map(str.split, sorted(ALL - WITH_BODY - ADMINISTRATION)):
        with running.connect() as wire:
            wire.send(wire.head(method, path.format(**PARAMETERS), **headers) + data)
            answer = wire.read()

        assert (answer.status, "takes no body" in answer.error[0]) == (400, True), (method, path)
    assert node.requests == []


@pytest.mark.parametrize(
    ("headers", "data"),
    [({}, b""), ({"Content_Length": "0"}, b""), ({"Transfer_Encoding": "chunked"}, b"0\r\n\r\n")],
)
def test_an_empty_body_is_no_body(running, headers, data):
    with running.connect() as wire:
        wire.send(wire.head("POST", "/api/v1/key/user/1", **headers) + data)

        assert wire.read().status == 200
        assert wire.ask("GET", "/api/v1/key/user").body == b"1"


def test_metrics_are_of_the_nodes_that_were_asked_when_the_nodes_change(store, node, running):
    store.before = lambda _: running.use_nodes([node.endpoint] * 2)

    answer = running.ask("GET", "/metrics")

    up = [line for line in answer.body.splitlines() if line.startswith(b"raftcache_up{")]
    assert (answer.status, up) == (200, [b'raftcache_up{node="n1"} 1.0'])


@pytest.mark.parametrize("route", [*WRITES, *READS], ids=str)
def test_only_a_write_with_an_unknown_outcome_is_504(store, node, running, route):
    store.before = lambda _: refusal("internal", "unknown")

    answer = ask(running, *route)

    assert answer.status == (504 if route in WRITES else 500)
    assert route not in WRITES or len(node.requests) == 1, "a write is never repeated"
    assert "nothing was changed" not in answer.error[0]


@pytest.mark.parametrize("route", WRITES, ids=str)
def test_a_refused_write_says_that_nothing_was_changed(store, running, route):
    for code, status in (("over_quota", 507), ("no_space", 507), ("too_large", 413), ("new", 502)):
        store.before = lambda _, code=code: refusal(code)

        answer = ask(running, *route)

        assert (answer.status, answer.error[0].endswith("; nothing was changed")) == (status, True)


@pytest.mark.parametrize(
    "route", [one for one in WRITES if "{key}" in one[1] and one[0] != "DELETE"], ids=str
)
def test_a_write_of_one_key_passes_its_time_to_live_on(node, running, route):
    ask(running, *route, "?ttl=90s")
    ask(running, *route)

    assert [one.get("ttl_ms") for one in node.requests] == [90_000, None]


@pytest.mark.parametrize("place", ["ops", "then", "else"])
def test_every_field_of_an_operation_reaches_the_node(node, running, place):
    operations = [
        SET | {"ttl_ms": 1, "if_mod_rev": 0},
        SET | {"ttl_ms": 1_001, "if_value": ""},
        {"op": "delete", "key": "b", "if_mod_rev": 0},
        {"op": "delete", "key": "c", "if_value": "old"},
        {"op": "incr", "key": "d", "by": -(2**63), "ttl_ms": 5},
        {"op": "incr", "key": "d", "by": 0},
        {"op": "expire", "key": "e", "ttl_ms": 7},
        {"op": "expire", "key": "e", "ttl_ms": None},
    ]

    ask(running, "POST", "/api/v1/batch" if place == "ops" else "/api/v1/txn", {place: operations})

    sent = json.loads(json.dumps(node.requests[0][place], default=bytes.decode))
    assert sent == operations


def test_every_comparison_reaches_the_node(node, running):
    targets = {"value": "", "exists": False, "mod_rev": 0, "create_rev": 2, "key_version": 3}
    compare = [{"key": "a", "field": field, "cmp": "!=", "to": to} for field, to in targets.items()]

    ask(running, "POST", "/api/v1/txn", {"compare": compare, "then": [SET]})

    assert json.loads(json.dumps(node.requests[0]["compare"], default=bytes.decode)) == compare


@pytest.mark.parametrize("place", ["ops", "then", "else"])
def test_a_list_may_have_1000_operations(node, running, place):
    path = "/api/v1/batch" if place == "ops" else "/api/v1/txn"

    assert ask(running, "POST", path, {place: [GET] * 1_001}).status == 400
    assert node.requests == []
    assert ask(running, "POST", path, {place: [GET] * 1_000}).status == 200


@pytest.mark.parametrize("terms", [(2, 3), (3, 2), (0, 3)])
def test_of_two_nodes_that_claim_to_lead_the_one_with_the_higher_term_is_shown(terms):
    def node_with(role, term):
        return FakeNode(lambda *_: {"role": role, "term": term, "commit": 0})

    with (
        node_with("leader", terms[0]) as first,
        node_with("leader", terms[1]) as second,
        node_with("candidate", 9) as third,
        Running([one.endpoint for one in (first, second, third)]) as running,
    ):

        def complete_view():
            shown = json.loads(running.ask("GET", "/api/v1/cluster").body)
            return all(one["answers"] for one in shown["nodes"]) and shown

        shown = wait_until(complete_view, "all nodes answer")

    assert (shown["leader"], shown["term"]) == (f"n{terms.index(3) + 1}", 3)
    assert [one["commit"] for one in shown["nodes"]] == [0, 0, 0]


def test_metrics_count_only_writes_without_success_as_failed_proposals(store, running):
    results = ("ok", "forwarded", "conflict", "timeout")
    counts = [[op, result, 1] for op in ("get", "set", "txn") for result in results]
    store.before = lambda _: {"role": "leader", "metrics": {"requests": counts}}

    assert b'failed_proposals_total{node="n1"} 2.0' in running.ask("GET", "/metrics").body
