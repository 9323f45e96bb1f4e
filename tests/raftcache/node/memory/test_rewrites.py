"""Estimates of the bytes that copies and appends rewrite."""

import pytest

from raftcache.node.memory.rewrites import SUM_WEIGHT, Lengths, Rewrites
from raftcache.store.long_double import TEXT_BYTES_MAX
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Append,
    Batch,
    Copy,
    Incr,
    IncrFloat,
    RaiseVersion,
    Set,
    encode_commands,
)

NEW_KEY_BYTES = 192 + 16 + 1
"""A key of one byte with a deadline, without its value."""


def append(key, size, offset=None):
    return Append(key, bytes(size), offset, size_max=100)


def copy(key, target=b"t", *, move=False):
    return Copy(key, target, move, replace=True)


@pytest.mark.parametrize("place", ["request", "entry", "separate entries"])
@pytest.mark.parametrize(
    ("before", "command", "size", "more_growth"),
    [
        ([], append(b"k", 5), 10, 0),
        ([], append(b"k", 5, 0), 10, 0),
        ([], append(b"k", 5, 95), 95, 0),
        ([], append(b"k", 5, 96), 0, 0),
        ([], append(b"k", 0, 50), 0, 0),
        ([], copy(b"k"), 10, 0),
        ([], copy(b"n"), 0, 0),
        ([append(b"k", 5), append(b"k", 7)], copy(b"k"), 22, 12),
        ([append(b"k", 5, 20)], copy(b"k"), 25, 15),
        ([append(b"k", 5, 0)], copy(b"k"), 10, 0),
        ([Set(b"k", bytes(30)), Set(b"k", b"")], copy(b"k"), 30, 20),
        ([Set(b"k", bytes(30))], copy(b"k", move=True), 30, 20),
        ([Set(b"n", b"")], copy(b"n"), 0, NEW_KEY_BYTES),
        ([Incr(b"n")], copy(b"n"), 20, NEW_KEY_BYTES + 20),
        ([append(b"n", 5)], copy(b"n"), 5, NEW_KEY_BYTES + 5),
        ([copy(b"k", b"n", move=True)], copy(b"n"), 10, NEW_KEY_BYTES + 10),
        ([], IncrFloat(b"n", b"0.1"), SUM_WEIGHT * 40, 0),
        ([], IncrFloat(b"n", b"1e4900"), SUM_WEIGHT * 4_921, 0),
        ([Set(b"n", b"-10.5"), IncrFloat(b"n", b"1")], IncrFloat(b"n", b"1"), SUM_WEIGHT * 40, 0),
        ([Set(b"n", b"1e9")], IncrFloat(b"n", b"1"), SUM_WEIGHT * TEXT_BYTES_MAX, TEXT_BYTES_MAX),
    ],
)
def test_the_estimate_follows_commands_that_are_not_applied(
    before, command, size, more_growth, place
):
    store = StateMachine()
    store.apply(1, encode_commands([RaiseVersion(5), Set(b"k", bytes(10))], 0))
    earlier, size_before = [Rewrites(one, store, []).lengths for one in before], 0
    if place == "request":
        size_before = Rewrites(Batch(tuple(before)), store, []).size_bytes
        earlier, command = [], Batch((*before, command))
    elif place == "entry":
        entry = Lengths()
        for lengths in earlier:
            entry.extend(lengths)
        earlier = [entry]

    rewrites = Rewrites(command, store, earlier)

    assert (rewrites.size_bytes - size_before, rewrites.more_growth) == (size, more_growth)


def test_a_long_sum_makes_the_later_ones_of_its_key_long():
    store, long, short = StateMachine(), IncrFloat(b"n", b"1e4900"), IncrFloat(b"n", b"1")
    first = Rewrites(long, store, [])

    assert Rewrites(Batch((long, short)), store, []).size_bytes == 2 * first.size_bytes
    assert Rewrites(short, store, [first.lengths]).size_bytes >= first.size_bytes
