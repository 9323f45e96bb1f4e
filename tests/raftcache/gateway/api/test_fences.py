"""Every route that writes takes a fence."""

import json
from contextlib import suppress
from urllib.parse import urlencode

import pytest

from raftcache.client import Client
from tests.raftcache.gateway.route_roles import PARAMETERS, WITH_BODY, WRITING
from tests.support.gateway import Running
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

OF_SESSIONS = {f"POST /api/v1/proof/{name}" for name in ("open", "read", "close")}
FENCED = sorted(WRITING - OF_SESSIONS - {"GET /api/v1/browser/may-write"})
SET, GET = {"op": "set", "key": "a", "value": "2"}, {"op": "get", "key": "a"}
PREFIXES = {"folder": "a", "retry-jobs": "queue/mail/", "discard-jobs": "queue/mail/"}


@pytest.fixture
def node():
    with MemoryNode() as made:
        yield made


@pytest.fixture
def running(node):
    with Running([node.endpoint], timeout_ms=60_000) as made:
        yield made


@pytest.fixture
def client(node):
    """A client of a cluster with a key and a failed job."""
    with Client([node.endpoint], timeout=BOUND_S, session_ttl=600) as made:
        made.set("a", b"5")
        queue = made.queue("mail", max_attempts=1)
        queue.put(b"job")
        with suppress(KeyError), queue.get():
            raise KeyError
        yield made


def query_of(fence):
    return {"fence_key": fence.key, "fence_create_rev": fence.create_rev}


def write(running, route, query, **headers):
    method, path = route.split()
    name = path.rpartition("/")[2]
    document = {"batch": {"ops": [GET, SET]}, "txn": {"then": [SET]}}.get(name, 7)
    if name == "write":
        session = json.loads(running.ask("POST", "/api/v1/proof/open").body)["session"]
        document = {"session": session, "number": 1}
    if name in PREFIXES:
        query = {**query, "prefix": PREFIXES[name]}
    target = f"{path.format(**PARAMETERS)}?{urlencode(query)}"
    body = json.dumps(document).encode() if route in WITH_BODY else None
    return running.ask(method, target, body, **headers)


@pytest.mark.parametrize("route", FENCED)
def test_only_the_holder_of_the_lock_can_write(running, client, route):
    lock = client.lock("night & day")
    with lock as former:
        pass
    with lock as held:
        before = client.range("").items

        late = write(running, route, query_of(former.fence))

        assert (late.status, late.error[0].count("nothing was changed")) == (412, 1)
        assert client.range("").items == before
        assert write(running, route, query_of(held.fence)).status in {200, 204}
        assert client.range("").items != before


@pytest.mark.parametrize("route", FENCED)
def test_an_incomplete_fence_is_refused(running, client, route):
    before = client.range("").items
    for query in (
        {"fence_key": "a"},
        {"fence_create_rev": 1},
        {"fence_key": "", "fence_create_rev": ""},
        {"fence_key": "", "fence_create_rev": 1},
        {"fence_key": "a", "fence_create_rev": 0},
        {"fence_key": "a", "fence_create_rev": 2**63},
    ):
        assert write(running, route, query).status == 400, query
    assert client.range("").items == before


def test_a_fence_and_a_condition_must_both_hold(running, client):
    route = "PUT /api/v1/key/{key}"
    with client.lock("nightly") as held:
        fence = query_of(held.fence)
        assert write(running, route, fence, **{"If-None-Match": "*"}).status == 412
        assert write(running, route, fence, **{"If-Match": "*"}).status == 204
    assert write(running, route, fence, **{"If-Match": "*"}).status == 412


def test_the_description_has_the_fence_of_every_route(running):
    paths = json.loads(running.ask("GET", "/openapi.json").body)["paths"]

    described = {
        f"{method.upper()} {path}"
        for path, methods in paths.items()
        for method, about in methods.items()
        if {"fence_key", "fence_create_rev"} <= {one["name"] for one in about["parameters"]}
        and "412" in about["responses"]
    }

    assert described == set(FENCED)
