"""Hypothesis strategies for commands and queries."""

from hypothesis import strategies as st

from raftcache.store.model.commands import (
    Batch,
    Compact,
    Compare,
    Delete,
    DeleteRange,
    Evict,
    Expire,
    Fenced,
    Get,
    Incr,
    IncrExpiring,
    Range,
    RejectedOperation,
    Set,
    SetExpiring,
    SetWithOptions,
    Touch,
    Txn,
)

KEYS = st.sampled_from([b"a", b"aa", b"ab", b"b", b"b\x00", b"\xff", b"\xff\xff", b"n"])
WORDS = [b"", b"x", b"y" * 300, b"-0", b"01", b"+1", b" 1", "\u0663".encode()]
NUMBERS = [b"%d" % n for n in (0, 7, -3, 10**18, -(10**18), 2**63 - 1, -(2**63), 2**63, -(10**25))]
VALUES = st.sampled_from([*WORDS, *NUMBERS])
REVISIONS = st.none() | st.integers(0, 12)
BOUNDS = st.sampled_from([b"", b"a", b"aa", b"ab\x00", b"b", b"c", b"\xff", b"\xff\xff"])
INTEGERS = st.sampled_from([0, 1, -1, 17, 2**63 - 1, -(2**63)])
SETS = st.builds(Set, KEYS, VALUES, REVISIONS, st.none() | VALUES, st.booleans())
PLAIN_SETS = st.builds(Set, KEYS, VALUES)
DELETES = st.builds(Delete, KEYS, REVISIONS, st.none() | VALUES, st.booleans())
PLAIN_DELETES = st.builds(Delete, KEYS)
INCRS = st.builds(Incr, KEYS, INTEGERS)
GETS = st.builds(Get, KEYS)
RANGES = st.builds(
    Range, BOUNDS, st.none() | BOUNDS, st.integers(1, 9), st.booleans(), st.booleans(), REVISIONS
)
TTLS = st.integers(1, 30) | st.sampled_from([1000, 2**40])
TIMED_SETS = st.builds(
    SetExpiring, KEYS, VALUES, TTLS, REVISIONS, st.none() | VALUES, st.booleans()
)
TIMED_INCRS = st.builds(IncrExpiring, KEYS, INTEGERS, TTLS)
TOUCHES = st.builds(Expire, KEYS, st.none() | TTLS)
TIMED = st.builds(SetExpiring, KEYS, VALUES, TTLS) | TIMED_SETS | TIMED_INCRS | TOUCHES
PLAIN_MUTATIONS = PLAIN_SETS | SETS | PLAIN_DELETES | DELETES | INCRS
MUTATIONS = PLAIN_MUTATIONS | TIMED
SESSIONS = st.none() | st.none() | st.none() | st.just(1)
"""No session exists here; test_bound_keys.py covers bound keys."""
FULL_SETS = st.builds(
    SetWithOptions,
    KEYS,
    VALUES,
    st.none() | TTLS,
    st.booleans(),
    SESSIONS,
    REVISIONS,
    st.none() | VALUES,
    st.booleans(),
)
SLIDING_SETS = st.builds(SetWithOptions, KEYS, VALUES, TTLS, st.just(True), st.none())
DELETED_RANGES = st.builds(DeleteRange, BOUNDS, st.none() | BOUNDS)
SINGLES = MUTATIONS | SLIDING_SETS | FULL_SETS | DELETED_RANGES
SIGNS = st.sampled_from(["=", "!=", "<", ">"])
COMPARES = (
    st.builds(Compare, KEYS, st.just("value"), SIGNS, VALUES)
    | st.builds(
        Compare,
        KEYS,
        st.sampled_from(["mod_rev", "create_rev", "key_version"]),
        SIGNS,
        st.integers(0, 12),
    )
    | st.builds(Compare, KEYS, st.just("exists"), st.sampled_from(["=", "!="]), st.booleans())
)
STEPS = st.lists(PLAIN_SETS | SINGLES | GETS | RANGES, max_size=5).map(tuple)
TXNS = st.builds(Txn, st.lists(COMPARES, max_size=2).map(tuple), STEPS, STEPS)
BATCHES_3 = st.lists(
    SINGLES | GETS | RANGES | st.builds(Fenced, KEYS, st.integers(0, 12), SINGLES), max_size=4
).map(lambda ops: Batch(tuple(ops)))
PLAIN_3 = SINGLES | TXNS | BATCHES_3
COMMANDS_3 = (
    PLAIN_3
    | st.builds(Fenced, KEYS, st.integers(0, 12), PLAIN_3)
    | st.builds(Touch, KEYS, st.integers(0, 12))
    | st.builds(Evict, KEYS, st.integers(0, 12))
    | st.builds(Compact, REVISIONS)
)
"""What version 3 of the commands has, and all before it."""
INVALIDS = st.builds(RejectedOperation, st.just("bad_request"), st.just(""))
COMMANDS = MUTATIONS | st.builds(
    lambda first, mutation, last: Batch((*first, mutation, *last)),
    st.lists(MUTATIONS | GETS | RANGES | INVALIDS, max_size=4),
    MUTATIONS,
    st.lists(GETS | RANGES, max_size=4),
)
PAUSES = st.integers(0, 20) | st.sampled_from([500, 2**20])
"""How much cluster time passes before an entry."""
QUERIES = GETS | RANGES | st.builds(Batch, st.lists(GETS | RANGES).map(tuple))
ENTRIES = st.tuples(PAUSES, st.lists(COMMANDS, max_size=4))
ENTRIES_3 = st.tuples(PAUSES, st.lists(COMMANDS_3, max_size=4))
