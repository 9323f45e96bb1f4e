"""Patterns, cursors, times and errors of the commands for data, without a cluster."""

import pytest

from raftcache import errors
from raftcache.common.formats.redis_state import CURSORS_MAX
from raftcache.gateway.redis.commands import databases
from raftcache.gateway.redis.commands.command import Execution
from raftcache.gateway.redis.commands.cursors import Cursors
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.gateway.redis.commands.patterns import Pattern
from raftcache.gateway.redis.commands.table import COMMANDS, command_of
from raftcache.gateway.redis.execution.server.handlers import PREREQUISITES, REPLIES
from raftcache.gateway.redis.limits import PATTERN_BYTES_MAX
from raftcache.gateway.redis.resp.replies import ReplyError


@pytest.mark.parametrize(
    ("text", "prefix", "is_prefix"),
    [
        (b"*", b"", True),
        (b"user:*", b"user:", True),
        (b"a\\*b*", b"a*b", True),
        (b"user", b"user", False),
        (b"a?*", b"a", False),
        (b"a[bc]*", b"a", False),
        (b"a*b", b"a", False),
    ],
)
def test_a_pattern_knows_the_prefix_of_its_matches(text, prefix, is_prefix):
    assert (Pattern(text).prefix, Pattern(text).is_prefix) == (prefix, is_prefix)


def test_a_pattern_with_many_stars_does_not_backtrack():
    assert not Pattern(b"a*" * 300 + b"b").matches(b"a" * 1_000)


def test_a_pattern_has_a_maximum_length():
    assert Pattern(b"*" * PATTERN_BYTES_MAX).matches(b"a")
    with pytest.raises(ReplyError, match="at most 4096 bytes"):
        Pattern(b"*" * (PATTERN_BYTES_MAX + 1))


def test_the_oldest_unused_cursor_is_dropped():
    cursors = Cursors()
    numbers = [cursors.add(b"%d" % number) for number in range(CURSORS_MAX + 1)]

    assert all(0 < number < 2**53 for number in numbers)
    assert [cursors.use(numbers[1]), cursors.use(numbers[1])] == [b"1", b"1"]
    with pytest.raises(ReplyError, match="invalid cursor"):
        cursors.use(numbers[0])


def test_a_long_scan_does_not_displace_the_cursor_of_a_slow_one():
    cursors = Cursors()
    slow, first = cursors.add(b"slow"), cursors.add(b"first")
    cursors.use(first)
    for _ in range(CURSORS_MAX):
        cursors.use(cursors.add(b"fast"))

    assert cursors.use(slow) == b"slow"
    with pytest.raises(ReplyError, match="invalid cursor"):
        cursors.use(first)


def test_the_unix_time_of_a_deadline_changes_only_if_the_clocks_drift(monkeypatch):
    shared = databases.DatabaseContext(1)

    def converted(now_ms, ttl_ms):
        monkeypatch.setattr(databases, "unix_ms", lambda: now_ms)
        return shared.to_unix_ms(9_000, ttl_ms)

    assert converted(1_000_000, 5_000) == converted(1_001_020, 4_000) == 1_005_000
    assert converted(1_060_000, 3_000) == 1_063_000


@pytest.mark.parametrize(
    ("error", "writes", "start", "outcome"),
    [
        (errors.NoLeader("x"), True, b"UNAVAILABLE ", b"was not applied"),
        (errors.Unreachable("x"), True, b"UNAVAILABLE ", b"was not applied"),
        (errors.Timeout("x"), False, b"UNAVAILABLE ", b"nothing was read"),
        (errors.Timeout("x"), True, b"UNCERTAIN ", b"may have been applied"),
        (errors.SessionExpired("x"), True, b"UNCERTAIN ", b"may have been applied"),
        (errors.OutcomeUnknown("x", applied="yes"), True, b"UNCERTAIN ", b"was applied"),
        (errors.OverQuota("x"), True, b"OOM ", b"maxmemory"),
        (errors.NoSpace("the disk is full"), True, b"ERR ", b"the disk is full"),
    ],
)
def test_an_error_says_whether_a_write_may_have_happened(error, writes, start, outcome):
    text = reply_of(error, writes=writes).text

    assert text.startswith(start)
    assert outcome in text


ARGUMENTS = {
    b"BITFIELD_RO": b"k GET u8 0",
    b"BLMOVE": b"k j LEFT LEFT 0",
    b"BLMPOP": b"0 1 k LEFT",
    b"BZMPOP": b"0 1 k MIN",
    b"GETEX": b"k PERSIST",
    b"LINSERT": b"k AFTER a b",
    b"LMOVE": b"k j LEFT LEFT",
    b"LMPOP": b"1 k LEFT",
    b"MEMORY": b"USAGE k",
    b"SCAN": b"0",
    b"XADD": b"k * a b",
    b"XAUTOCLAIM": b"k g c 0 0",
    b"XCLAIM": b"k g c 0 1",
    b"XGROUP": b"CREATE k g 0",
    b"XINFO": b"GROUPS k",
    b"XREAD": b"STREAMS k 0",
    b"XREADGROUP": b"GROUP g c STREAMS k >",
    b"XTRIM": b"k MAXLEN 0",
    b"ZMPOP": b"1 k MIN",
    **dict.fromkeys([b"ZLEXCOUNT", b"ZRANGEBYLEX", b"ZREMRANGEBYLEX", b"ZREVRANGEBYLEX"], b"k - +"),
}
"""For the commands that refuse numbers as arguments."""


@pytest.mark.parametrize("name", [name for name, command in COMMANDS.items() if command.plan])
def test_a_command_needs_the_role_write_exactly_if_it_can_change_keys(name):
    command = COMMANDS[name]
    plain = [b"1", b"2", b"3"][: abs(command.arity) - 1]
    arguments = [name, *(ARGUMENTS[name].split() if name in ARGUMENTS else plain)]

    plan = command.plan(databases.Database(0, databases.DatabaseContext(100)), arguments)

    assert plan.writes == command.writes
    if plan.writes:
        with pytest.raises(ReplyError, match="NOPERM"):
            command_of(arguments, may_write=False)
    else:
        assert command_of(arguments, may_write=False) is command


@pytest.mark.parametrize("row", COMMANDS.values(), ids=lambda row: row.name)
def test_each_row_has_what_its_way_of_execution_needs(row):
    if row.execution is Execution.SERVER:
        assert row.name in REPLIES
    elif row.compute is not None or row.name.startswith("eval"):
        assert row.execution is Execution.SCRIPT
    else:
        assert (row.plan is None) == (row.execution in (Execution.SESSION, Execution.SCRIPT_CACHE))
    assert row.needs is None or row.needs in PREREQUISITES
