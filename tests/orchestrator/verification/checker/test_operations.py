"""Right and wrong answers for each operation, and histories of the product's state machine."""

import random

import msgspec
import pytest

from orchestrator.verification.chaos.load.edits import draw_edit, result_of_reply
from orchestrator.verification.chaos.scenario import EDITS
from orchestrator.verification.checker import marks
from orchestrator.verification.checker.check import judge
from orchestrator.verification.checker.history import Compare, Fence, Header, History, Part, Result
from orchestrator.verification.checker.linearizability import Verdict, check
from orchestrator.verification.generator import arguments_of
from raftcache.protocol.replies import ReplyHeader, encode_reply
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import encode_commands
from tests.support.effort import scaled

from .builders import op
from .simulated import MILLISECOND, Load, Recording


def do(words, **fields):
    return op("c", words, 0, 0, **fields)


def copy(**fields):
    return do("copy", **{"target": "t", "found": True, "copied": True, **fields})


def group(*done, mark=None, succeeded=True, **fields):
    parts = tuple(Part(op=one.op, key=one.key, args=one.args) for one in done)
    results = tuple(msgspec.structs.replace(one.result, error=one.error) for one in done)
    compare = () if mark is None else (Compare(key="k", field="mark", to=mark),)
    answer = {} if fields.get("unknown") else {"succeeded": succeeded, "results": results}
    return do("group", key="", compare=compare, then=parts, **answer, **fields)


def txn(field, cmp, to, *, held=True):
    compare = (Compare(key="k", field=field, cmp=cmp, to=to),)
    return do("txn", key="", compare=compare, succeeded=held)


def counted(start, end, count):
    compare = (Compare(key=start, end=end, field="count", to=count),)
    return do("group", key="", compare=compare, succeeded=True)


def delete_range(**bounds):
    return do("delete_range", key="", **bounds)


LOCK = do("set me", key="lock", rev=5, created=True)
SET, OTHER, MARK = do("set 7"), do("set 8", key="t"), do("mark", mark=1)
NEW_TTL = do("set_deadline", ttl_ms=99, changed=True)
FLOAT_REFUSED = do("incr_float 1", error="wrong_type")
CASES = [
    # What happened before, a right answer, and a wrong one. Operations are 2 ms apart.
    ([do("set 7", ttl_ms=4)], do("get -"), do("get 8")),
    ([do("set 7", ttl_ms=5)], do("get 7"), do("get -")),
    ([do("set 7", ttl_ms=20, sliding=True), *[do("get 7")] * 7], do("get -"), do("get 8")),
    ([do("set 7", ttl_ms=0)], do("get -"), do("get 8")),
    ([do("set ")], do("get "), do("get -")),
    ([do("set ")], do("delete", if_value="", deleted=True), do("delete", prev=None)),
    ([SET], do("delete", if_value="7"), do("delete", if_value="")),
    ([SET, delete_range(start="k", end="l")], do("get -"), do("get 7")),
    ([SET, delete_range(start="a", end="k")], do("get 7"), do("get -")),
    ([SET, delete_range(prefix="")], do("get -"), do("get 7")),
    ([SET], delete_range(prefix="k", count=1), delete_range(prefix="k", count=0)),
    ([do("set 7", rev=3)], txn("mod_rev", "<", 4), txn("mod_rev", "<", 3)),
    ([do("set 7", rev=3)], txn("mod_rev", ">", 3, held=False), txn("mod_rev", ">", 2, held=False)),
    ([SET], counted("a", "k", 0), counted("a", "l", 0)),
    ([SET, OTHER, do("delete", key="t")], counted("k", "u", 1), counted("k", "u", 2)),
    ([SET], txn("value", "<", "8"), txn("value", "<", "6")),
    ([], txn("value", "!=", "7", held=False), txn("value", "!=", "7")),
    (
        [LOCK],
        do("set 7", fence=Fence("lock", 5), rev=6),
        do("set 7", fence=Fence("lock", 6), rev=6),
    ),
    (
        [LOCK],
        do("set 7", fence=Fence("lock", 5), rev=6),
        do("set 7", fence=Fence("lock", 4), rev=6),
    ),
    ([do("set 7", rev=2)], do("set 8", key="t", rev=3), do("set 8", key="t", rev=2)),
    ([do("set 7", rev=2)], do("set 8", key="t", rev=3), do("set 8", key="t", rev=1)),
    ([SET], do("append 1", size=2), do("append 1", size=3)),
    ([SET, do("append 1", size=2)], do("incr 72"), do("incr 8")),
    ([do("append x", offset=1, size=2)], do("get \0x"), do("get x")),
    ([do("set abc"), do("append x", offset=0, size=3)], do("get xbc"), do("get x")),
    ([do("append", size=0)], do("get "), do("get -")),
    ([do("append", offset=0, size=0)], do("get -"), do("get ")),
    ([SET, do("append 1", unknown=True), do("get 71")], do("get 71"), do("get 7")),
    ([SET, do("append 1", error="too_large")], do("get 7"), do("get 71")),
    ([SET], do("incr_float 0.1", value="7.1"), do("incr_float 0.1", value="7.2")),
    ([do("incr_float 0.5", value="0.5", rev=2)], do("get 0.5", rev=2), do("get 0.5", rev=1)),
    ([do("set x")], FLOAT_REFUSED, do("incr_float 1", value="1")),
    ([SET], do("incr_float x", error="wrong_type"), FLOAT_REFUSED),
    ([do("set 0x10")], do("incr_float 1", value="17"), do("incr_float 1", value="x")),
    ([], copy(found=False, copied=False), copy()),
    ([SET, OTHER], copy(), copy(copied=False)),
    ([SET], copy(replace=False), copy(replace=False, copied=False)),
    ([SET, OTHER], copy(replace=False, copied=False), copy(replace=False)),
    ([SET, OTHER, copy()], do("get 7", key="t"), do("get 8", key="t")),
    ([SET, copy()], do("get 7"), do("get -")),
    ([SET, copy(move=True)], do("get -"), do("get 7")),
    ([SET, copy(target="k", move=True)], do("get 7"), do("get -")),
    ([SET, copy()], do("delete", key="t", deleted=True), do("get -", key="t")),
    ([do("set 7", ttl_ms=9), copy()], do("get -", key="t"), do("get 8", key="t")),
    ([SET, do("set 8", key="t", unknown=True), copy()], do("get 8", key="t"), do("get -", key="t")),
    (
        [SET, copy(), do("delete", key="t", if_value="7", unknown=True)],
        do("get -", key="t"),
        do("get -"),
    ),
    ([do("set 9"), do("incr", unknown=True)], do("append x", size=3), do("append x", size=4)),
    ([], group(do("set 1", rev=1), do("set 2", if_rev=1, rev=2)), group(do("set 2", if_rev=1))),
    ([], do("set_deadline", changed=False), NEW_TTL),
    ([SET], do("set_deadline", if_ttl=True, changed=False), do("set_deadline", changed=False)),
    ([SET, do("set_deadline", ttl_ms=0, changed=True)], do("get -"), do("get 7")),
    ([SET, NEW_TTL], do("get 7"), do("get -")),
    ([SET, do("set_deadline", ttl_ms=1, only="later", changed=False)], do("get 7"), do("get -")),
    ([SET, do("set_deadline", ttl_ms=1, changed=True)], do("get -"), do("get 8")),
    ([], group(SET, do("get 7")), group(SET, do("get -"))),
    ([group(do("set x"), do("incr", error="wrong_type"))], do("get x"), do("get -")),
    ([group(do("set 1", rev=1), do("incr 2", rev=2))], do("get 2", rev=2), do("get 1", rev=1)),
    ([group(group(SET), copy())], do("get 7", key="t"), do("get 8", key="t")),
    ([group(do("set x"), do("incr"), unknown=True)], do("get x"), do("get y")),
    ([MARK, do("get -")], MARK, do("mark", mark=2)),
    ([MARK], do("mark", key="t", mark=2), do("mark", key="t", mark=1)),
    ([MARK, SET], do("mark", mark=2), MARK),
    ([MARK, OTHER], group(SET, mark=1), group(mark=1, succeeded=False)),
    ([MARK, do("set 7", unknown=True)], group(mark=1, succeeded=False), do("get 8")),
    ([SET, MARK, NEW_TTL], group(mark=1, succeeded=False), group(mark=1)),
    ([SET, MARK, copy(move=True)], group(mark=1, succeeded=False), group(mark=1)),
]


def one_after_another(*operations):
    return tuple(
        msgspec.structs.replace(one, call_ns=n * 2 * MILLISECOND, return_ns=n * 2 * MILLISECOND + 1)
        for n, one in enumerate(operations)
    )


@pytest.mark.parametrize(("before", "right", "wrong"), CASES)
def test_only_the_right_answer_is_accepted(before, right, wrong):
    accepted = judge(History(Header(), one_after_another(*before, right)))
    refused = judge(History(Header(), one_after_another(*before, wrong)))

    assert (accepted.verdict, accepted.summary.writes.lost) == (Verdict.VALID, 0)
    assert refused.verdict is Verdict.INVALID
    assert refused.violations


@pytest.mark.parametrize(("revision", "breaches"), [(1, 0), (3, 1), (5, 0)])
def test_no_write_comes_between_those_of_a_group(revision, breaches):
    both = group(do("set 1", rev=2), do("set 2", key="t", rev=4))

    assert len(check([both, do("set x", key="u", rev=revision)]).breaches) == breaches


def test_a_mark_is_not_lost_if_something_else_explains_the_answer(monkeypatch):
    both = (Compare(key="k", field="mark", to=1), Compare(key="t", field="exists", to=True))
    refused = do("group", key="", compare=both, succeeded=False)
    replaced = one_after_another(MARK, do("mark", key="t", mark=2), do("mark", mark=3))

    assert not check(one_after_another(MARK, refused)).breaches
    for kept, verdict in ((2, Verdict.INVALID), (1, Verdict.VALID)):
        monkeypatch.setattr(marks, "WATCH_TOKENS_MAX", kept)
        assert check(replaced).verdict is verdict


class ProductRecording(Recording):
    """Sends the edits of a chaos load to the state machine of the product."""

    def __init__(self, load, seed):
        super().__init__(load, seed)
        self.machine, self.requests, self.marks = StateMachine(), {}, {}

    def draw(self):
        kind = self.random.choice(("get", "get", "set", "delete", *EDITS))
        fields = draw_edit(self.random, kind, *self.random.choices("abc", k=2), self.marks)
        fields |= {"ttl_ms": fields["ttl_ms"] // 100} if fields.get("ttl_ms") else {}
        args = arguments_of(fields)
        self.requests[id(args)] = {"op": "group", "do": [{"op": kind, **fields}]}
        return kind, fields.get("key", ""), args

    def apply(self, now, operation, **_):
        frame = msgspec.msgpack.encode(self.requests[id(operation.args)])
        request, machine = decode_request(frame, Limits()), self.machine
        entry = encode_commands([request.command or request.query], now // MILLISECOND)
        [answer] = machine.apply(machine.last_applied + 1, entry)
        reply = msgspec.msgpack.decode(encode_reply(request, ReplyHeader("n", 1, None, 0), answer))
        [result] = result_of_reply(reply).results
        if result.mark is not None:
            self.marks = {operation.key: result.mark}
        return result.error, Result() if result.error else result


@pytest.mark.parametrize("unknown", [0, 0.03, 0.2])
def test_histories_of_the_product_are_valid(unknown):
    for seed in range(scaled(50)):
        load = Load(clients=random.Random(seed).randint(1, 5), operations=80, unknown=unknown)

        checked = check(ProductRecording(load, seed).run())

        assert checked.verdict is Verdict.VALID, (seed, checked.breaches)
