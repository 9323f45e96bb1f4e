"""Commands whose cost does not depend on the value that they find."""

import cProfile
import pstats
import zlib
from itertools import product

import pytest

from raftcache.store.apply import writes
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands, records
from raftcache.store.model.commands import (
    Compare,
    Delete,
    DeleteRange,
    Expire,
    Get,
    Group,
    Incr,
    IncrStrictly,
    Mark,
    OpenSession,
    Range,
    Set,
    SetDeadline,
    SetWithOptions,
    Stat,
    Touch,
    Txn,
)
from raftcache.store.model.records import (
    COPIED_BYTES_MAX,
    UNIX_TIME,
    digest_with_lifetime,
    make_record,
    record_digest,
)

LARGE = b"1" * (COPIED_BYTES_MAX + 1)
LIFETIMES = list(product([0, 1, 2**62 + 7], [0, 5_000, UNIX_TIME + 2**63 - 1], [0, 2**53 - 1]))


def apply(machine, *entry):
    index = machine.last_applied + 1
    return machine.apply(index, commands.encode_commands(entry, index))


@pytest.fixture
def machine():
    machine = StateMachine()
    apply(machine, commands.RaiseVersion(commands.COMMAND_VERSION), OpenSession(60_000))
    apply(machine, SetWithOptions(b"k", LARGE, 1_000, sliding=True, session=1))
    return machine


def test_the_digest_of_a_new_lifetime_equals_that_of_the_whole_record():
    versions = [make_record(b"value", (9, 4, 2), *lifetime) for lifetime in LIFETIMES]

    for before, after in product(versions, repeat=2):
        derived = digest_with_lifetime(record_digest(b"k", before), before, after)
        assert derived == record_digest(b"k", after)


@pytest.mark.parametrize(
    "command",
    [
        Expire(b"k", 5_000),
        Expire(b"k", None),
        SetDeadline(b"k", 5_000, unix_ms=10**12),
        SetDeadline(b"k", None),
        Touch(b"k", 1),
        Txn((), (Get(b"k"), Expire(b"k", 5_000)), ()),
        Group((Compare(b"k", "mod_rev", "=", 1),), (Stat(b"k"), Mark(b"k"), Expire(b"k", 7))),
    ],
    ids=str,
)
def test_a_new_deadline_does_not_read_the_value(machine, monkeypatch, command):
    before, lengths = machine.find(b"k"), []

    def crc32(data, start=0):
        lengths.append(len(data))
        return zlib.crc32(data, start)

    monkeypatch.setattr(records, "crc32", crc32)

    apply(machine, command)

    after = machine.find(b"k")
    assert after.deadline_ms != before.deadline_ms
    assert after.value is before.value
    assert max(lengths) < len(LARGE)
    assert machine.keyspace.table.digest_sum == record_digest(b"k", after)


def test_incr_parses_a_long_value_once_in_an_entry(machine, monkeypatch):
    parsed, parse = [], writes.parse_integer
    monkeypatch.setattr(writes, "parse_integer", lambda value: parsed.append(value) or parse(value))
    incrs = (Incr(b"k"), Incr(b"k"), IncrStrictly(b"k", 1))

    (group,) = apply(machine, Group((), (*incrs, Set(b"k", LARGE[:-1] + b"x"), *incrs)))

    errors = [getattr(result, "error", None) for result in group.results]
    assert errors == ["out_of_range", "out_of_range", "wrong_type", None, *["wrong_type"] * 3]
    assert len(parsed) == 2
    assert not machine._context.long_integers


@pytest.mark.parametrize("op", [DeleteRange(b"", None), Range(b"", None, 10, False, False, None)])
def test_ranges_of_a_transaction_do_not_examine_the_keys_that_it_has_deleted(machine, op):
    apply(machine, *[Set(b"%d" % number, b"") for number in range(200)])

    def calls_for(ranges):
        """Count the calls in a transaction that fails at its end."""
        ops = (DeleteRange(b"", None), *[Set(b"1", b"x"), op] * ranges, Delete(b"k", if_mod_rev=1))
        with cProfile.Profile() as profile:
            apply(machine, Txn((), ops, ()))
        return pstats.Stats(profile).total_calls

    assert calls_for(11) - calls_for(1) < 10 * 200
