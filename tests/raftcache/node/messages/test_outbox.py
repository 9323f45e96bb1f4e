"""The outbox keeps the order of messages, and packs them into as few frames as possible."""

from random import Random

import pytest

from raftcache.node.messages import outbox as module
from raftcache.node.messages.outbox import Outbox
from raftcache.protocol.peer import Answer, ForwardedRequest, decode_peer_frame
from raftcache.raft.messages import TimeoutNow
from tests.support.effort import scaled

FRAME_BYTES = 100


def test_requests_and_answers_are_split_at_the_limit_turn_after_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "FRAME_BYTES_MAX", FRAME_BYTES)
    for seed in range(scaled(20)):
        random, outbox, number = Random(seed), Outbox("c", "n1#1", lambda: 0), 0
        for _ in range(20):
            expected: dict[str, list[list[int]]] = {}
            sizes: dict[str, int] = {}
            for _ in range(random.randrange(20)):
                number += 1
                peer, size = (
                    random.choice(("n2#1", "n3#1")),
                    random.choice((0, 1, 50, 99, 100, 101)),
                )
                frames = expected.setdefault(peer, [[]])
                if sizes.get(peer) and sizes[peer] + size > FRAME_BYTES:
                    frames.append([])
                    sizes[peer] = 0
                sizes[peer] = sizes.get(peer, 0) + size
                frames[-1].append(number)
                if number % 2:
                    outbox.add_forwarded(peer, ForwardedRequest(number, 1, 5, bytes(size)))
                else:
                    outbox.add_answer(peer, Answer(number, bytes(size)))

            found: dict[str, list[list[int]]] = {}
            for one in outbox.take():
                frame = decode_peer_frame(one.frame)
                assert (frame.cluster_id, frame.source, frame.target) == ("c", "n1#1", one.peer)
                assert one.forwarded == [request.number for request in frame.forwarded]
                answers = [answer.number for answer in frame.answers]
                found.setdefault(one.peer, []).append(sorted([*one.forwarded, *answers]))
            assert found == expected
            assert outbox.take() == []


def test_messages_of_raft_share_the_frame_and_do_not_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "FRAME_BYTES_MAX", FRAME_BYTES)
    outbox = Outbox("c", "n1#1", lambda: 0)
    messages = [TimeoutNow("n1#1", "n2#1", term) for term in range(1, 30)]

    outbox.add_messages(list(messages))
    outbox.add_answer("n2#1", Answer(1, bytes(FRAME_BYTES)))

    [one] = outbox.take()
    assert decode_peer_frame(one.frame).messages == messages
