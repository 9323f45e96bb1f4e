"""The checker's model of collections, and its search."""

import random
from itertools import permutations

import pytest
import redis

from orchestrator.verification.chaos.collection_commands import WHOLE_READS, draw_command
from orchestrator.verification.checker.check import judge
from orchestrator.verification.checker.collection_model import (
    ANY_REPLY,
    COMMANDS,
    MISSING,
    next_states,
)
from orchestrator.verification.checker.history import Header, History
from orchestrator.verification.checker.linearizability import Budget, Verdict, check
from tests.support.effort import scaled
from tests.support.redis_gateway import redis_server

from .builders import op


def command(text, call, end, reply=None, **outcome):
    words = tuple(text.split())
    kind = "collection" if COMMANDS[words[0]].writes else "collection_read"
    return op("c", kind, call, end, command=words, reply=reply, **outcome)


@pytest.mark.processes
def test_model_gives_the_replies_of_redis_and_no_others(tmp_path):
    chance = random.Random(1)
    used = set()
    with redis_server(tmp_path) as port:
        connection = redis.Connection("127.0.0.1", port, protocol=2, decode_responses=True)
        for type_name in WHOLE_READS:
            state = MISSING
            for number in range(scaled(500)):
                name, *arguments = words = draw_command(chance, type_name, f"v{number}")
                connection.send_command(name, type_name, *arguments)
                reply = connection.read_response()

                assert not list(next_states(state, words, ["wrong"]))
                [state] = next_states(state, words, reply)
                used.add(name)
        connection.disconnect()

    assert used == set(COMMANDS)


@pytest.mark.parametrize(
    ("first", "replies", "verdict"),
    [
        ({"reply": 1}, ["a", None], Verdict.VALID),
        ({"reply": 1}, ["a", "a"], Verdict.INVALID),
        ({"reply": 1}, [None, "a"], Verdict.INVALID),
        ({"reply": 2}, ["a", None], Verdict.INVALID),
        ({"unknown": True}, [None, "a"], Verdict.VALID),
        ({"unknown": True}, [None, None], Verdict.VALID),
        ({"unknown": True}, ["a", "a"], Verdict.INVALID),
        ({"error": "unreachable"}, [None, "a"], Verdict.INVALID),
    ],
)
def test_an_element_is_popped_once_and_only_if_it_may_have_been_pushed(first, replies, verdict):
    pops = [command("lpop", call, call + 1, replies[call // 4]) for call in (2, 4)]

    assert check([command("rpush a", 0, 1, **first), *pops]).verdict is verdict


def test_violation_names_the_impossible_reply():
    history = (command("hset a 1", 0, 1, 1), command("hget a", 2, 3))

    [violation] = judge(History(Header(), history)).violations

    assert violation.contradiction.operations == history[1:]
    assert violation.sentence.startswith("hget k a by c at 0.002 s returned nothing, which no")


def test_verdict_is_unknown_without_a_budget_or_beside_strings():
    history = [command("sadd a", 0, 1, 1), command("spop", 2, 3, "a")]

    assert check(history, Budget(nodes=1)).verdict is Verdict.UNKNOWN
    assert check([*history, op("c", "get -", 4, 5)]).verdict is Verdict.UNKNOWN


def drawn_history(chance, type_name, length, unknown_share):
    """Return a valid history of overlapping commands."""
    state = MISSING
    history = []
    for number in range(length):
        words = draw_command(chance, type_name, f"v{number}")
        times = (10 * number - chance.randrange(30), 10 * number + chance.randrange(30))
        is_unknown = chance.random() < unknown_share
        elements = list(state[1]) if type_name == "list" else dict(state[1])
        arguments = [chance.choice(list(elements) or [None])] if words == ("spop",) else words[1:]
        reply = COMMANDS[words[0]].run(elements, *arguments)
        if not is_unknown or chance.random() < 0.5:
            [state] = next_states(state, words, reply)
        history.append(command(" ".join(words), *times, reply, unknown=is_unknown))
    return history


def is_explained(order):
    states = {MISSING}
    for position, operation in enumerate(order):
        answered = [later for later in order[position:] if later.outcome == "ok"]
        if any(later.return_ns < operation.call_ns for later in answered):
            return False
        is_known = operation.outcome == "ok"
        reply = operation.result.reply if is_known else ANY_REPLY
        after = {new for old in states for new in next_states(old, operation.args.command, reply)}
        states = after if is_known else after | states
    return bool(states)


@pytest.mark.parametrize("type_name", WHOLE_READS)
def test_search_agrees_with_trying_every_order(type_name):
    chance = random.Random(type_name)
    verdicts = set()
    for _ in range(scaled(60)):
        history = chance.sample(drawn_history(chance, type_name, 7, 0.2), 5)
        is_valid = check(history).verdict is Verdict.VALID

        assert is_valid == any(map(is_explained, permutations(history)))
        verdicts.add(is_valid)

    assert verdicts == {True, False}


@pytest.mark.parametrize("type_name", WHOLE_READS)
def test_long_history_with_unknown_outcomes_needs_few_nodes(type_name):
    history = drawn_history(random.Random(1), type_name, 1_000, 0.02)

    assert check(history, Budget(nodes=30_000)).verdict is Verdict.VALID
