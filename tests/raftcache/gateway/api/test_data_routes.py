"""Lists of keys, additions, batches and transactions."""

import json

import pytest

from tests.support.fake_node import FakeNode, refusal
from tests.support.gateway import Running

KEY = "/api/v1/key/"
KEYS = "/api/v1/keys"
INCR = "/api/v1/incr/"


def post(running, path, document):
    return running.ask("POST", f"/api/v1/{path}", json.dumps(document).encode())


def test_keys_are_listed_in_pages_of_one_state(running):
    for key in ("a%2F1", "a%2F2", "a%2F%FF", "b"):
        running.ask("PUT", KEY + key, b"v")
    first = json.loads(running.ask("GET", f"{KEYS}?prefix=a/&limit=2&values=true").body)
    running.ask("DELETE", f"{KEY}a%2F%FF")
    query = f"?prefix=a%2F&after=a%2F2&at_rev={first['at_rev']}"
    second = json.loads(running.ask("GET", KEYS + query).body)

    assert first == {
        "keys": [
            {"key": "a/1", "mod_rev": 1, "create_rev": 1, "key_version": 1, "value": "v"},
            {"key": "a/2", "mod_rev": 2, "create_rev": 2, "key_version": 1, "value": "v"},
        ],
        "more": True,
        "at_rev": 4,
    }
    assert second == {
        "keys": [{"key": {"b64": "YS//"}, "mod_rev": 3, "create_rev": 3, "key_version": 1}],
        "more": False,
        "at_rev": 4,
    }


def test_additions_return_the_sum(running):
    sums = [running.ask("POST", f"{INCR}hits{query}") for query in ("", "?by=5", "?by=-7&ttl=1h")]

    assert [json.loads(answer.body) for answer in sums] == [{"value": n} for n in (1, 6, -1)]


@pytest.mark.parametrize(("value", "by"), [(b"text", 1), (b"%d" % (2**63 - 1), 1)])
def test_failed_increment_is_409(running, value, by):
    running.ask("PUT", f"{KEY}k", value)

    answer = running.ask("POST", f"{INCR}k?by={by}")

    assert (answer.status, running.ask("GET", f"{KEY}k").body) == (409, value)
    assert answer.error[0].endswith("nothing was changed")


def test_each_operation_of_a_batch_has_its_own_result(running):
    answer = post(
        running,
        "batch",
        {
            "ops": [
                {"op": "set", "key": "a", "value": {"b64": "/w=="}, "ttl_ms": 60_000},
                {"op": "set", "key": "a", "value": "x", "if_mod_rev": 0},
                {"op": "get", "key": "a"},
                {"op": "get", "key": "missing"},
                {"op": "incr", "key": "n", "by": 3},
                {"op": "expire", "key": "a", "ttl_ms": None},
                {"op": "delete", "key": "a", "if_value": {"b64": "/w=="}},
                {"op": "delete", "key": "a"},
            ]
        },
    )

    results = json.loads(answer.body)["results"]
    conflict = results.pop(1)
    assert (conflict["ok"], conflict["error"], conflict["mod_rev"]) == (False, "conflict", 1)
    assert results == [
        {"ok": True, "mod_rev": 1},
        {
            "ok": True,
            "found": True,
            "value": {"b64": "/w=="},
            "mod_rev": 1,
            "create_rev": 1,
            "key_version": 1,
            "ttl_ms": 60_000,
        },
        {"ok": True, "found": False, "value": None},
        {"ok": True, "value": 3},
        {"ok": True, "found": True},
        {"ok": True, "deleted": True},
        {"ok": True, "deleted": False},
    ]


def test_empty_values_and_zeros_are_reported(running):
    operations = [
        {"op": "delete", "key": "a", "if_mod_rev": 7},
        {"op": "append", "key": "a", "value": ""},
        {"op": "get", "key": "a"},
        {"op": "append", "key": "a", "value": "12"},
        {"op": "append", "key": "a", "value": "0", "offset": 0},
        {"op": "incr_float", "key": "a", "by": -2.0},
        {"op": "set", "key": "b", "value": ""},
        {"op": "copy", "key": "b", "target": "a", "replace": False},
        {"op": "copy", "key": "b", "target": "a", "move": True},
    ]
    fields = ["mod_rev", "size", "value", "size", "size", "value", "ok", "copied", "copied"]

    results = json.loads(post(running, "batch", {"ops": operations}).body)["results"]

    found = [result[field] for result, field in zip(results, fields, strict=True)]
    assert found == [0, 0, "", 2, 2, 0, True, False, True]
    [item] = json.loads(running.ask("GET", f"{KEYS}?values=true").body)["keys"]
    assert (item["key"], item["value"]) == ("a", "")
    assert json.loads(running.ask("POST", f"{INCR}n?by=0").body) == {"value": 0}


def test_a_transaction_executes_one_of_its_branches(running):
    take = {
        "compare": [
            {"key": "lock", "field": "exists", "cmp": "=", "to": False},
            {"key": "lock", "field": "mod_rev", "cmp": "<", "to": 1},
        ],
        "then": [{"op": "set", "key": "lock", "value": "me"}, {"op": "incr", "key": "n"}],
        "else": [{"op": "get", "key": "lock"}],
    }
    first, second = (json.loads(post(running, "txn", take).body) for _ in range(2))

    assert first == {
        "succeeded": True,
        "results": [{"ok": True, "mod_rev": 1}, {"ok": True, "value": 1}],
    }
    assert second["succeeded"] is False
    assert second["results"][0]["value"] == "me"


def test_a_transaction_with_a_failing_operation_changes_nothing(running):
    running.ask("PUT", f"{KEY}a", b"text")
    operations = [{"op": "set", "key": "b", "value": "v"}, {"op": "incr", "key": "a"}]

    assert post(running, "txn", {"then": operations}).status == 409
    assert running.ask("GET", f"{KEY}b").status == 404


@pytest.mark.parametrize(
    ("path", "document"),
    [
        ("batch", {}),
        ("batch", {"ops": [{"op": "get", "key": ""}]}),
        ("batch", {"ops": [{"op": "get", "key": {"b64": ""}}]}),
        ("batch", {"ops": [{"op": "eval", "key": "a"}]}),
        ("batch", {"ops": [{"op": "get", "key": "a", "value": "v"}]}),
        ("batch", {"ops": [{"op": "incr", "key": "a", "by": 2**63}]}),
        ("batch", {"ops": [{"op": "set", "key": "a", "value": {"b64": "?"}}]}),
        ("batch", {"ops": [{"op": "get", "key": "a"}] * 1_001}),
        ("txn", {"compare": [{"key": "a", "field": "exists", "cmp": "<", "to": True}]}),
        ("txn", {"or_else": []}),
    ],
)
def test_malformed_documents_are_refused_with_an_example(running, path, document):
    answer = post(running, path, document)

    assert answer.status == 400
    assert answer.error[0].startswith("expected a body such as {")


def test_whole_numbers_may_have_a_fraction_of_zero(running):
    """JSON Schema counts 1.0 as an integer."""
    body = b'{"ops": [{"op": "incr", "key": "n", "by": %s}]}'
    headers = {"Content_Type": "application/json"}

    def answer_to(by):
        answer = running.ask("POST", "/api/v1/batch", body % by, **headers)
        return answer.status, answer.body

    status, found = answer_to(b"9007199254740993.0")
    assert (status, json.loads(found)["results"]) == (200, [{"ok": True, "value": 2**53 + 1}])
    assert answer_to(b"-1e1")[0] == 200
    for other in (b"1.5", b"1e99", b"1e999999999", b"1e-999999999"):
        assert answer_to(other)[0] == 400
    assert b"got `float`" in answer_to(b"1.5")[1]


def test_whole_floats_are_accepted_in_all_parts_of_a_transaction(running):
    key = {"b64": "/w=="}
    body = {
        "compare": [{"key": key, "field": "mod_rev", "cmp": "=", "to": 0.0}],
        "then": [
            {"op": "set", "key": key, "value": key, "ttl_ms": 6e4, "if_mod_rev": 0.0},
            {"op": "append", "key": key, "value": "x", "offset": 2.0},
        ],
    }

    answer = running.ask(
        "POST", "/api/v1/txn", json.dumps(body).encode(), Content_Type="application/json"
    )

    assert (answer.status, json.loads(answer.body)["results"][1]) == (200, {"ok": True, "size": 3})


@pytest.mark.parametrize("applied", ["no", "unknown"])
def test_an_unknown_outcome_of_a_batch_is_504(applied):
    code = "timeout" if applied == "unknown" else "overloaded"
    write = {"ops": [{"op": "set", "key": "a", "value": "v"}]}
    read = {"ops": [{"op": "get", "key": "a"}]}
    with (
        FakeNode(lambda *_: refusal(code, applied)) as node,
        Running([node.endpoint], timeout_ms=500) as running,
    ):
        statuses = post(running, "batch", write).status, post(running, "batch", read).status

    assert statuses == (504 if applied == "unknown" else 503, 503)


@pytest.mark.parametrize("at_rev", [2, 2**63 - 1])
def test_a_revision_of_the_future_is_404(running, at_rev):
    running.ask("PUT", f"{KEY}a", b"v")

    assert running.ask("GET", f"{KEYS}?at_rev={at_rev}").status == 404


def test_keys_are_listed_in_reverse_and_with_their_time_to_live(running):
    for path in ("a", "b?ttl=1h", "c"):
        running.ask("PUT", KEY + path, b"v")

    keys = json.loads(running.ask("GET", f"{KEYS}?reverse=true&after=c").body)["keys"]

    assert [(key["key"], "ttl_ms" in key) for key in keys] == [("b", True), ("a", False)]
