"""``clear`` and the Redis databases that hold jobs."""

import pytest

from raftcache.client import Client, Forbidden, OutcomeUnknown, Unreachable
from raftcache.integrations import bulk
from raftcache.limits import KEY_BYTES_MAX
from raftcache.node.jobs import job_databases
from raftcache.store.apply import flushes
from raftcache.store.collections.actions import Push, Put, PutScores
from tests.support.fake_node import refusal
from tests.support.job_keys import CACHE_KEYS, JOB_KEYS, SIDEKIQ_JOB
from tests.support.memory_node import MemoryNode
from tests.support.memory_store import MemoryStore
from tests.support.sample_collections import write
from tests.support.waiting import BOUND_S

ONCE = pytest.mark.parametrize("kind", ["sync"])
FURTHER_JOB_KEYS = [
    (b"arq:queue", "zset", b"17"),
    (b"saq:default:queued", "list", b"17"),
    (b"dramatiq:default.DQ.msgs", "hash", b"17"),
    (b"rq:scheduled:default", "zset", b"17"),
    (b"dead", "zset", SIDEKIQ_JOB),
    (b"shop:mail:meta", "hash", b"opts.maxLenEvents"),
    (b"resque:workers:heartbeat", "hash", b"host"),
]


@pytest.fixture
def variant():
    return "plain"


@pytest.fixture
def store():
    """A node with the job database 15."""
    return MemoryStore(gateways=1)


def put(node, key, kind, element):
    if kind == "string":
        node.ask("set", key=key, value=element)
    else:
        actions = {"list": Push([element]), "zset": PutScores([element], [1.0])}
        write(node.ask, key, kind, [actions.get(kind, Put([element], [b""] * (kind == "hash")))])


def keys_of(client):
    return client.collect(client.keys())


@pytest.mark.parametrize("nodes", ["small flush", "large flush", "flush too large", "lost replies"])
def test_all_keys_around_the_databases_with_jobs_are_deleted(client, node, nodes, monkeypatch):
    if nodes == "large flush":
        monkeypatch.setattr(flushes, "LISTED_MAX", 0)
    elif nodes == "flush too large":
        node.store.refuse = lambda request: (
            refusal("too_large") if "flush" in str(request) else None
        )
    client.set_many({"redis/1/page": "", "redis/15/anything": "", "redis/2/a~pinned": ""})
    write(node.ask, b"redis/1/celery", "list")
    kept = keys_of(client)
    edges = ["\0", "redis/1", "redis/1.", "redis/10", "redis/10/a", "redis/150", "redis/2/a", "z"]
    client.set_many(dict.fromkeys([*edges, b"\xff", b"\xff" * KEY_BYTES_MAX], ""))
    node.loses_replies = nodes == "lost replies"

    assert client.clear() == len(edges) + 2
    assert keys_of(client) == kept


@ONCE
@pytest.mark.parametrize("key", [*(key[1:] for key in JOB_KEYS), *FURTHER_JOB_KEYS], ids=str)
def test_one_key_of_a_library_is_found_within_a_cache(client, node, key, monkeypatch):
    monkeypatch.setattr(job_databases, "SCANNED_KEYS", 5)
    monkeypatch.setattr(job_databases, "EXAMINED_KEYS", 2)
    for database in (b"redis/0/", b"redis/3/"):
        for name, *rest in CACHE_KEYS:
            put(node, database + name, *rest)
    node.ask("delete", key=b"redis/3/" + key[0])
    put(node, b"redis/3/" + key[0], *key[1:])
    kept = [name for name in keys_of(client) if name.startswith(b"redis/3/")]

    client.clear()

    assert keys_of(client) == kept


@pytest.mark.parametrize(
    ("namespace", "deleted"),
    [
        ("r", ["redis/1/page", "redis/10/page"]),
        ("redis/", ["redis/1/page", "redis/10/page"]),
        ("redis/1", ["redis/1/page", "redis/10/page"]),
        ("redis/0", []),
        ("redis/15", []),
        ("redis/15/", ["redis/15/page"]),
        ("redis/0/", ["redis/0/page", "redis/0/x:celery-task-meta-" + "0" * 36]),
        ("redis/0/p", ["redis/0/page"]),
    ],
)
def test_only_a_namespace_inside_a_database_clears_it(client, namespace, deleted):
    keys = {f"redis/{number}/page" for number in (0, 1, 10, 15)}
    keys |= {"page", "redis/0/x:celery-task-meta-" + "0" * 36}
    client.set_many(dict.fromkeys(keys, ""))

    assert client.wrap(client.namespace(namespace)).clear() == len(deleted)
    assert set(map(bytes.decode, keys_of(client))) == keys - set(deleted)


@ONCE
def test_jobs_that_arrive_during_the_search_or_in_an_empty_database_stay(client, node):
    client.set_many({"redis/0/page": "", "redis/1/page": ""})

    def push(request):
        if request.get("after") == b"redis/1/page":
            write(node.store.ask, b"redis/0/huey.redis.shop", "list")
        elif request["op"] == "batch":
            write(node.store.ask, b"redis/2/huey.redis.shop", "list")

    node.store.refuse = push

    assert client.clear() == 1
    assert client.count("redis/2/") == 1
    assert client.count("redis/0/") == 2


def test_without_jobs_all_keys_are_deleted_at_one_revision():
    with MemoryNode() as node, Client(node.endpoint, timeout=BOUND_S) as client:
        client.set_many(dict.fromkeys(["a", "redis/0/page", "redis/15/page", "z"], ""))
        before = node.store.rev
        assert (client.clear(), node.store.rev) == (4, before + 1)


@ONCE
def test_other_namespaces_need_no_search(client, node):
    client.set("shop/a", "")
    node.store.requests.clear()
    assert client.namespace("shop/").clear() == 1
    assert node.store.ops() == ["delete_range"]


@ONCE
def test_answer_of_a_node_that_is_behind_is_not_believed(client, node):
    client.set("page", "")
    write(node.ask, b"redis/0/celery", "list")
    outdated = {"ok": True, "store_rev": 1, "databases": [], "empty": [], "next": None}
    node.store.refuse = lambda request: outdated if request["op"] == "inspect" else None
    with pytest.raises(Unreachable, match="nothing was changed"):
        client.clear()
    replies = [outdated]
    node.store.refuse = lambda it: replies.pop() if replies and it["op"] == "inspect" else None

    assert (client.clear(), keys_of(client)) == (1, [b"redis/0/celery"])


@ONCE
def test_older_nodes_are_asked_for_their_status(client, node):
    client.set_many({"redis/1/page": "", "redis/15/anything": ""})
    write(node.ask, b"redis/0/celery", "list")
    node.store.refuse = lambda request: refusal("bad_request") if "topic" in request else None

    assert (client.clear(), keys_of(client)) == (1, [b"redis/0/celery", b"redis/15/anything"])


@ONCE
@pytest.mark.parametrize(("count", "error"), [(0, Forbidden), (3, OutcomeUnknown)])
def test_error_says_whether_a_range_was_deleted(client, node, count, error):
    def edit(request, reply):
        if "ops" in request:
            reply["results"][:2] = [{"ok": True, "deleted": count}, refusal("forbidden")]
        return reply

    node.edit = edit
    with pytest.raises(error):
        client.clear()


@ONCE
def test_web_backends_without_a_prefix_keep_jobs_and_locks(client, node):
    write(node.ask, b"redis/0/celery", "list")
    client.queue("mail").put("job")
    with client.lock("report"):
        kept = keys_of(client)
        client.set(":1:page", "")
        bulk.delete_prefix(client.inner, b"")
        assert keys_of(client) == kept
