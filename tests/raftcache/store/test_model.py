"""The state machine, compared with a model under generated commands."""

from collections.abc import Iterator

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.store import machine as machine_module
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Command,
    Query,
    Range,
    decode_entry,
    encode_commands,
    stamp_of,
)
from raftcache.store.model.records import (
    DELETE,
    EVICT,
    EXPIRE,
    NEVER,
    SET,
    make_record,
    record_digest,
)
from raftcache.store.model.results import BatchResult, Failure, RangeResult, Result

from . import model as model_module
from .model import Model, without_lifetimes
from .strategies import (
    COMMANDS,
    COMMANDS_3,
    ENTRIES,
    ENTRIES_3,
    PLAIN_MUTATIONS,
    QUERIES,
)


@pytest.fixture(autouse=True, scope="module")
def _low_limits() -> Iterator[None]:
    """Lower the limits of a command, so that generated commands reach them."""
    with pytest.MonkeyPatch.context() as patch:
        for module in (machine_module, model_module):
            patch.setattr(module, "EXPIRED_MAX", 2)
            patch.setattr(module, "DELETED_MAX", 3)
        yield


KIND_NAMES = {SET: "set", DELETE: "delete", EXPIRE: "expire", EVICT: "evict"}


def plain(result: Result) -> Result:
    """Remove what the model lacks: messages, and lifetimes in ranges."""
    if isinstance(result, BatchResult):
        return BatchResult([plain(one) for one in result.results])
    if isinstance(result, RangeResult):
        return without_lifetimes(result)
    return msgspec.structs.replace(result, message="") if isinstance(result, Failure) else result


def check_sums(machine: StateMachine, model: Model) -> None:
    """Compare the incrementally updated totals with recomputed ones."""
    shares = 0
    for key, (value, mod_rev, create_rev, key_version) in model.state.items():
        times = model.deadlines.get(key, 0), model.sliding.get(key, 0)
        revisions = mod_rev, create_rev, key_version
        shares += record_digest(key, make_record(value, revisions, *times))
    empty = StateMachine().keyspace
    empty.table.digest_sum = shares % 2**64
    empty.store_rev, empty.time_ms = model.store_rev, model.time_ms
    assert machine.digest() == empty.digest()
    assert machine.key_count == len(model.state)
    machine.prepare_expiry(NEVER)
    assert machine.next_deadline_ms == min(model.deadlines.values(), default=NEVER)
    assert machine.data_bytes == sum(64 + len(k) + len(r[0]) for k, r in model.state.items())


@given(st.lists(ENTRIES | QUERIES, max_size=25))
def test_store_matches_a_dict_model(
    steps: list[tuple[int, list[Command]] | Query],
) -> None:
    machine = StateMachine()
    model = Model()
    for step in steps:
        if not isinstance(step, tuple):
            assert plain(machine.read(step)) == model.do(step)
            continue
        pause_ms, commands = step
        stamp_ms = model.time_ms + pause_ms
        data = encode_commands(commands, stamp_ms)
        results = machine.apply(machine.last_applied + 1, data)
        assert [plain(result) for result in results] == model.apply(commands, stamp_ms)
        assert machine.store_rev == model.store_rev
    check_sums(machine, model)
    for rev in range(model.store_rev + 1):
        everything = Range(b"", None, 100, at_rev=rev)
        assert plain(machine.read(everything)) == model.do(everything)


@given(st.lists(ENTRIES_3 | QUERIES, max_size=20))
def test_version_3_store_matches_a_dict_model(
    steps: list[tuple[int, list[Command]] | Query],
) -> None:
    machine = StateMachine()
    model = Model()
    for step in steps:
        if not isinstance(step, tuple):
            assert plain(machine.read(step)) == model.do(step)
            continue
        pause_ms, commands = step
        stamp_ms = model.time_ms + pause_ms
        data = encode_commands(commands, stamp_ms)
        results = machine.apply(machine.last_applied + 1, data)
        assert [plain(result) for result in results] == model.apply(commands, stamp_ms)
        assert machine.store_rev == model.store_rev
    check_sums(machine, model)
    told: list[dict[bytes, str]] = [{} for _ in model.kinds]
    assert machine.keyspace.oldest_rev == model.oldest
    for change in machine.keyspace.history.changes():
        assert change.key not in told[change.rev], "a key has one change in a revision"
        told[change.rev][change.key] = KIND_NAMES[change.kind]
        assert (change.before and change.before.value) == model.moments[change.rev - 1].get(
            change.key, (None,)
        )[0]
    kept = model.oldest + 1
    assert told == [{}] * kept + model.kinds[kept:]
    for rev in range(model.store_rev + 1):
        everything = Range(b"", None, 100, at_rev=rev)
        assert plain(machine.read(everything)) == model.do(everything)


@given(st.lists(st.lists(PLAIN_MUTATIONS, min_size=1, max_size=4), max_size=10))
def test_entries_without_a_timestamp_match_the_dict_model(entries: list[list[Command]]) -> None:
    machine = StateMachine()
    model = Model()
    for entry in entries:
        results = machine.apply(machine.last_applied + 1, encode_commands(entry))
        assert [plain(result) for result in results] == model.apply(entry, 0)
    check_sums(machine, model)


@given(st.lists(COMMANDS | COMMANDS_3), st.integers(0, 2**62))
def test_commands_round_trip_through_their_encoding(commands: list[Command], stamp_ms: int) -> None:
    data = encode_commands(commands, stamp_ms)

    assert decode_entry(data) == (stamp_ms, commands)
    assert stamp_of(data) == stamp_ms
