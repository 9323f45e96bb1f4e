"""Which keys `export` reads, from a scripted node."""

import pytest

from orchestrator.admin.data.exporter import Exporter
from orchestrator.admin.data.files.rows import Row
from orchestrator.progress import ProgressNotes
from raftcache.limits import TTL_MS_MAX

from .scripted import StoredKeys, client_of, nodes_of


def exporter_of(stack, script, prefix=b""):
    return Exporter(client_of(stack, nodes_of(stack, script)), prefix, ProgressNotes())


@pytest.mark.parametrize(
    ("fields", "rows", "bound_keys"),
    [
        ({"value": b""}, [Row(b"k", b"")], 0),
        ({"ttl_ms": 0}, [], 0),  # expired but not yet deleted; `import` would refuse the file
        ({"ttl_ms": 1}, [Row(b"k", b"v", 1)], 0),
        ({"ttl_ms": 1_001}, [Row(b"k", b"v", 1_001)], 0),
        ({"ttl_ms": TTL_MS_MAX + 1}, [Row(b"k", b"v", TTL_MS_MAX)], 0),
        ({"session": 1}, [], 1),
        ({"session": 1, "ttl_ms": 5}, [], 1),
    ],
)
def test_only_keys_that_import_can_write_are_exported(stack, fields, rows, bound_keys):
    exporter = exporter_of(stack, StoredKeys({b"k": fields}))

    assert list(exporter.pages()) == [rows]
    assert (exporter.keys, exporter.bound_keys) == (len(rows), bound_keys)


@pytest.mark.parametrize(
    ("prefix", "pages"),
    [(b"", [b"a b1", b"", b"b4 c"]), (b"b", [b"b1", b"b4"]), (b"c", [b"c"]), (b"d", [])],
)
def test_all_pages_of_a_prefix_are_read_also_after_one_without_rows(stack, prefix, pages):
    bound = {key: {"session": 7} for key in (b"b2", b"b3")}
    stored = StoredKeys({key: {} for key in (b"a", b"b1", b"b4", b"c")} | bound)

    found = exporter_of(stack, stored, prefix).pages()

    assert [b" ".join(row.key for row in page) for page in found] == pages


@pytest.mark.parametrize("last_is_deleted", [False, True])
def test_export_ends_at_the_key_that_was_last_when_it_began(stack, last_is_deleted):
    stored = StoredKeys({key: {} for key in (b"a", b"b", b"c")})
    exporter = exporter_of(stack, stored)
    stored.keys |= {b"d": {"session": 7}, b"e": {}, b"f": {}}
    if last_is_deleted:
        del stored.keys[b"c"]

    pages = [[row.key for row in page] for page in exporter.pages()]

    assert pages == [[b"a", b"b"], [] if last_is_deleted else [b"c"]]
    assert exporter.bound_keys == 0
