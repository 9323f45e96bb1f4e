"""Documents that exhaust the parser are bad requests on every route with a document."""

import pytest

from tests.raftcache.gateway.fake_command import routes
from tests.raftcache.gateway.tokens import gateway_with

BODIES = {
    "arrays": b"[" * 2_000 + b"]" * 2_000,
    "unclosed": b"[" * 4_000,
    "in a field": b'{"ops":' + b"[" * 2_000 + b"]" * 2_000 + b"}",
    "before the tag": b'{"ops":[{"key":' + b"[" * 2_000 + b"]" * 2_000 + b',"op":"get"}]}',
    "exponent": b'{"ops":1e9999999999999999999999}',
}


@pytest.mark.parametrize("path", ["batch", "txn", "node", "command/kill"])
def test_a_deeply_nested_body_is_a_bad_request(tmp_path, path):
    with gateway_with(tmp_path, routes(tmp_path, "open"), has_tokens=False) as (running, _):
        for name, body in BODIES.items():
            answer = running.ask("POST", f"/api/v1/{path}", body, Content_Type="application/json")

            assert answer.status == 400, name
