"""A leader that was paused must not act on its outdated state when it resumes."""

from collections.abc import Iterator
from functools import partial

import pytest

from tests.support.nodes import Nodes, exchange, receive_reply, send_request
from tests.support.waiting import wait_until

from .recording import Load

pytestmark = pytest.mark.processes

PAUSES = 2
READ = {"op": "get", "key": "watched"}
READS = 50
SHORT_S = 1.0
"""A write to the paused leader waits for its whole timeout."""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with Nodes(tmp_path_factory.mktemp("pause"), linked=True) as nodes:
        nodes.start()
        yield nodes


def test_nodes_of_one_host_use_read_leases_by_default(nodes: Nodes) -> None:
    """So the other tests pause a leader that holds a lease."""

    def uses_leases() -> bool:
        status = nodes.status(nodes.wait_ready()) or {}
        return status.get("read_lease") == {"enabled": True, "reason": ""}

    wait_until(uses_leases, "the leader uses read leases")


@pytest.mark.parametrize("link", ["alive", "dead"])
def test_a_resumed_leader_serves_no_stale_read(nodes: Nodes, link: str) -> None:
    """The reads wait in its sockets, and it still believes that it leads when it resumes.

    With a dead link, no message of its successor arrives that would correct this.
    """
    paused = nodes.wait_ready()
    nodes.done(paused, "set", key="watched", value="old")
    with nodes.dealer(nodes[paused].client_endpoint) as dealer:
        wait_until(lambda: exchange(dealer, **READ).get("value") == b"old", "it reads what it has")
        if link == "dead":
            nodes.links[paused].cut()
        nodes[paused].pause()
        leader = nodes.leader(but=paused)
        nodes.done(leader, "set", key="watched", value="new")
        for number in range(READS):
            send_request(dealer, **READ, id=number, forward=number % 2 == 0, timeout_ms=500)

        nodes[paused].resume()

        replies = [receive_reply(dealer) for _ in range(READS)]
    nodes.links[paused].mend()
    values = {reply["value"] for reply in replies if reply["ok"]}
    errors = {reply["error"] for reply in replies if not reply["ok"]}
    assert values <= {b"new"}
    assert errors <= {"not_leader", "no_leader", "timeout"}


def test_a_write_that_a_resumed_leader_takes_is_done_once_or_not_at_all(nodes: Nodes) -> None:
    paused = nodes.wait_ready()
    with nodes.dealer(nodes[paused].client_endpoint) as dealer:
        exchange(dealer, **READ)
        nodes[paused].pause()
        leader = nodes.leader(but=paused)
        first = nodes.done(leader, "incr", key="stalled")
        for number in range(READS):
            send_request(dealer, op="incr", id=number, key="stalled")

        nodes[paused].resume()

        replies = [receive_reply(dealer) for _ in range(READS)]
    nodes.wait_ready()
    counted = [reply["value"] for reply in replies if reply["ok"]]
    unknown = [reply for reply in replies if not reply["ok"] and reply["applied"] == "unknown"]
    assert len(set(counted)) == len(counted)
    assert first["value"] not in counted
    final = nodes.done(leader, "get", key="stalled")
    assert 1 + len(counted) <= int(final["value"]) <= 1 + len(counted) + len(unknown)


def test_proposals_of_a_deposed_leader_fail_when_it_resumes(
    nodes: Nodes,
) -> None:
    """The new leader overwrites the entries. The replies must not wait for their deadline.

    Requests that the old leader had not read yet are forwarded, and succeed.
    """
    leader = nodes.wait_ready()
    followers = nodes.followers()
    with nodes.dealer(nodes[leader].client_endpoint) as dealer:
        exchange(dealer, **READ)
        for name in followers:  # A paused one would get the entries when it resumes.
            nodes[name].kill()
        for number in range(READS):
            send_request(dealer, op="incr", id=number, key="replaced", timeout_ms=60_000)
        wait_until(lambda: _has_proposed(nodes, leader), f"{leader} has taken them to its log")
        status = nodes.status(leader)
        is_proposed = status["last_index"] > status["commit"]  # unless it stepped down at once
        nodes[leader].pause()
        for name in followers:
            nodes[name].start()
        new_leader = nodes.leader(but=leader)
        for number in range(READS):
            nodes.done(new_leader, "set", key="watched", value=f"in their place {number}")

        nodes[leader].resume()

        replies = [receive_reply(dealer) for _ in range(READS)]
    succeeded = [reply["id"] for reply in replies if reply["ok"]]
    assert not (is_proposed and 0 in succeeded)
    final = nodes.done(new_leader, "get", key="replaced")
    assert int(final.get("value") or 0) == len(succeeded)


def test_pauses_of_the_leader_under_load_lose_nothing(nodes: Nodes) -> None:
    with Load(nodes.endpoints, "paused", timeout_s=SHORT_S) as load:
        for _ in range(PAUSES):
            paused = nodes.wait_ready()
            load.wait_for_success()

            nodes[paused].pause()
            leader = nodes.leader(but=paused)
            load.wait_for_success()
            nodes[paused].resume()

            wait_until(partial(_follows, nodes, paused), f"{paused} follows {leader}")
    load.verify()
    nodes.assert_equal_hashes()
    nodes.assert_no_defects()


def test_paused_follower_causes_no_election(nodes: Nodes) -> None:
    wait_until(lambda: _keeps_its_term_without_a_follower(nodes), "a pause that costs no election")


def _keeps_its_term_without_a_follower(nodes: Nodes) -> bool:
    """Pause and resume a follower. A busy host may hold an election for other reasons."""
    leader = nodes.wait_ready()
    before = nodes.status(leader)
    follower = nodes.followers()[0]
    nodes[follower].pause()
    try:
        nodes.done(leader, "set", key="watched", value="without it")
    finally:
        nodes[follower].resume()
    nodes.wait_ready()
    after = nodes.status(leader)
    if before is None or after is None:
        return False
    return (after["role"], after["term"]) == ("leader", before["term"])


def _has_proposed(nodes: Nodes, name: str) -> bool:
    status = nodes.status(name)
    assert status is not None
    return bool(status["last_index"] > status["commit"]) or status["role"] != "leader"


def _follows(nodes: Nodes, name: str) -> bool:
    status = nodes.status(name)
    return status is not None and status["role"] == "follower" and status["caught_up"]
