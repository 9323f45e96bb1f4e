"""Every layer has every operation of the table. A failure names the files that lack one."""

import functools
from collections.abc import Callable
from typing import NamedTuple, get_args, get_type_hints

import msgspec
import pytest
from msgspec.structs import fields as fields_of

from orchestrator.verification.checker import history
from raftcache import client, operations
from raftcache.client import AsyncNearCache, NearCache
from raftcache.client.requests import maps
from raftcache.client.requests.prefixes import keys_used, with_prefix
from raftcache.client.requests.value_codecs import BYTES
from raftcache.gateway.api import operations as gateway
from raftcache.operations import OPERATIONS, OperationType, Wire
from raftcache.protocol.operations import OperationBuilder
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands, results
from tests.support.protocol_page import examples

pytestmark = pytest.mark.completeness

SESSIONS = {"session_open", "session_keepalive", "session_close"}
CLIENT_OPERATIONS = {kind.op: kind for kind in get_args(client.Operation)}
GATEWAY_OPERATIONS = {kind.__struct_config__.tag for kind in get_args(gateway.AnyOperation)}
EXAMPLES = {example.op: example for example in reversed(examples()) if example.reply["ok"]}


class Layer(NamedTuple):
    file: str
    needs: Callable[[OperationType], bool]
    has: Callable[[OperationType], bool]
    left_out: frozenset[str] | set[str] = frozenset()
    """Operations that this layer does not offer on purpose."""


@functools.cache
def decoded(name):
    return decode_request(msgspec.json.encode(EXAMPLES[name].request), Limits())


def command_of(row):
    """Return the command or query of the documented example; None if a layer before lacks it."""
    if row.name not in EXAMPLES or row.request not in OperationBuilder.BUILDERS:
        return None
    return decoded(row.name).command or decoded(row.name).query


def is_in_log_format(row):
    command = command_of(row)
    if command is None:
        return False
    if row.in_batch and type(command) not in get_args(commands.BranchOperation):
        return False
    return not row.writes or type(command) in get_args(commands.Command)


def has_result(row):
    names = {name for kind in get_args(results.SingleResult) for name in kind.__struct_fields__}
    return row.result in names


def is_in_client_batches(row):
    kind = CLIENT_OPERATIONS.get(row.name)
    return kind is not None and kind.__name__ in client.__all__


def every(_row):
    return True


def of_store(row):
    return row.scope != "node"


def executed(row):
    return of_store(row) and row.name != "watch"


def of_clients(row):
    return row.role != "admin" and row.name not in SESSIONS


def in_batch(row):
    return row.in_batch


PROTOCOL_ONLY = {"set_deadline", "mark", "stat", "group"}
PROTOCOL_ONLY |= {"redis_cursor", "redis_script", "redis_script_flush"}
PROTOCOL_ONLY |= {"redis_list", "redis_restore", "redis_hold", "redis_transaction", "redis_workers"}
PROTOCOL_ONLY |= {"redis_report", "redis_subscriptions"}
PROTOCOL_ONLY |= {"collection", "collection_read"}
"""The Redis gateway sends these itself."""
OF_QUEUES = {"claim_job", "next_job"}
"""Work queues send these."""
NOT_IN_CLIENT_BATCHES = {"range", "delete_range", *PROTOCOL_ONLY}
LAYERS = [
    Layer(
        "raftcache/protocol/operations.py",
        of_store,
        lambda row: row.request in OperationBuilder.BUILDERS,
    ),
    Layer("raftcache/store/model/commands.py", executed, is_in_log_format),
    Layer("raftcache/store/model/results.py", lambda row: bool(row.result), has_result),
    Layer(
        "raftcache/store/apply/writes.py",
        executed,
        lambda row: type(command_of(row)) in StateMachine()._context.handlers,
    ),
    Layer(
        "raftcache/client/requests/records.py",
        in_batch,
        lambda row: row.name in CLIENT_OPERATIONS,
        NOT_IN_CLIENT_BATCHES,
    ),
    Layer(
        "raftcache/client/requests/maps.py",
        in_batch,
        lambda row: row.name in get_args(maps.OperationName),
    ),
    Layer("raftcache/client/__init__.py", in_batch, is_in_client_batches, NOT_IN_CLIENT_BATCHES),
    Layer(
        "raftcache/client/commands.py",
        of_clients,
        lambda row: hasattr(client.Client, row.name) and hasattr(client.AsyncClient, row.name),
        PROTOCOL_ONLY | OF_QUEUES | {"inspect"},
    ),
    Layer(
        "raftcache/client/pipeline.py",
        in_batch,
        lambda row: hasattr(client.Pipeline, row.name),
        NOT_IN_CLIENT_BATCHES,
    ),
    Layer(
        "orchestrator/verification/checker/history.py",
        lambda row: row.writes and row.role == "write",
        lambda row: row.name in get_args(get_type_hints(history.Operation)["op"]),
    ),
    Layer(
        "docs/reference/protocol.md",
        every,
        lambda row: row.name in EXAMPLES and row.result in {"", *EXAMPLES[row.name].reply},
    ),
]


def files_without(row):
    return [
        layer.file
        for layer in LAYERS
        if layer.needs(row) and row.name not in layer.left_out and not layer.has(row)
    ]


@pytest.mark.parametrize("name", OPERATIONS)
def test_every_layer_has_the_operation(name):
    missing = files_without(OPERATIONS[name])

    assert not missing, f"`{name}` is missing in:\n" + "\n".join(missing)


def test_a_write_that_is_only_in_the_table_is_missing_in_every_layer():
    class NewWire(Wire, tag="new"):
        pass

    row = OperationType(NewWire, "write", "keys", writes=True, in_batch=True, result="new")

    assert files_without(row) == [layer.file for layer in LAYERS]


def test_every_class_of_requests_has_a_row():
    classes = {
        kind
        for kind in vars(operations).values()
        if isinstance(kind, type) and issubclass(kind, Wire) and kind is not Wire
    }

    assert classes == {row.request for row in OPERATIONS.values()}


@pytest.mark.parametrize("name", CLIENT_OPERATIONS)
def test_http_and_near_caches_derive_each_operation_of_the_client(name):
    assert name in GATEWAY_OPERATIONS
    assert OPERATIONS[name].result in {"", *gateway.Result.__struct_fields__}
    if OPERATIONS[name].writes:
        for near in (NearCache, AsyncNearCache):
            assert vars(near)[name].__wrapped__ is getattr(client.Client, name)


@pytest.mark.parametrize("name", OPERATIONS)
def test_namespaces_find_exactly_the_keys_of_a_request(name):
    row = OPERATIONS[name]
    texts = {field.name for field in fields_of(row.request) if field.type is operations.Text}
    keys = texts - {"value", "if_value", "by", "token", "containing"}

    moved = with_prefix(b"n/", dict.fromkeys(texts, b"k"))

    assert {field for field in texts if moved[field] == b"n/k"} == keys, "see `more_keys`"
    assert keys - {"key", *operations.RANGE_FIELDS} == set(row.more_keys)
    assert all(keys_used({field: b"k"}, {b"k"}) for field in row.more_keys)


@pytest.mark.parametrize("name", [name for name, row in OPERATIONS.items() if row.in_batch])
def test_the_store_knows_which_operations_rewrite_values(name):
    row = OPERATIONS[name]

    assert commands.may_rewrite([command_of(row)]) == row.rewrites


@pytest.mark.parametrize("kind", get_args(gateway.AnyOperation))
def test_every_field_of_an_operation_over_http_reaches_the_protocol(kind):
    examples = {"key": "k", "value": "v", "if_value": "old", "if_mod_rev": 3, "by": 2, "ttl_ms": 7}
    examples |= {"offset": 4, "target": "t", "move": True, "replace": False}
    fields = {name: examples[name] for name in kind.__struct_fields__}

    sent = kind(**fields).for_client().fields(BYTES)

    assert sent.pop("op") == kind.__struct_config__.tag
    if kind.__struct_config__.tag == "incr_float":
        fields["by"] = "2.0"
    assert sent == {name: one.encode() if type(one) is str else one for name, one in fields.items()}


def test_every_command_has_a_handler():
    kinds = {*get_args(commands.Command), *get_args(commands.Operation), *get_args(commands.Query)}

    assert kinds == set(StateMachine()._context.handlers)


@pytest.mark.parametrize("name", OPERATIONS)
def test_the_table_calls_exactly_the_commands_of_the_log_writes(name):
    row = OPERATIONS[name]

    assert row.writes == (type(command_of(row)) in get_args(commands.Command))
