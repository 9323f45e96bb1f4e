"""A retry of a request whose entry is not yet applied waits for that entry."""

from typing import Any

import msgspec
import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.calls import SimulatedCall
from raftcache.node.requests import decoder as repeated
from raftcache.settings import Limits
from raftcache.store.state.sessions import WINDOW
from tests.support.simulated_nodes import counter, isolate, lose, open_session, ready

BATCH: dict[str, Any] = {
    "op": "batch",
    "ack": 0,
    "ops": [{"op": "incr", "key": b"hits", "seq": seq} for seq in (1, 2, 3)],
}
MIXED: dict[str, Any] = {**BATCH, "ops": [*BATCH["ops"], {"op": "get", "key": b"hits"}]}
SINGLE: dict[str, Any] = {"op": "incr", "key": b"hits", "seq": 1, "ack": 0}


def held(cluster: SimulatedCluster) -> None:
    """Prevent entries from being committed."""
    lose(cluster, lambda _source, _target, frame: any_entries(frame.messages))


def any_entries(messages: list[Any]) -> bool:
    return any(getattr(message, "entries", ()) for message in messages)


def last_index(cluster: SimulatedCluster, name: str) -> int:
    return cluster.process(name).server.raft.state.log.last_index


def send(cluster: SimulatedCluster, node: str, request: dict[str, Any]) -> SimulatedCall:
    """Send a request, and wait until it has reached the leader."""
    call = cluster.request(node, **{"timeout_ms": 60_000, **request})
    cluster.run_ms(20)
    return call


@pytest.mark.parametrize("request_", [BATCH, MIXED, SINGLE])
def test_repeated_request_shares_one_entry_and_gets_the_same_reply(
    request_: dict[str, Any],
) -> None:
    cluster, leader, others = ready()
    request_ = {**request_, "session": open_session(cluster, leader)}
    held(cluster)
    before = last_index(cluster, leader)

    calls = [send(cluster, leader, {**request_, "timeout_ms": 30})]
    calls += [send(cluster, node, request_) for node in (leader, *others)]
    assert last_index(cluster, leader) == before + 1
    cluster.run_ms(40)
    cluster.heal()
    cluster.run_until(lambda: all(call.done for call in calls))

    assert calls[0].outcome == "timeout/unknown"
    fields = "results" if "ops" in request_ else "value"
    assert [call.outcome for call in calls[1:]] == ["ok"] * 3
    assert calls[1].reply[fields] == calls[2].reply[fields] == calls[3].reply[fields]
    assert counter(cluster, leader) == (b"3" if "ops" in request_ else b"1")


def test_requests_that_come_at_one_moment_are_one_entry() -> None:
    cluster, leader, _ = ready()
    request = {**BATCH, "session": open_session(cluster, leader)}
    cluster.pause(leader)
    calls = [cluster.request(leader, **request) for _ in range(4)]
    cluster.run_ms(20)
    proposed = []
    raft = cluster.process(leader).server.raft
    propose = raft.propose
    raft.propose = lambda data: (proposed.append(data), propose(data))[1]
    cluster.resume(leader)
    cluster.run_until(lambda: all(call.done for call in calls))

    assert len(proposed) == 1
    assert len(proposed[0]) < 2 * len(str(request["ops"]))
    assert [call.reply["results"] for call in calls] == [calls[0].reply["results"]] * 4
    assert counter(cluster, leader) == b"3"


@pytest.mark.parametrize(
    "other",
    [
        {"ack": 1, "ops": BATCH["ops"][1:]},
        {"ops": [*BATCH["ops"][:2], {"op": "incr", "key": b"other", "seq": 3}]},
        {"ops": BATCH["ops"][:2]},
        {"ops": [*BATCH["ops"], {"op": "incr", "key": b"unnumbered"}]},
    ],
)
def test_another_request_has_an_entry_of_its_own(other: dict[str, Any]) -> None:
    cluster, leader, _ = ready()
    request = {**BATCH, "session": open_session(cluster, leader)}
    held(cluster)
    before = last_index(cluster, leader)

    calls = [send(cluster, leader, request), send(cluster, leader, {**request, **other})]

    assert last_index(cluster, leader) == before + 2
    cluster.heal()
    cluster.run_until(lambda: all(call.done for call in calls))
    assert counter(cluster, leader) == b"3"


def test_writes_without_numbers_are_done_as_often_as_they_come() -> None:
    cluster, leader, _ = ready()
    unnumbered = [{"op": "incr", "key": b"hits"}] * 2
    held(cluster)

    calls = [send(cluster, leader, {"op": "batch", "ops": unnumbered}) for _ in range(2)]
    cluster.heal()
    cluster.run_until(lambda: all(call.done for call in calls))

    assert counter(cluster, leader) == b"4"


def test_a_repeated_request_is_unknown_when_the_leadership_is_lost_and_is_done_once() -> None:
    cluster, leader, others = ready()
    request = {**BATCH, "session": open_session(cluster, leader)}
    held(cluster)
    calls = [send(cluster, leader, request) for _ in range(3)]
    cluster.heal()
    isolate(cluster, leader)
    cluster.run_until(lambda: cluster.leader() in others)
    first = send(cluster, others[0], request)
    cluster.heal()
    cluster.run_until(lambda: first.done and all(call.done for call in calls))

    assert [call.outcome for call in calls] == ["timeout/unknown"] * 3
    again = cluster.ask(leader, **request)

    assert again["results"] == first.reply["results"]
    assert counter(cluster, leader) == b"3"


def test_a_batch_that_is_applied_is_answered_again_without_an_entry() -> None:
    """Most repetitions reach an overloaded node after the original was applied."""
    cluster, leader, others = ready()
    request = {**BATCH, "session": open_session(cluster, leader)}
    first = cluster.ask(leader, **request)
    before = last_index(cluster, leader)

    again = [cluster.ask(node, **request) for node in (leader, *others)]

    assert [reply["results"] for reply in again] == [first["results"]] * 3
    assert last_index(cluster, leader) == before
    assert counter(cluster, leader) == b"3"


def test_a_large_request_is_decoded_once(monkeypatch: pytest.MonkeyPatch) -> None:
    decoded = []
    monkeypatch.setattr(
        repeated, "decode_request", lambda frame, *_: decoded.append(frame) or frame
    )
    monkeypatch.setattr(repeated, "REMEMBERED_BYTES_MAX", 5_000)
    decoder = repeated.RequestDecoder(Limits())
    first, *others = frames = [bytes([number]) * 2_000 for number in range(3)]

    assert decoder.decode(first) == decoder.decode(bytes(bytearray(first))) == first
    assert decoded == [first]
    for frame in others:
        decoder.decode(frame)
    decoder.decode(first)
    assert decoded == [*frames, first]


def test_only_numbered_requests_may_be_dropped_when_they_come_again() -> None:
    decoder = repeated.RequestDecoder(Limits())
    ops = [{"op": "set", "key": b"log", "value": bytes(2_000)}]
    numbered = {"op": "batch", "session": 1, "ack": 0, "ops": [{**ops[0], "seq": 1}]}
    frames = [msgspec.msgpack.encode(each) for each in (numbered, {"op": "batch", "ops": ops})]

    assert not decoder.is_numbered(frames[0])
    for frame in frames:
        decoder.decode(frame)
    assert [decoder.is_numbered(frame) for frame in frames] == [True, False]


def test_copies_of_a_refused_request_may_not_be_dropped() -> None:
    """Its client sends it again at once, and would wait for a reply in vain."""
    cluster, leader, others = ready()
    request = {**BATCH, "session": open_session(cluster, leader), "timeout_ms": 9_999}
    request["ops"] = [*BATCH["ops"], {"op": "set", "key": b"k", "value": bytes(2_000), "seq": 9}]
    seen: dict[str, list[bytes]] = {}
    for node in (leader, others[0]):
        server = cluster.process(node).server
        seen[node] = []
        decode = server._decoder.decode
        server._decoder.decode = lambda frame, node=node, decode=decode: (
            seen[node].append(frame) or decode(frame)
        )

    assert cluster.ask(leader, **request)["ok"]
    refused = cluster.ask(others[0], **request, forward=False)

    assert refused["error"] == "not_leader"
    assert cluster.process(leader).server._decoder.is_numbered(seen[leader][0])
    assert not cluster.process(others[0]).server._decoder.is_numbered(seen[others[0]][0])


def test_the_requests_of_hundreds_of_clients_are_decoded_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    decoded = []
    monkeypatch.setattr(
        repeated, "decode_request", lambda frame, *_: decoded.append(frame) or frame
    )
    decoder = repeated.RequestDecoder(Limits())
    frames = [client.to_bytes(2, "big") * 7_000 for client in range(500)]

    for frame in frames * 3:
        decoder.decode(frame)

    assert len(decoded) == 500


def test_temporary_refusal_is_not_cached() -> None:
    """The window of sequence numbers was full, and has room when the request comes again."""
    cluster, leader, _ = ready()
    session = open_session(cluster, leader)
    late = {**BATCH, "session": session}
    late["ops"] = [{"op": "incr", "key": b"hits", "seq": WINDOW + seq} for seq in (1, 2, 3)]

    refused = cluster.ask(leader, **late)
    assert {one["error"] for one in refused["results"]} == {"window_full"}
    cluster.ask(leader, op="incr", key=b"other", seq=WINDOW, ack=WINDOW - 1, session=session)
    again = cluster.ask(leader, **late)

    assert [one["value"] for one in again["results"]] == [1, 2, 3]


def test_a_batch_whose_result_the_leader_has_forgotten_is_still_applied_once(monkeypatch) -> None:
    monkeypatch.setattr("raftcache.node.retransmissions.writes.REMEMBERED_WRITES_MAX", 3)
    cluster, leader, _ = ready()
    older, newer = ({**BATCH, "session": open_session(cluster, leader)} for _ in range(2))
    results = [cluster.ask(leader, **request)["results"] for request in (older, newer)]
    before = last_index(cluster, leader)

    assert cluster.ask(leader, **newer)["results"] == results[1]
    assert last_index(cluster, leader) == before
    assert cluster.ask(leader, **older)["results"] == results[0]
    assert last_index(cluster, leader) == before + 1
    assert counter(cluster, leader) == b"6"
