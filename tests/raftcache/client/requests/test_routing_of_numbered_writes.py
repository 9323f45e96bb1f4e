"""The routing of numbered writes, which are repeated until they are answered."""

import contextlib
import random
from typing import Any

import pytest

from raftcache.client.requests.response_times import ResponseTimes, RoutingLimits
from raftcache.client.requests.routing import (
    Action,
    ConnectionLost,
    ErrorReply,
    Kind,
    NoAnswer,
    OkReply,
    Pause,
    RoutedCall,
    Send,
)
from raftcache.errors import (
    Conflict,
    DefiniteError,
    InternalError,
    NoLeader,
    NoSpace,
    OutcomeUnknown,
    RequestError,
    SessionExpired,
    StaleSeq,
    Timeout,
    TooLarge,
    Unreachable,
)
from tests.support.effort import scaled

from .world import DEADLINE_MS, DIES, DOWN, PAUSED, A, B, C, World, endpoints, no, ok

ELECTION_TIMEOUT_MS = 300


@pytest.mark.parametrize(
    "outcome",
    [DIES, DOWN, PAUSED, no("timeout"), no("no_leader"), no("overloaded", applied="unknown")],
)
def test_unanswered_write_is_retried_at_another_node(outcome):
    world = World(leader=A).at(A, outcome).at(B, ok(B)).at(C, ok(B))

    assert world.run(Kind.ONCE) in {B, C}


@pytest.mark.parametrize("kind", [Kind.READ, Kind.ONCE])
def test_a_paused_leader_is_left_in_under_one_election_timeout(kind):
    world = World(leader=A).at(A, PAUSED).at(B, ok(B)).at(C, ok(B))

    world.run(kind)

    assert world.log == [(0, A), (100, B)]
    assert RoutingLimits().silence_ms < ELECTION_TIMEOUT_MS / 2


def test_new_leader_hint_is_followed_at_once():
    given_back = (150.0, no("timeout", C)[1])
    world = World(leader=A).at(A, PAUSED).at(B, given_back).at(C, ok(C))

    assert world.run(Kind.ONCE) == C
    assert world.log == [(0, A), (100, B), (250, C)]


def test_a_late_hint_matters_if_it_names_a_new_leader():
    """Otherwise an overloaded leader would get the request again with each reply of a follower."""
    call = RoutedCall(World(leader=A).routing, Kind.ONCE, DEADLINE_MS)
    for now_ms, endpoint in ((0, A), (100, B), (300, C)):
        assert endpoint_of(call.next_step(now_ms)) == endpoint
        call.settle(now_ms + 100, NoAnswer(), endpoint)
    redirects = []

    for endpoint, leader in ((A, A), (B, A), (B, C), (C, B)):
        call.settle(700, no("timeout", leader)[1], endpoint)
        redirects.append(call.is_redirected)

    assert redirects == [False, False, False, True]


@pytest.mark.parametrize("code", ["over_quota", "no_space"])
def test_a_slow_refusal_for_lack_of_room_pauses_for_each_unanswered_attempt(code):
    call = RoutedCall(World(leader=A).routing, Kind.ONCE, 60_000)
    for now_ms, endpoint in ((0, A), (100, B), (300, C)):
        assert endpoint_of(call.next_step(now_ms)) == endpoint
        call.settle(now_ms + 100, NoAnswer(), endpoint)

    call.settle(2_000, no(code, A)[1], A)
    assert call.next_step(2_000) == Pause(2_000 + 2 * 2_000)

    call.settle(2_100, no(code)[1], B)  # A further refusal does not shorten the pause.
    assert call.next_step(2_100) == Pause(6_000)

    with pytest.raises(DefiniteError, match=code):
        call.settle(2_200, no(code)[1], C)


def test_reply_to_an_earlier_attempt_settles_the_call():
    world = World(leader=A)
    call = RoutedCall(world.routing, Kind.ONCE, DEADLINE_MS)
    call.next_step(0)
    call.settle(100, NoAnswer(), A)
    call.next_step(100)

    assert call.settle(120, ok(A)[1], A)


def test_admission_error_after_an_unknown_attempt_is_retried():
    """The first attempt may have taken effect, even if the second finds the disk full."""
    world = (
        World(leader=A).at(A, DIES).at(B, no("no_space", B), no("no_space", B), ok(B)).at(C, DOWN)
    )

    assert world.run(Kind.ONCE) == B


def test_refusal_is_raised_if_no_attempt_is_unknown():
    world = World(leader=A).at(A, no("no_space", A))

    with pytest.raises(NoSpace):
        world.run(Kind.ONCE)


def test_store_error_is_final_even_after_an_unknown_attempt():
    """The session records a conflict, so the second attempt gets the result of the first."""
    world = World(leader=A).at(A, DIES).at(B, no("conflict", B)).at(C, DOWN)

    with pytest.raises(Conflict):
        world.run(Kind.ONCE)


@pytest.mark.parametrize(
    ("code", "error"),
    [("session_expired", SessionExpired), ("stale_seq", StaleSeq), ("internal", InternalError)],
)
def test_non_retryable_error_is_raised_at_once(code, error):
    world = World(leader=A).at(A, no(code, A))

    with pytest.raises(error):
        world.run(Kind.ONCE)

    assert world.log == [(0, A)]


def test_unknown_attempt_keeps_the_outcome_unknown_despite_later_refusals():
    world = World(leader=A).at(A, DIES, no("no_leader")).at(B, no("no_leader")).at(C, DOWN)

    with pytest.raises(Timeout, match="may have been done"):
        world.run(Kind.ONCE)

    assert world.now_ms == DEADLINE_MS


@pytest.mark.parametrize(("outcome", "error"), [(no("no_leader"), NoLeader), (DOWN, Unreachable)])
def test_error_is_definite_if_no_attempt_is_unknown(outcome, error):
    world = World().at(A, outcome).at(B, outcome).at(C, outcome)

    with pytest.raises(error):
        world.run(Kind.ONCE)


@pytest.mark.parametrize("seed", range(scaled(50)))
def test_random_failures_end_by_the_deadline_with_the_right_definiteness(seed):
    chance = random.Random(seed)
    weather = [DOWN, DIES, PAUSED, no("no_leader"), no("not_leader", B), no("timeout")]
    world = World(leader=chance.choice([None, A, B]), seed=seed)
    for endpoint in (A, B, C):
        world.at(endpoint, *(chance.choice(weather) for _ in range(50)), DOWN)

    error = None
    with contextlib.suppress(OutcomeUnknown, DefiniteError):
        try:
            world.run(Kind.ONCE)
        except RequestError as caught:
            error = caught
            raise

    doubt = any(
        isinstance(outcome, ConnectionLost | NoAnswer)
        or (isinstance(outcome, ErrorReply) and outcome.error.applied != "no")
        for outcome in world.outcomes
    )
    assert world.now_ms <= DEADLINE_MS
    assert isinstance(error, OutcomeUnknown if doubt else DefiniteError)
    assert len(world.log) < 300


def test_any_node_read_is_not_routed_to_the_leader():
    world = World(leader=C)
    call = RoutedCall(world.routing, Kind.READ, DEADLINE_MS, any_node=True)

    step = call.next_step(0)

    assert isinstance(step, Send)
    assert step.endpoint == A


# Timeouts of attempts


def test_attempt_timeout_follows_response_times_within_bounds():
    times = ResponseTimes(RoutingLimits())

    assert times.silence_ms == 100
    for _ in range(50):
        times.learn(1)
    assert times.silence_ms == 75
    for _ in range(50):
        times.learn(300)
    assert 300 <= times.silence_ms < 400
    for _ in range(50):
        times.learn(60_000)
    assert times.silence_ms == 2_000


def test_a_busy_cluster_is_given_time_after_its_first_slow_answer():
    times = ResponseTimes(RoutingLimits())

    times.learn(200)

    assert times.silence_ms == 600


def test_retried_request_does_not_update_the_response_time_estimate():
    """The reply may belong to either attempt (Karn's algorithm)."""
    world = World(leader=A).at(A, PAUSED).at(B, ok(B, after_ms=50))

    world.run(Kind.READ)

    assert world.routing.response_times.silence_ms == RoutingLimits().silence_ms


def test_endpoints_are_all_tried_in_turn():
    world = World().at(A, DIES).at(B, DIES).at(C, ok(C))

    world.run(Kind.ONCE)

    assert endpoints(world) == [A, B, C]


def test_refusal_of_every_attempt_makes_the_error_definite():
    """Refusing a large batch may take so long that the client asks another node meanwhile."""
    world = World(leader=A)
    call = RoutedCall(world.routing, Kind.ONCE, DEADLINE_MS)
    for endpoint in (A, B):
        step = call.next_step(world.now_ms)
        assert isinstance(step, Send)
        assert step.endpoint == endpoint
        world.now_ms += 100
        assert not call.settle(world.now_ms, NoAnswer(), endpoint)
    _, refused = no("too_large", A)

    assert not call.settle(world.now_ms, refused, A)
    assert call.in_doubt, "the request to B may still take effect"
    with pytest.raises(TooLarge):
        call.settle(world.now_ms, refused, B)


def test_refusal_of_one_attempt_does_not_resolve_a_lost_attempt():
    world = World(leader=A).at(A, DIES).at(B, no("no_space", A)).at(C, no("no_space", A))

    with pytest.raises(Timeout) as caught:
        world.run(Kind.ONCE)

    assert caught.value.applied == "unknown"


# Slow leaders


def call_of(world: World, fields: dict[str, Any] | None = None) -> RoutedCall:
    call = RoutedCall(world.routing, Kind.ONCE, DEADLINE_MS)
    call.begin(fields or {"key": b"k", "value": b"v"})
    return call


def batch_of(count: int, value_bytes: int = 100) -> dict[str, Any]:
    return {"ops": [{"op": "set", "key": b"k", "value": b"v" * value_bytes}] * count}


def wait_of(call: RoutedCall, now_ms: float = 0) -> float:
    step = call.next_step(now_ms)
    assert isinstance(step, Send)
    return step.answer_by_ms - now_ms


def test_attempt_timeout_grows_with_request_size_and_requests_in_flight():
    usual = RoutingLimits().silence_ms

    assert wait_of(call_of(World(leader=A))) == pytest.approx(usual, abs=0.01)
    assert wait_of(call_of(World(leader=A), batch_of(1_000))) > usual + 200
    assert wait_of(call_of(World(leader=A), {"value": b"v" * 2**20})) > usual + 200
    world = World(leader=A)
    large = call_of(world, batch_of(1_000))
    assert wait_of(call_of(world)) > usual + 200
    large.end()
    assert wait_of(call_of(world)) == pytest.approx(usual, abs=0.01)


def test_large_requests_do_not_raise_the_timeout_of_small_ones():
    world = World(leader=A)
    for _ in range(50):
        call = call_of(world, batch_of(1_000))
        call.next_step(0)
        call.settle(150, OkReply(A), A)
        call.end()

    assert wait_of(call_of(world)) == pytest.approx(RoutingLimits().silence_ms_min, abs=0.01)


def endpoint_of(step: Action) -> str:
    assert isinstance(step, Send)
    return step.endpoint


def silent(world: World, now_ms: float) -> RoutedCall:
    """Return a call that was sent to another node because the leader did not answer in time."""
    call = call_of(world)
    call.next_step(now_ms)
    call.settle(now_ms + 100, NoAnswer(), A)
    assert endpoint_of(call.next_step(now_ms + 100)) != A
    return call


def next_endpoint(world: World, now_ms: float) -> str:
    return endpoint_of(call_of(world).next_step(now_ms))


@pytest.mark.parametrize("answering", [A, B])
def test_the_call_after_a_slow_answer_goes_to_the_leader(answering):
    world = World(leader=A)
    call = silent(world, 0)

    call.settle(150, OkReply(A), answering)

    assert next_endpoint(world, 151) == A


def test_a_leader_that_answers_others_meanwhile_is_only_slow():
    world = World(leader=A)
    slow, other = call_of(world), call_of(world)
    slow.next_step(0)
    other.next_step(1)
    other.settle(50, OkReply(A), A)
    slow.settle(100, NoAnswer(), A)

    assert next_endpoint(world, 101) == A
    assert endpoint_of(slow.next_step(101)) != A


def test_silent_leader_is_avoided():
    world = World(leader=A)
    silent(world, 0)

    assert next_endpoint(world, 101) != A
    assert next_endpoint(world, 100 + RoutingLimits().rest_ms) != A, "nobody is known to lead"


def test_leader_that_only_others_reach_is_avoided_after_several_timeouts():
    world = World(leader=A)
    for turn in range(3):
        assert next_endpoint(world, 1_000 * turn) == A
        silent(world, 1_000 * turn).settle(1_000 * turn + 110, OkReply(A), B)

    assert next_endpoint(world, 2_111) != A
    assert next_endpoint(world, 2_100 + RoutingLimits().rest_ms) == A


def test_leader_that_only_others_reach_is_avoided_by_concurrent_calls():
    """A follower's reply says nothing about the client's connection to the leader."""
    world = World(leader=A)
    calls = [call_of(world) for _ in range(3)]
    for call in calls:
        call.next_step(0)
    for call in calls:
        call.settle(100, NoAnswer(), A)
        call.next_step(100)
        call.settle(101, OkReply(A), B)

    assert next_endpoint(world, 102) != A


def test_late_reply_raises_the_attempt_timeout():
    world = World(leader=A)

    silent(world, 0).settle(300, OkReply(A), A)

    assert wait_of(call_of(world), 300) > 300


def test_failover_wait_does_not_raise_the_attempt_timeout():
    """The next leader that is lost would be noticed later."""
    world = World(leader=A)
    call = call_of(world)
    call.next_step(0)
    call.settle(1, ConnectionLost(), A)
    asked = endpoint_of(call.next_step(1))
    call.settle(101, NoAnswer(), asked)
    call.next_step(101)
    call.settle(300, OkReply(asked), asked)

    assert wait_of(call_of(world), 300) == pytest.approx(RoutingLimits().silence_ms, abs=0.01)


def test_several_attempts_at_the_only_node_end_in_any_order():
    world = World(leader=A)
    world.routing.endpoints = (A,)
    call = call_of(world)
    call.next_step(0)
    call.settle(100, NoAnswer(), A)
    assert call.next_step(350) == call.next_step(350)
    call.settle(360, no("overloaded", A)[1], A)

    assert not call.settle(800, NoAnswer(), A)
    assert call.settle(801, OkReply(A), A)
