"""The routes that add and remove nodes by running `bin/cluster`."""

import json

import pytest

from tests.raftcache.gateway.fake_command import BEARER, TOKEN, command_calls, routes
from tests.support.gateway import gateway_with_store


@pytest.fixture
def running(tmp_path):
    with gateway_with_store(node_routes=routes(tmp_path)) as running:
        yield running


def test_a_node_is_added_and_removed_by_the_command(running, tmp_path):
    body = b'{"node_id": "n2", "addr": "127.0.0.1:7502"}'

    added = running.ask("POST", "/api/v1/node", body, **BEARER)
    removed = running.ask("DELETE", "/api/v1/node/n2", None, **BEARER)

    assert (added.status, removed.status) == (200, 200)
    one = {"id": "n1", "client": "tcp://127.0.0.1:7401"}
    two = {"id": "n2", "client": "tcp://127.0.0.1:7402"}
    assert json.loads(added.body) == {"leader": "n1", "nodes": [one, two]}
    assert json.loads(removed.body) == {"leader": "n1", "nodes": [one]}
    assert command_calls(tmp_path) == [
        ["--json", "add", "--name", "n2", "--peer-port", "7502"],
        ["--json", "remove", "--by-name", "n2"],
    ]


@pytest.mark.parametrize(
    "header",
    [
        {},
        {"Authorization": "Bearer 00c0ffef"},
        {"Authorization": "Bearer "},
        {"Authorization": f"Bearer {TOKEN.upper()}"},
        {"Authorization": TOKEN},
        {"Authorization": f"Basic {TOKEN}"},
        {"Authorization": f"Bearer {TOKEN} {TOKEN}"},
    ],
)
def test_without_the_token_nothing_is_done(running, tmp_path, header):
    for method, target, body in (
        ("POST", "/api/v1/node", b'{"node_id": "n2"}'),
        ("DELETE", "/api/v1/node/n2", None),
    ):
        answer = running.ask(method, target, body, **header)

        assert answer.status == 401
        assert answer.headers["www-authenticate"].startswith("Bearer ")
    assert command_calls(tmp_path) == []


def test_replaced_token_is_rejected(running, tmp_path):
    (tmp_path / "http-token").write_text("another\n")
    assert running.ask("DELETE", "/api/v1/node/n2", None, **BEARER).status == 401

    (tmp_path / "http-token").write_text("")  # An empty token matches nothing.
    assert running.ask("DELETE", "/api/v1/node/n2", Authorization="Bearer ").status in {401, 503}
    (tmp_path / "http-token").unlink()
    assert running.ask("DELETE", "/api/v1/node/n2", None, **BEARER).status == 503
    assert command_calls(tmp_path) == []


@pytest.mark.parametrize(
    ("name", "status"),
    [
        ("n1", 400),
        ("n9", 404),
        ("dup", 409),
        ("maybe", 504),
        ("n69", 503),
        ("n75", 503),
        ("late", 503),
        ("n78", 409),
        ("n70", 500),
        ("nonsense", 500),
    ],
)
def test_command_error_message_is_passed_to_the_client(running, name, status):
    answer = running.ask("DELETE", f"/api/v1/node/{name}", None, **BEARER)

    assert answer.status == status
    assert ("retry-after" in answer.headers) == (status == 503)
    assert answer.error[0] == {
        "n9": "no node is called n9",
        "nonsense": "the command failed: see the gateway's log",
    }.get(name, f"refused: {name}")


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"{",
        b"[]",
        b"{}",
        b'{"node_id": 4}',
        b'{"node_id": "n2", "more": 1}',
        b'{"node_id": "--help"}',
        b'{"node_id": "n2;id"}',
        b'{"node_id": "../n2"}',
        b'{"node_id": "n2", "addr": "10.0.0.1:7502"}',
        b'{"node_id": "n2", "addr": "127.0.0.1"}',
        b'{"node_id": "n2", "addr": "127.0.0.1:75020000"}',
        b"\xff\xfe",
    ],
)
def test_invalid_name_or_address_never_reaches_the_command(running, tmp_path, body):
    assert running.ask("POST", "/api/v1/node", body, **BEARER).status == 400
    assert command_calls(tmp_path) == []


@pytest.mark.parametrize("target", ["%2e%2e", "a%00b", "n2%20n3", "%ff", "-n2", "n1,n2"])
def test_invalid_name_in_the_path_never_reaches_the_command(running, tmp_path, target):
    assert running.ask("DELETE", f"/api/v1/node/{target}", None, **BEARER).status == 400
    assert command_calls(tmp_path) == []


def test_oversized_body_is_413(running, tmp_path):
    body = b'{"node_id": "n2"' + b" " * 5_000 + b"}"

    assert running.ask("POST", "/api/v1/node", body, **BEARER).status == 413
    assert command_calls(tmp_path) == []
