"""Every route with every role, and with every setting that decides who may use it."""

import json

import msgspec
import pytest

from raftcache.gateway.api.routes import Route
from raftcache.gateway.http import event_streams
from tests.raftcache.gateway.fake_command import TOKEN, command_calls, routes
from tests.raftcache.gateway.route_roles import (
    ADMINISTRATION,
    ALL,
    PARAMETERS,
    PUBLIC,
    WITH_BODY,
    WRITING,
)
from tests.raftcache.gateway.tokens import TOKENS, gateway_with, write_tokens
from tests.support.waiting import wait_until


def refusals(running, token, wanted=ALL):
    """Request each route; return the status of those that are refused. HEAD must equal GET."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}

    def refusal(method, path):
        body = b"{}" if f"{method} {path}" in WITH_BODY else None
        status = running.ask(method, path.format(**PARAMETERS), body, **headers).status
        assert status != 405, (method, path)
        return status if status in {401, 403} else None

    found = {}
    for route in sorted(wanted):
        method, path = route.split()
        found[route] = refusal(method, path)
        assert method != "GET" or refusal("HEAD", path) == found[route], route
    return {route: status for route, status in found.items() if status}


@pytest.mark.completeness
def test_the_role_of_every_route_is_tested(gateway):
    paths = json.loads(gateway.ask("GET", "/openapi.json").body)["paths"]

    assert {f"{method.upper()} {path}" for path in paths for method in paths[path]} == ALL


def test_a_web_page_cannot_use_open_administration(tmp_path):
    with gateway_with(tmp_path, routes(tmp_path, "open"), has_tokens=False) as (running, _):
        for header in ({"Origin": "http://other.example"}, {"Host": "other.example"}):
            assert running.ask("DELETE", "/api/v1/node/n2", **header).status == 403
            assert running.ask("GET", "/", **header).status == 403


def test_no_command_runs_if_a_body_would_be_ignored(tmp_path):
    with gateway_with(tmp_path, routes(tmp_path, "open"), has_tokens=False) as (running, _):
        for method, path in map(str.split, ADMINISTRATION - WITH_BODY):
            assert running.ask(method, path.format(**PARAMETERS), b"{}").status == 400
        assert command_calls(tmp_path) == []


def test_a_route_cannot_be_defined_without_a_role():
    with pytest.raises(TypeError, match="role"):
        Route("POST", "/new", print, "Change something")


@pytest.mark.slow
@pytest.mark.parametrize("access", ["token", "open"])
@pytest.mark.parametrize(
    ("token", "refused", "status"),
    [
        ("", ALL - PUBLIC, 401),
        (TOKEN, ALL - PUBLIC, 401),
        (TOKENS["admin"][:-1], ALL - PUBLIC, 401),
        (TOKENS["read"], WRITING | ADMINISTRATION, 403),
        (TOKENS["write"], ADMINISTRATION, 403),
        (TOKENS["admin"], set(), None),
    ],
    ids=["no token", "token for nodes", "incomplete token", "read", "write", "admin"],
)
def test_a_token_allows_exactly_the_routes_of_its_role(tmp_path, access, token, refused, status):
    with gateway_with(tmp_path, routes(tmp_path, access), has_tokens=True) as (running, node):
        assert refusals(running, token, refused) == dict.fromkeys(refused, status)
        assert (node.requests, command_calls(tmp_path)) == ([], [])

        assert refusals(running, token, ALL - refused) == {}


@pytest.mark.parametrize(
    ("access", "token", "refused"),
    [
        ("token", "", ADMINISTRATION),
        ("token", TOKEN[:-1], ADMINISTRATION),
        ("token", TOKENS["admin"], ADMINISTRATION),
        ("token", TOKEN, set()),
        ("open", "", set()),
    ],
)
def test_without_a_token_file_only_administration_needs_a_token(tmp_path, access, token, refused):
    with gateway_with(tmp_path, routes(tmp_path, access), has_tokens=False) as (running, _):
        assert refusals(running, token) == dict.fromkeys(refused, 401)


@pytest.mark.parametrize("change", [{"access": "off"}, {"command": []}], ids=["off", "no command"])
@pytest.mark.parametrize(("has_tokens", "token"), [(True, TOKENS["admin"]), (False, TOKEN)])
def test_no_token_allows_administration_that_is_off(tmp_path, change, has_tokens, token):
    node_routes = msgspec.structs.replace(routes(tmp_path), **change)

    with gateway_with(tmp_path, node_routes, has_tokens=has_tokens) as (running, _):
        assert refusals(running, token) == dict.fromkeys(ADMINISTRATION, 403)

    assert command_calls(tmp_path) == []


@pytest.mark.parametrize("has_tokens", [True, False])
def test_openapi_names_the_routes_that_need_a_token(tmp_path, has_tokens):
    with gateway_with(tmp_path, routes(tmp_path), has_tokens=has_tokens) as (running, _):
        answer = running.ask("GET", "/openapi.json", Authorization=f"Bearer {TOKENS['read']}")

    secured = {
        f"{method.upper()} {path}"
        for path, methods in json.loads(answer.body)["paths"].items()
        for method, operation in methods.items()
        if "security" in operation and "401" in operation["responses"]
    }
    assert secured == (ALL - PUBLIC if has_tokens else ADMINISTRATION)


@pytest.mark.parametrize("path", ["/api/v1/watch", "/api/v1/events"])
def test_a_stream_ends_when_its_token_is_removed(tmp_path, path, monkeypatch):
    monkeypatch.setattr(event_streams, "ADMIT_SECONDS", 0.01)
    with (
        gateway_with(tmp_path, routes(tmp_path), has_tokens=True) as (running, _),
        running.connect() as wire,
    ):
        assert wire.ask("GET", path, Authorization=f"Bearer {TOKENS['read']}").status == 200

        write_tokens(tmp_path, {"read": TOKENS["write"]})

        lines = wire.lines()
        wait_until(lambda: next(lines, None) is None, "the stream ends", pause_s=0)
        assert running.ask("GET", path, Authorization=f"Bearer {TOKENS['read']}").status == 401


@pytest.mark.parametrize("has_tokens", [True, False])
def test_a_request_with_two_tokens_is_refused(tmp_path, has_tokens):
    value = f"Bearer {TOKENS['admin'] if has_tokens else TOKEN}"

    with gateway_with(tmp_path, routes(tmp_path), has_tokens=has_tokens) as (running, _):
        twice = running.ask("GET", "/api/v1/command", Authorization=value, authorization=value)
        once = running.ask(
            "GET", "/api/v1/command", authorization=value.replace("Bearer", "bEARER  ")
        )

    assert (twice.status, once.status) == (401, 200)


@pytest.mark.parametrize(
    ("path", "headers", "status"),
    [
        ("/api/v1/batch", {}, 401),
        ("/api/v1/batch", {"Authorization": f"Bearer {TOKENS['read']}"}, 403),
        ("/api/v1/node", {"Authorization": f"Bearer {TOKENS['admin']}"}, 403),
        ("/api/v1/batch", {"Host": "other.example"}, 403),
        ("/api/v1/batch", {"Origin": "http://other.example"}, 403),
    ],
    ids=["no token", "lower role", "off", "host", "origin"],
)
def test_a_refused_client_cannot_keep_its_connection(tmp_path, path, headers, status):
    with gateway_with(tmp_path, routes(tmp_path, "off"), has_tokens=True) as (running, _):
        answer = running.ask("POST", path, b"{}", **headers)

    assert (answer.status, answer.headers["connection"]) == (status, "close")


def test_a_problem_with_the_token_file_is_logged_once_and_not_shown_to_clients(tmp_path, caplog):
    with gateway_with(tmp_path, routes(tmp_path), has_tokens=True) as (running, _):
        for change in ((tmp_path / "tokens").unlink, (tmp_path / "tokens").touch):
            change()
            for _ in range(2):
                answer = running.ask("GET", "/metrics", Authorization=f"Bearer {TOKENS['read']}")
                assert (answer.status, answer.headers["connection"]) == (503, "close")
                assert str(tmp_path) not in answer.error[0]

    assert caplog.text.count(str(tmp_path / "tokens: ")) == 2


def test_the_token_for_nodes_is_not_read_through_a_symbolic_link(tmp_path):
    node_routes = routes(tmp_path)
    (tmp_path / "http-token").rename(tmp_path / "elsewhere")
    (tmp_path / "http-token").symlink_to(tmp_path / "elsewhere")

    with gateway_with(tmp_path, node_routes, has_tokens=False) as (running, _):
        assert running.ask("GET", "/api/v1/command", Authorization=f"Bearer {TOKEN}").status == 503
