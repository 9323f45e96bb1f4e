"""A client that can't connect to the leader stays with a follower, and returns later."""

import pytest

from raftcache.client.requests.routing import Kind, NotSent, Routing

from .world import PAUSED, A, B, C, World, endpoints, ok

NO_CONNECTION = (0, NotSent("no connection in time", is_pending=True))


def connect_waits(world: World) -> list[float]:
    """Return for how long each attempt at the leader was willing to wait for a connection."""
    sends = zip(world.log, world.sends, strict=True)
    return [round(send.connect_by_ms) - at_ms for (at_ms, to), send in sends if to == A]


def call_for(world: World, duration_ms: float) -> list[str]:
    """Make a call every 50 ms; return who answered."""
    answered, end_ms = [], world.now_ms + duration_ms
    while world.now_ms < end_ms:
        answered.append(world.run(Kind.ONCE))
        world.now_ms += 50
    return answered


@pytest.mark.parametrize("first", [[], [PAUSED]], ids=["never connected", "was connected"])
@pytest.mark.parametrize("given", [(A, B, C), (B, C)], ids=["given", "not given"])
def test_only_one_call_waits_for_the_connection_and_the_client_returns(first, given):
    world = World(leader=A).at(A, *first, NO_CONNECTION).at(B, ok(A)).at(C, ok(A))
    world.routing.replace_endpoints(given)

    assert set(call_for(world, 20_000)) == {B}
    waits = connect_waits(world)[len(first) :]
    assert waits[0] > 0
    assert set(waits[1:]) == {0}

    world.at(A, ok(A))
    call_for(world, 1_100)
    assert set(call_for(world, 200)) == {A}
    assert connect_waits(world)[-1] > 0


def test_calls_between_the_attempts_take_the_fast_path():
    world = World(leader=A).at(A, PAUSED, NO_CONNECTION).at(B, ok(A)).at(C, ok(A))
    call_for(world, 1_000)
    world.now_ms += 100
    world.run(Kind.READ)

    assert world.routing.steady_endpoint(world.now_ms, any_node=False) == B


def test_other_threads_do_not_wait_for_the_connection():
    world = World(leader=A).at(A, NO_CONNECTION).at(B, ok(A)).at(C, ok(A))
    world.run(Kind.READ)
    world.routing = Routing(world.routing.endpoints, leader=A)

    world.run(Kind.READ)

    assert connect_waits(world)[1:] == [0]


def test_request_about_the_leader_itself_waits_for_the_connection():
    world = World(leader=A).at(A, NO_CONNECTION, ok(A)).at(B, ok(A)).at(C, ok(A))
    world.run(Kind.READ)

    world.run(Kind.READ, pinned=A)

    assert connect_waits(world)[-1] > 0


def test_leader_that_was_only_busy_is_asked_again_at_once():
    world = World(leader=A).at(A, PAUSED, ok(A)).at(B, ok(A)).at(C, ok(A))

    call_for(world, 200)

    assert endpoints(world) == [A, B, A]
    assert all(connect_waits(world))
