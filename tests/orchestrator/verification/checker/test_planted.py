"""Histories of a simulated store, with and without a planted fault.

Not every fault shows in the answers, so the tests use a simple sufficient condition for that.
"""

import msgspec
import pytest
from hypothesis import HealthCheck, assume, given, settings
from hypothesis import strategies as st

from orchestrator.verification.checker.explain import explain, shrink
from orchestrator.verification.checker.history import Operation, number
from orchestrator.verification.checker.linearizability import Verdict, check

from .simulated import FaultyStore, Load, Recording, record

SEEDS = st.integers(0, 2**32)
# Examples in which no answer shows the fault are discarded.
PLANTED = settings(suppress_health_check=[HealthCheck.filter_too_much, HealthCheck.too_slow])
LOADS = st.builds(
    Load,
    clients=st.integers(1, 12),
    keys=st.integers(1, 4),
    operations=st.integers(1, 150),
    mix=st.sampled_from(
        [
            (("get", 5.0), ("set", 3.0), ("cas", 1.0), ("delete", 0.5)),
            (("get", 3.0), ("set", 1.0), ("cas", 3.0), ("delete", 2.0)),
            (("get", 2.0), ("incr", 3.0)),
            (("get", 3.0), ("set", 1.0), ("incr", 3.0), ("cas", 1.0), ("delete", 1.0)),
        ]
    ),
    unknown=st.sampled_from([0.0, 0.01, 0.1, 0.4]),
    values=st.sampled_from([0, 0, 1, 3]),
    revisions=st.booleans(),
)


@given(load=LOADS, seed=SEEDS)
def test_history_of_a_correct_store_is_valid(load: Load, seed: int) -> None:
    assert check(record(load, seed)).verdict is Verdict.VALID


def _later_known(history: list[Operation], affected: Operation) -> bool:
    """Whether a revision above the one that was read had been answered before it was asked for."""
    read = _recorded(history, affected)
    return any(
        o.key == read.key
        and o.observes
        and (o.result.mod_rev or 0) > (read.result.mod_rev or 0)
        and (o.return_ns or 0) < read.call_ns
        for o in history
    )


def _older_seen(history: list[Operation], affected: Operation) -> bool:
    """Whether a read after the write's answer returned an older revision."""
    write = _recorded(history, affected)
    return write.outcome == "ok" and any(
        o.key == write.key
        and o.op == "get"
        and o.outcome == "ok"
        and 0 < (o.result.mod_rev or 0) < (write.result.mod_rev or 0)
        and o.call_ns > (write.return_ns or 0)
        for o in history
    )


def _too_high(history: list[Operation], affected: Operation) -> bool:
    """Whether the key was seen above the number of increments that can have been made."""
    of_key = [o for o in history if o.key == affected.key]
    seen = max((number(o.result.value) or 0 for o in of_key if o.outcome == "ok"), default=0)
    return seen > sum(o.op == "incr" and o.mutates for o in of_key)


def _recorded(history: list[Operation], affected: Operation) -> Operation:
    return next(o for o in history if o.client == affected.client and o.call_ns == affected.call_ns)


NOTICED = {"stale read": _later_known, "lost write": _older_seen, "double incr": _too_high}
MIXES = {"double incr": (("get", 2.0), ("incr", 3.0))}


@pytest.mark.parametrize("fault", NOTICED)
@given(seed=SEEDS, nth=st.integers(1, 60), unknown=st.sampled_from([0.0, 0.1]))
@PLANTED
def test_a_planted_fault_is_found(fault: str, seed: int, nth: int, unknown: float) -> None:
    store = FaultyStore(fault, nth)
    load = Load(operations=90, unknown=unknown, mix=MIXES.get(fault, Load().mix))
    history = Recording(load, seed, store).run()
    assume(store.affected is not None and NOTICED[fault](history, store.affected))

    assert check(history).verdict is Verdict.INVALID


@pytest.mark.parametrize("fault", NOTICED)
def test_planted_fault_in_a_long_history_shrinks_to_three_operations(fault: str) -> None:
    counting = fault == "double incr"
    mix = MIXES.get(fault, Load().mix)
    # Any unknown increment could be the second one.
    load = Load(clients=16, keys=8, operations=4000, unknown=0 if counting else 0.01, mix=mix)
    for seed in range(20):
        store = FaultyStore(fault, 3000)
        history = Recording(load, seed, store).run()
        if store.affected is not None and NOTICED[fault](history, store.affected):
            break

    checked = check(history)

    assert checked.verdict is Verdict.INVALID
    [invalid] = checked.faults
    contradiction = shrink(invalid.operations, invalid.stuck_ns)
    assert contradiction.minimal
    assert len(contradiction.operations) <= 3
    assert " although " in explain(contradiction, invalid.operations, 0)


def test_without_revisions_a_stale_read_is_found_too() -> None:
    store = FaultyStore("stale read", 300)
    history = Recording(Load(operations=400, clients=6), 3, store).run()
    assert store.affected is not None
    assert _later_known(history, store.affected)
    plain = [
        msgspec.structs.replace(o, result=msgspec.structs.replace(o.result, mod_rev=None))
        for o in history
        if o.args.if_mod_rev is None
    ]

    assert check(history).verdict is Verdict.INVALID
    assert check(plain).verdict is Verdict.INVALID
