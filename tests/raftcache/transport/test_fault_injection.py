"""Fault rules, applied to frames in virtual time."""

import random
from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from raftcache.protocol.fault_rules import (
    CLIENTS,
    KINDS,
    PROBE,
    RULES_MAX,
    FaultRule,
    kind_named,
    rules_of,
)
from raftcache.protocol.join import JoinAnswer, JoinRequest, encode_join_frame
from raftcache.protocol.peer import (
    Answer,
    ForwardedRequest,
    PeerFrame,
    SnapshotAck,
    SnapshotChunk,
    decode_peer_frame,
    encode_peer_frame,
)
from raftcache.protocol.refusals import FieldError
from raftcache.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    RequestVote,
)
from raftcache.transport import fault_injection as module
from raftcache.transport.fault_injection import LinkFaults

HERE, PEER, OTHER = "n1#1", "n2#1", "n3#1"


class World:
    """The faults of one node, and the time."""

    def __init__(self, *rules: FaultRule, seed: int = 1) -> None:
        self.now_ms = 1_000.0
        self.faults = LinkFaults(random.Random(seed), lambda: self.now_ms)
        self.faults.replace(rules)

    def send(self, frame: bytes, peer: str = PEER, *, bulk: bool = False) -> list[bytes]:
        return self.faults.outgoing(peer, frame, bulk=bulk)

    def is_active(self) -> bool:
        return self.faults.active

    def after(self, ms: float) -> list[bytes]:
        """Let time pass; return what is due then."""
        self.now_ms += ms
        return [held.frame for held in self.faults.due()]


def rule(direction: Any = "out", **what: Any) -> FaultRule:
    return FaultRule(**{"peer": "n2", "direction": direction, **what})


def frame(*messages: Any, source: str = HERE, target: str = PEER, **items: Any) -> bytes:
    return encode_peer_frame(PeerFrame("c", source, target, list(messages), **items))


def heartbeat(term: int = 1) -> AppendEntries:
    return AppendEntries(HERE, PEER, term, 0, 0, (), 0)


def ack() -> AppendEntriesResponse:
    return AppendEntriesResponse(HERE, PEER, 1, success=True, prev_log_index=0, match_index=0)


def numbered(count: int) -> list[bytes]:
    return [frame(heartbeat(number)) for number in range(1, count + 1)]


def terms(frames: Sequence[bytes]) -> list[int]:
    return [decode_peer_frame(one).messages[0].term for one in frames]


def test_a_cut_loses_everything_in_its_direction_and_nothing_else() -> None:
    world = World(rule("out", drop=1))
    one = frame(heartbeat())
    coming = frame(ack(), source=PEER, target=HERE)

    assert world.send(one) == []
    assert world.send(one, bulk=True) == []
    assert world.send(one, OTHER) == [one]
    assert world.faults.incoming(coming) == [coming]
    assert world.faults.counts == {"lost": 2}


def test_incoming_rule_matches_any_incarnation_of_the_sender() -> None:
    world = World(rule("in", drop=1))

    assert world.faults.incoming(frame(ack(), source="n2#7", target=HERE)) == []
    other = frame(ack(), source=OTHER, target=HERE)
    assert world.faults.incoming(other) == [other]
    assert world.send(other) == [other]


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x93\xa1c\x01\x02", b"\x91" * 5_000])
def test_undecodable_frame_is_passed_through(data: bytes) -> None:
    assert World(rule("in", drop=1)).faults.incoming(data) == [data]
    assert World(rule("in", drop=1, types=("PreVote",))).faults.incoming(data) == [data]
    assert World(rule("out", drop=1, types=("PreVote",))).send(data) == [data]


def test_a_drop_by_type_splits_a_frame() -> None:
    world = World(rule(drop=1, types=("AppendEntries",)))
    vote = RequestVote(HERE, PEER, 2, 0, 0)
    handed, answer = ForwardedRequest(1, 1, 5, b"x"), Answer(2, b"y")
    whole = frame(heartbeat(), vote, forwarded=[handed], answers=[answer])

    [left] = world.send(whole)

    assert decode_peer_frame(left) == PeerFrame("c", HERE, PEER, [vote], [handed], [answer])


def test_split_frames_keep_the_sender_fields() -> None:
    world = World(rule(delay_ms=5, types=("AppendEntries",)))
    told: dict[str, Any] = {"version": 2, "time_ms": 1_000, "reply_to": "tcp://127.0.0.1:7501"}
    vote = RequestVote(HERE, PEER, 2, 0, 0)

    parts = [*world.send(frame(heartbeat(), vote, **told)), *world.after(5)]

    assert [decode_peer_frame(part) for part in parts] == [
        PeerFrame("c", HERE, PEER, [vote], **told),
        PeerFrame("c", HERE, PEER, [heartbeat()], **told),
    ]


@pytest.mark.parametrize(
    ("kind", "items"),
    [
        ("ForwardedRequest", {"forwarded": [ForwardedRequest(1, 1, 5, b"x")]}),
        ("Answer", {"answers": [Answer(1, b"x")]}),
        (
            "InstallSnapshot",
            {"chunks": [SnapshotChunk(InstallSnapshot(HERE, PEER, 1, 1, 1), 1, 1, 0, b"x")]},
        ),
        ("InstallSnapshotAck", {"acks": [SnapshotAck(1, 1, 1)]}),
    ],
)
def test_every_frame_item_type_can_be_dropped_by_a_rule(kind: str, items: dict[str, Any]) -> None:
    whole = frame(ack(), **items)

    [left] = World(rule(drop=1, types=(kind,))).send(whole)

    assert left == frame(ack())
    assert World(rule(drop=1, types=("PreVote",))).send(whole) == [whole]


def test_join_frames_are_subject_to_fault_rules() -> None:
    question = JoinRequest("c", "n2", 0, "lot", "tcp://127.0.0.1:7502", "tcp://127.0.0.1:7402")
    answer = JoinAnswer("c", PEER, "n1", "lot", 2, "granted")
    for one in (encode_join_frame(question), encode_join_frame(answer)):
        assert World(rule("in", drop=1)).faults.incoming(one) == []
        assert World(rule("out", drop=1)).send(one, "n2#0") == []
        assert World(rule("in", drop=1, types=("PreVote",))).faults.incoming(one) == [one]
        assert World(FaultRule(peer="n3", direction="in", drop=1)).faults.incoming(one) == [one]
    deaf_to_questions = World(rule("in", drop=1, types=("JoinRequest",)))
    assert deaf_to_questions.faults.incoming(encode_join_frame(question)) == []
    assert deaf_to_questions.faults.incoming(encode_join_frame(answer)) != []


def test_the_first_rule_that_fits_a_message_decides() -> None:
    world = World(
        rule(delay_ms=5, types=("AppendEntries",)),
        rule(drop=1),
    )

    assert world.send(frame(heartbeat(), ack())) == []
    assert world.after(5) == [frame(heartbeat())]


def test_a_delay_keeps_the_order() -> None:
    world = World(rule(delay_ms=20, jitter_ms=15))
    sent = numbered(50)

    for one in sent:
        assert world.send(one) == []
        world.now_ms += 0.5
    arrived = world.after(100)

    assert arrived == sent


def test_a_delay_is_neither_shorter_nor_longer_than_asked() -> None:
    world = World(rule(delay_ms=20))
    [one] = numbered(1)
    world.send(one)

    assert world.faults.next_due_ms == 1_020
    assert world.after(19.9) == []
    assert world.after(0.1) == [one]
    assert world.faults.next_due_ms == float("inf")


def test_loss_is_as_likely_as_asked() -> None:
    world = World(rule(drop=0.3))

    passed = sum(len(world.send(one)) for one in numbered(2_000))

    assert 1_300 < passed < 1_500


def test_reordering_lets_later_frames_overtake_and_loses_none() -> None:
    world = World(rule(reorder=0.3))
    sent = numbered(100)

    arrived = [one for each in sent for one in [*world.send(each), *world.after(1)]]
    arrived += world.after(module.LATE_MS_MAX)

    assert sorted(terms(arrived)) == terms(sent)
    assert terms(arrived) != terms(sent)


def test_a_duplicate_comes_later_and_once() -> None:
    world = World(rule(duplicate=1))
    [one] = numbered(1)

    assert world.send(one) == [one]
    assert world.after(module.LATE_MS_MAX) == [one]
    assert world.after(1_000) == []


def test_bandwidth_rule_limits_bytes_per_second() -> None:
    one = frame(forwarded=[ForwardedRequest(1, 1, 5, bytes(10_000))])
    world = World(rule(bandwidth=len(one) * 10))

    for _ in range(30):
        world.send(one)

    assert len(world.after(1_000)) == 10
    assert len(world.after(1_000)) == 10


def test_snapshots_and_messages_do_not_wait_for_each_other() -> None:
    chunk = SnapshotChunk(InstallSnapshot(PEER, HERE, 1, 1, 1), 1, 1, 0, bytes(100_000))
    slow = {"bandwidth": 100_000}
    world = World(rule("out", **slow), rule("in", **slow))
    bulk = frame(source=PEER, target=HERE, chunks=[chunk])
    small = frame(ack(), source=PEER, target=HERE)

    world.send(bulk, bulk=True)
    world.send(small)
    world.faults.incoming(bulk)
    world.faults.incoming(small)

    assert world.after(100) == [small, small]
    assert world.after(1_100) == [bulk, bulk]


def test_delayed_frames_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HELD_FRAMES_MAX", 5)
    world = World(rule(delay_ms=10))
    for one in numbered(8):
        world.send(one)
    assert terms(world.after(10)) == [1, 2, 3, 4, 5]

    monkeypatch.setattr(module, "HELD_BYTES_MAX", 10)
    world.send(frame(heartbeat()))

    assert world.after(10) == []
    assert world.faults.counts["lost"] == 4


@pytest.mark.parametrize("way_out", ["in time", "cut", "without rules"])
def test_released_frames_free_the_delay_buffer(
    monkeypatch: pytest.MonkeyPatch, way_out: str
) -> None:
    sent = numbered(4)
    monkeypatch.setattr(module, "HELD_BYTES_MAX", sum(map(len, sent)))
    world = World()
    for round_number in range(1, 4):
        world.faults.replace([rule(delay_ms=10)])
        for one in (*sent, sent[0]):
            assert world.send(one) == []
        assert world.faults.counts["lost"] == round_number if way_out != "cut" else True

        if way_out == "in time":
            assert world.after(10) == sent
        else:
            world.faults.replace([rule(drop=1)] if way_out == "cut" else [])
            assert world.after(0) == ([] if way_out == "cut" else sent)
        assert world.faults.next_due_ms == float("inf")

    assert world.faults.counts["lost"] == (3 if way_out != "cut" else 3 * 5)


@pytest.mark.parametrize(
    ("what", "counts"),
    [
        ({"drop": 1}, {"lost": 3}),
        ({"delay_ms": 5}, {"delayed": 3}),
        ({"duplicate": 1}, {"doubled": 3}),
        ({"reorder": 1}, {"reordered": 3, "delayed": 3}),
    ],
)
def test_each_affected_frame_is_counted(what: dict[str, Any], counts: dict[str, int]) -> None:
    world = World(rule(**what))

    for one in numbered(3):
        world.send(one)

    assert world.faults.counts == counts


def test_delayed_frames_on_other_links_stay_on_time_after_a_cut() -> None:
    world = World(
        rule(delay_ms=50, jitter_ms=49, reorder=1),
        FaultRule(peer="n3", direction="out", delay_ms=50, jitter_ms=49, reorder=1),
    )
    for number in range(1, 200):
        assert world.send(frame(heartbeat(number)), PEER if number % 3 else OTHER) == []
    due = sorted((at, number, held.frame) for at, number, held in world.faults._held)
    left = [(at, one) for at, _, one in due if terms([one])[0] % 3]

    world.faults.replace([world.faults.rules[0], FaultRule(peer="n3", direction="out", drop=1)])

    while left:
        assert world.faults.next_due_ms == left[0][0]
        world.now_ms = left[0][0]
        assert world.after(0) == [left.pop(0)[1]]


def test_reapplied_rule_starts_with_an_empty_queue() -> None:
    [one] = numbered(1)
    slow = rule(bandwidth=len(one))
    world = World(slow)
    for _ in range(60):
        world.send(one)
    world.faults.replace([])
    assert world.after(0) == [one] * 60

    world.faults.replace([slow])
    world.send(one)

    assert world.after(999) == []
    assert world.after(1) == [one]


def test_cut_also_drops_delayed_frames() -> None:
    world = World(rule(delay_ms=10), FaultRule(peer="n3", direction="out", delay_ms=10))
    there = frame(heartbeat(), target=OTHER)
    world.send(frame(heartbeat()))
    world.send(there, OTHER)

    world.faults.replace([rule(drop=1)])

    assert world.after(10) == [there]


def test_clearing_rules_releases_delayed_frames_in_order() -> None:
    world = World(rule(delay_ms=60_000))
    sent = numbered(20)
    for one in sent:
        world.send(one)
        world.now_ms += 1

    world.faults.replace([])

    assert world.is_active()
    assert world.after(0) == sent
    assert not world.is_active()


def test_injector_is_inactive_without_rules() -> None:
    world = World()

    assert not world.is_active()
    assert world.faults.due() == []
    world.faults.replace([rule(drop=1)])
    assert world.is_active()
    world.faults.replace([])
    assert not world.is_active()


def test_the_same_seed_does_the_same() -> None:
    def course(seed: int) -> list[list[bytes]]:
        world = World(
            rule(drop=0.2, delay_ms=3, jitter_ms=3, duplicate=0.2, reorder=0.2), seed=seed
        )
        return [[*world.send(one), *world.after(1)] for one in numbered(200)]

    assert course(7) == course(7)
    assert course(7) != course(8)


@pytest.mark.parametrize(
    ("rules", "complaint"),
    [
        ({"peer": "n2"}, "Expected `array`"),
        ([{"direction": "in"}], "required field `peer`"),
        ([{"peer": "n2", "direction": "up"}], "Invalid enum value 'up'"),
        ([{"peer": "n2", "direction": "in", "dorp": 1}], "unknown field `dorp`"),
        ([{"peer": "n2", "direction": "in", "drop": 2}], "<= 1.0"),
        ([{"peer": "n2", "direction": "in", "delay_ms": -1}], ">= 0.0"),
        ([{"peer": "n2", "direction": "in", "bandwidth": 0}], ">= 1"),
        (
            [{"peer": "n2", "direction": "in", "types": ["AppendEntrys"]}],
            "did you mean AppendEntries?",
        ),
        ([{"peer": "n2", "direction": "in", "types": ["prevote"]}], "is written PreVote"),
    ],
)
@pytest.mark.parametrize("json", [True, False])
def test_rules_that_are_wrong_are_refused_by_name(rules: Any, complaint: str, json: bool) -> None:  # noqa: FBT001 - a parameter
    encode = msgspec.json.encode if json else msgspec.msgpack.encode

    with pytest.raises(FieldError, match=r"`rules`") as refused:
        rules_of(msgspec.Raw(encode(rules)), json=json)

    assert refused.value.code == "bad_request"
    assert complaint in refused.value.message


@pytest.mark.parametrize("number", [float("nan"), float("inf")])
@pytest.mark.parametrize("field", ["drop", "delay_ms", "reorder"])
def test_invalid_number_in_a_rule_is_refused(field: str, number: float) -> None:
    raw = msgspec.msgpack.encode([{"peer": "n2", "direction": "in", field: number}])

    with pytest.raises(FieldError):
        rules_of(msgspec.Raw(raw), json=False)


def test_number_of_rules_is_limited() -> None:
    raw = msgspec.json.encode([{"peer": "n2", "direction": "in"}] * (RULES_MAX + 1))

    with pytest.raises(FieldError) as refused:
        rules_of(msgspec.Raw(raw), json=True)

    assert refused.value.code == "too_large"


def test_kinds_are_found_in_whichever_case_they_are_written() -> None:
    assert {kind_named(kind.upper()) for kind in KINDS} == set(KINDS)
    assert {"AppendEntries", "ForwardedRequest", "Answer", "InstallSnapshot"} < set(KINDS)


def test_is_cut_is_true_only_for_total_loss_on_the_link() -> None:
    assert World(rule(drop=1.0)).faults.is_cut(PEER)
    assert World(rule("in", drop=1.0)).faults.is_cut(PEER)
    assert not World(rule(drop=0.5)).faults.is_cut(PEER)
    assert not World(rule(drop=1.0, types=("AppendEntries",))).faults.is_cut(PEER)
    assert not World(rule(drop=1.0)).faults.is_cut(OTHER)


REQUEST = [b"client", b"", b"body"]


@pytest.mark.parametrize("incoming", [True, False])
def test_rule_for_clients_applies_to_one_direction_and_not_to_probes(incoming) -> None:
    faults = World(FaultRule(peer=CLIENTS, direction="in" if incoming else "out", drop=1)).faults

    assert not faults.passes_at_once(REQUEST, incoming=incoming)
    assert faults.passes_at_once(REQUEST, incoming=not incoming)
    assert faults.passes_at_once([b"client", PROBE, b"", b"body"], incoming=incoming)
    assert not faults.passes_at_once([b"client", b"", PROBE], incoming=incoming)
    assert faults.outgoing(PEER, b"frame", bulk=False) == [b"frame"]


def test_delayed_messages_of_clients_are_released_when_due_or_healed() -> None:
    world = World(FaultRule(peer=CLIENTS, direction="in", delay_ms=50))
    faults, later = world.faults, [b"client", b"", b"later"]
    assert not faults.passes_at_once(REQUEST, incoming=True)
    world.now_ms += 49
    assert not faults.passes_at_once(later, incoming=True)
    assert (faults.due(), faults.due_of_clients()) == ([], [])

    world.now_ms += 1
    assert (faults.due(), faults.due_of_clients()) == ([], [(True, REQUEST)])

    faults.replace(())
    assert (faults.due(), faults.active) == ([], True)
    assert (faults.due_of_clients(), faults.active) == ([(True, later)], False)


@pytest.mark.parametrize("fault", [{"duplicate": 0.1}, {"reorder": 0.1}, {"types": ["PreVote"]}])
def test_rule_for_clients_is_refused_if_tcp_could_not_cause_it(fault: dict[str, Any]) -> None:
    rules = msgspec.json.encode([{"peer": CLIENTS, "direction": "in", **fault}])

    with pytest.raises(FieldError, match="the connections of clients"):
        rules_of(msgspec.Raw(rules), json=True)
