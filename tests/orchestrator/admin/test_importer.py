"""How `import` checks, writes and counts keys, with a scripted node."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from orchestrator.admin.data import client
from orchestrator.admin.data import importer as module
from orchestrator.admin.data.capacity import OTHER_KEYS
from orchestrator.admin.data.files.rows import BadLine, Row
from orchestrator.admin.data.importer import BATCH_BYTES, Importer
from orchestrator.cli.commands import export
from orchestrator.errors import CheckFailed, OutcomeUnknown, UsageError
from orchestrator.progress import ProgressNotes
from raftcache.limits import BATCH_OPS_MAX
from tests.support.fake_node import refusal

from .scripted import StoredKeys, client_of, nodes_of

ROWS = [Row(b"k%d" % line, b"v", None, line) for line in range(1, 6)]


class Node(StoredKeys):
    """``refuse`` may return another reply to a batch or a transaction."""

    def __init__(self, refuse=lambda _request: None):
        super().__init__({})
        self.refuse = refuse
        self.batches = []

    def __call__(self, node, request):
        if request["op"].startswith("session"):
            return {"session": 7}
        if (reply := self.refuse(request)) or request["op"] == "txn":
            return reply or {}
        ops = request["ops"]
        if ops[0]["op"] == "range":
            return {"results": [StoredKeys.__call__(self, node, op) for op in ops]}
        self.batches.append(ops)
        self.keys |= {op["key"]: {} for op in ops}
        return {"results": [{"ok": True}] * len(ops)}


def importer_of(stack, node, rows=ROWS):
    return Importer(client_of(stack, nodes_of(stack, node)), lambda: rows, ProgressNotes())


@pytest.mark.parametrize("repeats", [0, 2])
def test_the_check_reads_the_input_again_only_if_a_key_is_repeated(stack, repeats):
    read = Mock(return_value=ROWS[:1] * repeats + ROWS)
    importer = Importer(client_of(stack, nodes_of(stack, Node())), read, ProgressNotes())
    plain = importer_of(stack, Node())

    importer.check()
    plain.check()

    assert (read.call_count == 1) == (repeats == 0)
    assert (importer.total, importer.memory) == (len(ROWS), plain.memory)
    assert importer.repeats == ({b"k1": repeats} if repeats else {})


@pytest.mark.parametrize(
    ("value_sizes", "batch_sizes"),
    [
        ([0] * (BATCH_OPS_MAX + 1), [BATCH_OPS_MAX, 1]),
        ([BATCH_BYTES - 2, 0, 0, 0], [2, 2]),
        ([BATCH_BYTES, 0], [1, 1]),
    ],
)
def test_batches_are_limited_by_keys_and_by_bytes(stack, value_sizes, batch_sizes):
    node = Node()
    importer_of(stack, node, [Row(b"k", bytes(size)) for size in value_sizes]).write()
    assert list(map(len, node.batches)) == batch_sizes


@pytest.mark.parametrize("code", ["too_large", "over_quota"])
def test_a_refused_batch_is_split_and_written_in_order(stack, code):
    node = Node(lambda request: len(request["ops"]) > 1 and refusal(code))
    importer = importer_of(stack, node)

    importer.write()

    assert [op["key"] for [op] in node.batches] == [row.key for row in ROWS]
    assert (importer.written, importer.last_line) == (5, 5)


def test_a_long_import_renews_its_session(stack, monkeypatch):
    node = Node()
    renewed_after = set()

    def record_renewals(name, request):
        if request["op"] == "session_keepalive":
            renewed_after.add(len(node.batches))
        return node(name, request)

    # Each batch takes half a minute.
    monkeypatch.setattr(client, "now_ms", lambda: len(node.batches) * 30_000)
    importer_of(stack, record_renewals, [Row(b"k", bytes(BATCH_BYTES))] * 5).write()
    assert renewed_after == {2, 4}


def test_a_batch_whose_reply_is_lost_is_repeated_with_the_same_numbers(stack):
    requests = []
    node = Node(
        lambda one: requests.append(one) or (len(requests) == 1 and refusal("timeout", "unknown"))
    )

    importer_of(stack, node, [Row(b"a", b""), Row(b"b", b"v", 1)]).write()

    first, second = requests
    assert first["ops"] == second["ops"]
    assert [(op["seq"], op["value"], op.get("ttl_ms")) for op in second["ops"]] == [
        (1, b"", None),
        (2, b"v", 1),
    ]


@pytest.mark.parametrize(
    ("reply", "error", "message"),
    [
        (refusal("over_quota"), CheckFailed, "the cache is too small"),
        (refusal("too_large"), UsageError, "as scripted"),
        (
            {"results": [{"ok": True}, *[refusal("no_space")] * 4]},
            CheckFailed,
            "line 2 was refused",
        ),
    ],
)
def test_import_stops_at_the_first_key_that_is_refused(stack, reply, error, message):
    node = Node(lambda request: request["ops"][-1]["key"] != b"k1" and reply)
    importer = importer_of(stack, node)

    with pytest.raises(error, match=message):
        importer.write()
    assert (importer.written, importer.last_line) == (1, 1)


@pytest.mark.parametrize(
    ("code", "error", "message"),
    [("too_large", BadLine, "line 2: the value has 3 bytes"), ("forbidden", UsageError, "script")],
)
def test_the_check_asks_the_cluster_about_the_largest_value(stack, code, error, message):
    rows = [
        Row(b"k%d" % line, b"vvv" if line == 2 else b"v", None, line) for line in range(1, 1_500)
    ]
    with pytest.raises(error, match=message):
        importer_of(stack, Node(lambda _request: refusal(code)), rows).check()


def test_a_missing_key_counts_as_evicted_unless_it_may_have_expired(stack, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(module, "time", clock)
    rows = [Row(b"a", b""), Row(b"ab", b""), Row(b"c", b"", 2_000), Row(b"d", b"", 2_001)]
    node = Node(lambda request: len(request["ops"]) > 1 and refusal("too_large"))
    node.keys[b"ab"] = {}
    importer = importer_of(stack, node, rows)
    clock.monotonic = lambda: 2

    assert importer.count_missing() == 2


@pytest.mark.parametrize(
    ("before", "after", "is_checked"),
    [
        (("n1 1", 5), ("n1 1", 5), False),
        (("n1 1", 5), ("n1 1", 6), True),
        (("n1 1", 5), ("n2 2", 5), True),
        (("n1 1", 5), ("n2 2", 0), False),
        (("", 0), ("", 0), True),
    ],
)
def test_import_looks_for_its_keys_if_any_may_have_been_evicted(
    monkeypatch, before, after, is_checked
):
    counts = iter([before, after])
    monkeypatch.setattr(export, "leader_evictions", lambda _cluster: next(counts))
    importer = SimpleNamespace(
        write=lambda: None, written=5, total=5, queues={}, count_missing=lambda: 2
    )

    with pytest.raises(CheckFailed, match="2 of the 5") if is_checked else nullcontext():
        assert (
            export._write(
                SimpleNamespace(cluster=None, options=SimpleNamespace(path="keys")), importer
            )
            == 0
        )


def test_the_outcome_is_unknown_if_the_cluster_stops_during_an_import(stack, monkeypatch):
    monkeypatch.setattr(export, "leader_evictions", lambda _cluster: ("", 0))
    importer = importer_of(
        stack, lambda node, one: {"session": 7} if "ttl_ms" in one else node.die()
    )

    with pytest.raises(OutcomeUnknown, match="the import has stopped"):
        export._write(SimpleNamespace(cluster=None, options=SimpleNamespace(path="keys")), importer)


def test_the_check_counts_the_memory_of_each_redis_database(stack):
    keys = [b"redis/15/a", b"redis/15/b/c", b"redis/1/a", b"redis/16/a", b"a"]
    importer = importer_of(stack, Node(), [Row(key, bytes(1_000)) for key in keys])

    importer.check()

    thousands = {database: size // 1_000 for database, size in importer.memory.items()}
    assert thousands == {15: 2, 1: 1, OTHER_KEYS: 2}
