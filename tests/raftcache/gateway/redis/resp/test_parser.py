"""The parser gives the same commands however the input is cut, and bounds its memory."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.gateway.redis.limits import (
    ARGUMENT_OVERHEAD_BYTES,
    COMMAND_ARGUMENTS_MAX,
    LINE_BYTES_MAX,
)
from raftcache.gateway.redis.resp.parser import (
    Limits,
    OtherProtocolError,
    Parser,
    ProtocolError,
    short_command,
)
from raftcache.gateway.redis.resp.replies import ReplyError
from tests.support.redis_gateway import command

LIMITS = Limits(4_096, 10_000)
PIECES = st.sampled_from(
    [b"*", b"$", b"\r\n", b"\r", b"\n", b"0", b"1", b"2", b"-", b" ", b'"', b"'", b"\\", b"a"]
)
ARGUMENTS = st.one_of(st.binary(max_size=20), st.lists(PIECES, max_size=8).map(b"".join))
COMMANDS = st.lists(st.lists(ARGUMENTS, min_size=1, max_size=5), max_size=5)
CUTS = st.lists(st.integers(1, 60), min_size=1, max_size=5)


def parse(data, cuts=(1 << 30,), parser=None):
    """Return the commands and errors of input that arrives in pieces of these sizes."""
    parser, found, position = parser or Parser(LIMITS), [], 0
    for size in itertools.cycle(cuts):
        if position >= len(data):
            break
        parser.feed(data[position : position + size])
        position += size
        while True:
            try:
                if (arguments := parser.next_command()) is None:
                    break
                found.append(arguments)
            except ReplyError as error:
                found.append(error.text.decode())
            except ProtocolError as error:
                return [*found, type(error)]
    return found


@given(COMMANDS, st.lists(PIECES, max_size=12), COMMANDS, CUTS)
def test_parsing_many_commands_at_once_changes_no_result(before, pieces, after, cuts):
    parts = [*(command(*words) for words in before), *pieces, *(command(*words) for words in after)]
    data, limits = b"".join(parts), Limits(1 << 20, 1 << 20)
    singly = Parser(limits)
    singly._split = lambda: None

    expected = parse(data, parser=singly)

    assert parse(data, parser=Parser(limits)) == parse(data, cuts, Parser(limits)) == expected


@given(COMMANDS, CUTS)
def test_commands_are_parsed_however_they_are_cut(commands, cuts):
    parser, encoded = Parser(LIMITS), [command(*one) for one in commands]
    assert parse(b"".join(encoded), cuts, parser) == commands
    assert (parser.has_input, parser.buffered_bytes) == (False, 0)
    for one, data in zip(commands, encoded, strict=True):
        assert short_command(data) == (None if b"\r\n" in b" ".join(one) else one)


@given(COMMANDS, st.lists(st.tuples(st.integers(0, 200), st.integers(0, 3), PIECES)), CUTS)
def test_damaged_input_has_the_same_outcome_however_it_is_cut(commands, damages, cuts):
    data = b"".join(command(*one) for one in commands)
    for position, length, piece in damages:
        start = position % (len(data) + 1)
        data = data[:start] + piece + data[start + length :]
    assert parse(data, cuts) == parse(data)
    assert (short := short_command(data)) is None or [short] == parse(data)


@given(st.lists(PIECES | st.binary(max_size=3), min_size=20).map(b"".join), CUTS)
def test_random_bytes_give_commands_or_a_protocol_error(data, cuts):
    for found in parse(data, cuts):
        assert isinstance(found, type | str) or {type(one) for one in found} == {bytes}


def test_every_short_line_with_quotes_gives_words_or_a_protocol_error():
    for letters in itertools.product(b" a\"'\\", repeat=5):
        [found] = parse(b"a" + bytes(letters) + b"\n")
        assert found is ProtocolError or 1 <= len(found) <= 3


def test_an_incomplete_argument_counts_only_with_the_bytes_that_have_arrived():
    parser = Parser(LIMITS)
    parser.feed(b"*1\r\n$4000\r\n")
    for received in (1_000, 2_000, 3_000):
        parser.feed(bytes(1_000))
        assert parser.next_command() is None
        assert parser.buffered_bytes == ARGUMENT_OVERHEAD_BYTES + received


def test_commands_that_wait_in_many_chunks_keep_their_order():
    parser = Parser(LIMITS)
    commands = [[b"SET", b"%d" % number, b"x" * number] for number in range(1_000)]
    data = b"".join(command(*one) for one in commands)
    for start in range(0, len(data), 777):
        parser.feed(data[start : start + 777])
    assert parser.buffered_bytes == len(data)
    assert list(iter(parser.next_command, None)) == commands


@pytest.mark.parametrize("cut", [1, 1_000, 100_000])
def test_an_argument_above_the_limit_is_skipped(cut):
    fitting, large = b"x" * LIMITS.argument_bytes, b"x" * (LIMITS.argument_bytes + 1)
    data = command("SET", large, large, "NX") + command("SET", "a", fitting)
    assert parse(data, [cut]) == [
        "ERR an argument is too large: the limit is 4096 bytes; nothing was changed",
        [b"SET", b"a", fitting],
    ]


def test_a_command_above_the_limit_is_skipped():
    rest = LIMITS.command_bytes - 3 * ARGUMENT_OVERHEAD_BYTES - 8_000
    fitting = [b"x" * 4_000, b"x" * 4_000, b"x" * rest]
    assert parse(command(*fitting[:2], b"x" * (rest + 1)) + command(*fitting)) == [
        "ERR the command is too large: the limit is 10000 bytes; nothing was changed",
        fitting,
    ]


@pytest.mark.parametrize(("more", "refusals"), [(0, 0), (1, 1)])
def test_the_number_of_arguments_is_limited(more, refusals):
    parser = Parser(Limits(1, 2**40))
    assert len(parse(b"*%d\r\n" % (COMMAND_ARGUMENTS_MAX + more), parser=parser)) == refusals


@pytest.mark.parametrize("head", [b"*1\r\n$500000000\r\n", b"*2000000000\r\n$500000000\r\n"])
def test_oversized_input_is_refused_at_its_header_and_not_kept(head):
    parser = Parser(LIMITS)
    [refusal] = parse(head, parser=parser)
    assert "too large" in refusal
    assert parse(bytes(1_000_000), [50_000], parser) == []
    assert parser.buffered_bytes == 0


def test_a_line_has_a_limit():
    assert parse(b"x" * LINE_BYTES_MAX + b"\n") == [[b"x" * LINE_BYTES_MAX]]
    assert parse(b"x" * (LINE_BYTES_MAX + 1), [1_000]) == [ProtocolError]


@pytest.mark.parametrize(
    "start",
    [
        *(b"POST / HTTP/1.1", b"GET /a?b HTTP/1.0", b"OPTIONS * HTTP/1.1", b"PRI * HTTP/2.0"),
        *(b"GET http://a/ HTTP/1.1", b"host: a", b"\x16\x03\x01\x02\x00"),
    ],
)
def test_http_and_tls_end_the_input(start):
    assert parse(start + b"\r\nSET a 1\r\n", [3]) == [OtherProtocolError]


def test_values_may_look_like_http():
    arguments = [b"SET", b"Host:", b"POST / HTTP/1.1\r\nHost: a\r\n"]
    assert parse(command(*arguments) + b"SET version HTTP/1.1\n") == [
        arguments,
        [b"SET", b"version", b"HTTP/1.1"],
    ]
