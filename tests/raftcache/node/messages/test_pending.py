"""The tables of pending requests."""

from random import Random
from typing import Any

import pytest

from raftcache.node.messages.pending import (
    TRANSFER_OP,
    ClientOrigin,
    ForwardedRequests,
    Pending,
    RequestGroup,
)
from raftcache.node.retransmissions.writes import ProposedGroup, ProposedTable
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from tests.support.effort import scaled

FRAME = b'{"op": "incr", "key": "hits"}'
REQUEST = decode_request(FRAME, Limits())
TRANSFER = decode_request(b'{"op": "%s"}' % TRANSFER_OP.encode(), Limits())


def _pending(deadline_ms: int = 5_000, request: Any = REQUEST) -> Pending:
    return Pending(ClientOrigin(0, [b"client", b""]), request, FRAME, deadline_ms)


def test_applied_entry_releases_its_pending_proposals() -> None:
    table = ProposedTable()
    pending = _pending()
    table.add(5, ProposedGroup([pending], term=2, size_bytes=100))

    group = table.take(5, 2)

    assert group.slots == [pending]
    assert (len(table), table.bytes, list(table.take_all())) == (0, 0, [])


def test_entry_of_another_term_at_the_same_index_leaves_the_proposal_pending() -> None:
    """A deposed leader can apply its successor's entry before it has answered its own proposals."""
    table = ProposedTable()
    pending = _pending()
    table.add(5, ProposedGroup([pending], term=2, size_bytes=100))

    assert table.take(5, 3) is None

    assert list(table.take_all()) == [pending]
    assert table.bytes == 0


def ids(requests: Any) -> list[int]:
    """Return the identities of requests, which may compare equal."""
    return sorted(id(one) for one in requests if one is not None)


class Requests:
    """Creates requests, and keeps them alive so that their ids stay unique."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.made: list[Pending] = []
        self.now_ms = 0

    def new(self) -> Pending:
        request = self.random.choice((REQUEST, REQUEST, TRANSFER))
        self.made.append(_pending(self.now_ms + self.random.choice((0, 1, 5, 20, 2_000)), request))
        return self.made[-1]

    def pass_time(self) -> int:
        self.now_ms += self.random.choice((0, 1, 1, 4, 1_500))
        return self.now_ms


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_forwarded_requests_expire_exactly_at_their_deadline(seed: int) -> None:
    requests, table = Requests(seed), ForwardedRequests(100)
    random = requests.random
    model: dict[int, tuple[Pending, str, int]] = {}
    numbers = []
    for _ in range(400):
        do = random.random()
        if do < 0.5:
            pending, leader, term = requests.new(), random.choice("ab"), random.randint(1, 2)
            numbers.append(table.add(pending, leader, term))
            model[numbers[-1]] = (pending, leader, term)
        elif do < 0.7 and numbers:
            number = random.choice(numbers[-9:])
            assert table.take(number) is model.pop(number, (None,))[0]
        elif do < 0.96:
            now_ms = requests.pass_time()
            over = [number for number, one in model.items() if one[0].deadline_ms <= now_ms]
            assert ids(table.take_expired(now_ms)) == ids(model.pop(one)[0] for one in over)
        elif do < 0.99:
            leader, term = random.choice("ab"), random.randint(1, 2)
            others = [
                number
                for number, (pending, *where) in model.items()
                if where != [leader, term] and pending.request is not TRANSFER
            ]
            found = table.take_other_than(leader, term)
            assert ids(found) == ids(model.pop(number)[0] for number in others)
        else:
            assert ids(table.take_all()) == ids(one for one, _, _ in model.values())
            model.clear()
        assert len(table) == len(model)

    assert numbers == list(range(101, 101 + len(numbers))), "no number is used twice"


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_requests_whose_entries_are_in_the_log_are_counted_exactly(seed: int) -> None:
    requests, table = Requests(seed), ProposedTable()
    random = requests.random
    model: dict[int, tuple[int, int, list[Pending | None]]] = {}
    for index in range(1, 400):
        do = random.random()
        if do < 0.5:
            slots = [requests.new() if random.random() < 0.8 else None for _ in range(3)]
            term, size = random.randint(1, 2), random.randint(1, 99)
            table.add(index, ProposedGroup(list(slots), term, size))
            model[index] = (term, size, slots)
        elif do < 0.75 and model:
            applied, term = random.choice(list(model)), random.randint(1, 2)
            group = table.take(applied, term)
            if model[applied][0] == term:
                assert list(map(id, group.slots)) == list(map(id, model.pop(applied)[2]))
            else:
                assert group is None
        elif do < 0.98:
            now_ms = requests.pass_time()
            over = []
            for _, _, slots in model.values():
                for position, one in enumerate(slots):
                    if one is not None and one.deadline_ms <= now_ms:
                        over.append(one)
                        slots[position] = None
            assert ids(table.take_expired(now_ms)) == ids(over)
        else:
            left = [one for _, _, slots in model.values() for one in slots]
            assert ids(table.take_all()) == ids(left)
            model.clear()
        assert len(table) == len(model)
        assert table.bytes == sum(size for _, size, _ in model.values())
        assert table.request_count == len(
            ids(one for _, _, slots in model.values() for one in slots)
        )


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_requests_of_a_group_expire_one_after_the_other(seed: int) -> None:
    requests = Requests(seed)
    left = [requests.new() for _ in range(10)]
    group = RequestGroup(list(left), term=3)
    for _ in range(40):
        now_ms = requests.pass_time()

        assert ids(group.take_expired(now_ms)) == ids(
            one for one in left if one.deadline_ms <= now_ms
        )

        left = [one for one in left if one.deadline_ms > now_ms]
        assert ids(group.requests) == ids(left)
    assert left == []
