"""The types of operations and results agree with the protocol, and mypy enforces them."""

import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from types import UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

import msgspec
import pytest

from raftcache import operations, status
from raftcache.client.requests import maps
from raftcache.protocol.replies import ReplyHeader
from raftcache.store.collections import actions, outcome
from raftcache.store.model import results
from tests.support.paths import ROOT

REQUESTS = [row.request for row in operations.OPERATIONS.values()]
RESULTS = [*get_args(results.Result), results.WatchResult, outcome.StreamOutcome, ReplyHeader]
ITEMS = [results.ItemWithLifetime, results.CollectionItem]
LEFT_TO_DEFAULTS = {"v", "timeout_ms", "forward", "b64"}


def kinds(annotation):
    """Return the outer types and the literal values that an annotation allows."""
    origin = get_origin(annotation) or annotation
    if origin is Annotated:
        return kinds(get_args(annotation)[0])
    if origin in (Union, UnionType):
        return set().union(*map(kinds, get_args(annotation)))
    if origin is Literal:
        return set(get_args(annotation))
    if is_typeddict(origin) or hasattr(origin, "__struct_fields__"):
        return {Mapping}
    same = {tuple: Sequence, list: Sequence, operations.Text: bytes, operations.Id: msgspec.Raw}
    return {same.get(origin, origin)}


def declared(typed_dict):
    hints = get_type_hints(typed_dict, localns=vars(actions) | vars(outcome))
    return {name: kinds(hint) - {Any} for name, hint in hints.items()}


def defined(structs):
    found = defaultdict(set)
    for struct in structs:
        for field in msgspec.structs.fields(struct):
            found[field.encode_name] |= kinds(field.type)
    return dict(found)


@pytest.mark.parametrize(
    ("typed_dict", "structs"),
    [
        (maps.NodeRequest, REQUESTS),
        (maps.Condition, [operations.CompareWire]),
        (maps.Item, ITEMS),
        (maps.Event, [results.Event]),
        (maps.Leader, [status.Leader]),
        (maps.Result, RESULTS),
    ],
)
@pytest.mark.completeness
def test_declared_fields_have_the_names_and_types_of_the_protocol(typed_dict, structs):
    protocol = defined(structs) | {"op": set(operations.OPERATIONS)}
    for name, own in declared(typed_dict).items():
        if typed_dict is maps.Result and name not in protocol:
            continue  # See the test of fields without a Struct.
        allowed = protocol[name]
        if msgspec.Raw not in allowed:
            assert all(kind in allowed or type(kind) in allowed for kind in own), name


@pytest.mark.completeness
def test_all_fields_of_the_named_operations_are_declared():
    requests = [operations.OPERATIONS[name].request for name in get_args(maps.OperationName)]

    assert defined(requests).keys() - declared(maps.Operation).keys() == LEFT_TO_DEFAULTS
    assert defined([operations.CompareWire]).keys() == declared(maps.Condition).keys()


def test_nodes_write_the_fields_of_results_that_have_no_struct():
    names = ("replies.py", "redis_state.py", "subscription_relay.py", "admin.py")
    paths = [path for name in names for path in (ROOT / "raftcache").rglob(name)]
    source = "".join(path.read_text() for path in paths if "gateway" not in path.parts)
    written = set(re.findall(r'"(\w+)"(?::|\] =)', source))

    assert declared(maps.Result).keys() - defined(RESULTS).keys() - written == {"is_skipped"}


HEADER = """
from msgspec.structs import replace
from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.collections.plans import reading, writing
from raftcache.gateway.redis.commands.plans import Plan, condition, guarded, ok
from raftcache.store.collections.actions import Pop, Ranks, Slice
write: Operation = {"op": "set"}
"""
PLANS = [
    'Plan([{"op": "<get>", "<key>": b"k"}], ok)',
    'Plan([{**write, "<ttl_ms>": 1}, write | {"<prev>": True}], ok)',
    'Plan([{"op": "group", "<do>": [{"op": "set_deadline", "<only>": "<later>"}]}], ok)',
    'write["<keep_ttl>"] = "<unix_ms>" in write or bool(write.get("<prev>"))',
    'guarded([condition(b"k", "<exists>", True)], Plan([], ok), None)',
    'guarded([{"key": b"k", "field": "<size>", "<cmp>": "=", "to": 1}], Plan([], ok), None)',
    'writing(b"k", "<list>", Pop(<last>=True), ok, {"<target>": b"t"})',
    'reading(b"k", None, replace(Slice(Ranks()), <limit>=1), ok)',
    'Plan([], lambda results: results[0]["<results>"][0]["<count>"])',
    'Plan([], lambda results: 1 if results[0].get("<found>") else 0)',
    'Plan([], lambda results: [result.get("<value>", b"") for result in results])',
    'Plan([], lambda results: int("<type>" not in results[0]))',
    'Plan([], lambda results: [item.get("<key>") for item in results[0]["<items>"]])',
    'Plan([], lambda results: int(results[0]["unmet"] == "<no_group>"))',
]
"""Each name in angle brackets is misspelled in turn."""


@pytest.mark.slow
def test_mypy_rejects_each_misspelling_in_a_plan(tmp_path):
    misspelled = [
        plan.replace(name, f"{name}x") for plan in PLANS for name in re.findall(r"<\w+>", plan)
    ]
    lines = [*HEADER.splitlines(), *PLANS, *misspelled]
    program = tmp_path / "misspelled_plans.py"
    program.write_text(re.sub("[<>]", "", "\n".join(lines)))

    command = [sys.executable, "-m", "mypy", program]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    numbers = re.findall(r"misspelled_plans\.py:(\d+): error", done.stdout)
    assert {lines[int(number) - 1] for number in numbers} == set(misspelled), done.stderr
