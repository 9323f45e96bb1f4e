"""Each option of a write has its effect in every call that takes it, against the real server."""

import itertools
import operator

import pytest

from raftcache.client import (
    Compare,
    Conflict,
    Copy,
    Fence,
    Fenced,
    RequestError,
    Set,
)
from tests.support.fake_node import refusal
from tests.support.memory_node import MemoryNode

CREATING = {"set": ("1",), "write": ("1",), "add": ("1",), "incr": ()}
WRITES = CREATING | {"delete": (), "expire": (9,), "incr_float": (1,), "append": ("1",)}
WRITES |= {"copy": ("target",)}
"""The arguments after the key."""


@pytest.fixture
def node(request):
    with MemoryNode(**getattr(request, "param", {})) as made:
        yield made


def calls(client, names):
    """Yield these methods of the client, and the same ones of a pipeline."""

    def in_pipeline(name):
        def call(*args, **options):
            with client.wrap(pipe := client.pipeline()):
                deferred = getattr(pipe, name)(*args, **options)
            return deferred.result()

        return call

    for name in names:
        yield name, getattr(client, name)
        if name != "write":
            yield name, in_pipeline(name)


def test_every_write_is_rejected_with_an_outdated_fence(client):
    rev = client.set("k", "1")
    fence = Fence(b"k", rev + 1)

    for call, arguments in [
        *((call, ("k", *WRITES[name])) for name, call in calls(client, WRITES)),
        (client.update, ("k", bytes)),
        (client.delete_range, ("k",)),
        (client.delete_many, (["k"],)),
        (client.set_many, ({"k": "2"},)),
        (client.txn, ([], [Set("k", "2")])),
        (lambda **options: client.cas("k", "2", if_value="1", **options), ()),
    ]:
        with pytest.raises(Fenced):
            call(*arguments, fence=fence)

    assert client.range("").at_rev == rev


def test_every_write_passes_on_its_lifetime(client, node):
    keys = map(str, itertools.count())
    for name, call in calls(client, CREATING):
        call(key := next(keys), *CREATING[name], ttl=600)
        assert 0 < client.ttl(key) <= 600
        if name != "incr":
            call(key := next(keys), "1", bind=True)
            assert client.get_record(key).session == client.session().id
            call(next(keys), "1", ttl=600, sliding=True)
            assert node.requests[-1].get("ops", [node.requests[-1]])[0]["sliding"]
    client.cas("cas", "1", if_mod_rev=0, ttl=600)
    client.set_many({"many": "1"}, ttl=600)

    assert max(client.ttl("cas"), client.ttl("many")) <= 600


@pytest.mark.parametrize("condition", [{"if_mod_rev": 0}, {"if_value": b""}])
def test_revision_0_and_an_empty_value_are_conditions(client, condition):
    client.set("k", "v")

    for name, call in calls(client, ["set", "write", "delete"]):
        with pytest.raises(Conflict):
            call("k", *WRITES[name], **condition)

    assert (client.cas("k", "w", **condition), client.get("k")) == (None, b"v")


def test_append_and_copy_pass_on_their_options(client):
    for (_, append), (_, copy) in zip(
        *(calls(client, [n]) for n in ("append", "copy")), strict=True
    ):
        client.set_many({"a": "12", "b": "old"})
        assert append("a", "3", offset=0) == 2
        assert (copy("a", "b", replace=False), client.get("b")) == (False, b"old")
        assert (copy("a", "b", move=True), client.get_many(["a", "b"])) == (True, {"b": b"32"})


@pytest.mark.parametrize("variant", ["namespace"])
def test_client_evaluates_conditions_like_the_cluster(connect):
    client = connect(codec="json")
    client.set_many({"k": 1, "same": 1})
    client.set("k", 5)
    client.set("k", 5)
    record = client.get_record("k")
    operators = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}
    fields = ["value", "mod_rev", "create_rev", "key_version"]

    for field, cmp, distance in itertools.product(fields, operators, (-1, 0, 1)):
        present = getattr(record, field)
        compare = [Compare("k", field, cmp, present + distance), Compare("same", "value", "=", 1)]
        assert client.txn(compare).succeeded == operators[cmp](0, distance), compare
    for field, to, holds in [
        ("mod_rev", 0, True),
        ("exists", False, True),
        ("exists", True, False),
    ]:
        compare = [Compare("missing", field, "=", to), Compare("same", "value", "=", 1)]
        assert client.txn(compare).succeeded == holds, compare


def test_condition_after_a_copy_in_a_batch_is_about_the_copied_value(connect):
    client = connect(codec="json")
    client.wrap(client.namespace("", "bytes")).set_many({"source": b"1", "target": b" 1"})

    client.batch([Copy("source", "target"), Set("target", 2, if_value=1)])

    assert client.get("target") == 2


@pytest.mark.parametrize("node", [{"request_bytes": 2_048, "value_bytes_max": 256}], indirect=True)
def test_many_calls_divide_requests_that_exceed_a_lowered_limit(client):
    values = {b"%0100d" % number: b"v" for number in range(60)}

    client.set_many(values)

    assert client.get_many(values) == values
    assert client.delete_many(values) == 60


def test_error_of_one_key_in_get_many_is_raised(client, node):
    errors = [{"position": 1, **refusal("internal", "unknown")}]
    node.edit = lambda _request, reply: reply | {"errors": errors}

    with pytest.raises(RequestError, match="as scripted") as raised:
        client.get_many(["a", "k"])

    assert "position" not in raised.value.extra


@pytest.mark.parametrize("variant", ["plain"])
@pytest.mark.parametrize(("key", "problem"), [("", "is empty"), ("x" * 2_305, "has 2305 bytes")])
def test_get_many_blames_an_invalid_key(client, key, problem):
    with pytest.raises(RequestError, match=f"`key` {problem}"):
        client.get_many(["a", key])
