"""The map behind the keyspace behaves like a dict, but is never copied as a whole."""

from random import Random
from statistics import quantiles

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.store.state.containers import ShardedDict

KEYS = st.binary(min_size=1, max_size=2)


def sizes_of(buckets):
    return list({id(each): len(each) for each in buckets.dicts}.values())


@given(st.lists(st.tuples(KEYS, st.none() | st.integers())))
def test_sharded_dict_matches_a_dict_model(changes: list[tuple[bytes, int | None]]) -> None:
    buckets: ShardedDict[int] = ShardedDict()
    model: dict[bytes, int] = {}

    for key, number in changes:
        if number is not None:
            buckets[key] = model[key] = number
        elif key in model:
            del buckets[key], model[key]

    assert {key: buckets.get(key) for key in model} == model
    assert all(key in buckets and buckets[key] == number for key, number in model.items())
    assert all(
        key not in buckets and buckets.get(key) is None for key, _ in changes if key not in model
    )


def test_keys_that_differ_only_in_a_number_are_spread_evenly() -> None:
    buckets: ShardedDict[int] = ShardedDict()

    for number in range(64_000):
        buckets[b"user:%08d:name" % number] = number

    sizes = sizes_of(buckets)
    assert sum(sizes) == 64_000
    assert max(sizes) < 2 * 64_000 / len(sizes)


@pytest.mark.slow
def test_dicts_with_random_keys_do_not_all_grow_at_the_same_time() -> None:
    buckets: ShardedDict[int] = ShardedDict()
    random = Random(0)

    for number in range(300_000):
        buckets[random.randbytes(8)] = number

    lower, _, upper = quantiles(sizes_of(buckets))
    assert upper > 1.25 * lower


def test_no_bucket_gets_most_of_the_keys_that_end_in_a_binary_number() -> None:
    buckets: ShardedDict[int] = ShardedDict()

    for number in range(300_000):
        buckets[number.to_bytes(8, "big")] = number

    assert max(len(each) for each in buckets.dicts) == 2**16


def test_buckets_are_freed_incrementally() -> None:
    buckets: ShardedDict[int] = ShardedDict()
    for number in range(1_000):
        buckets[b"%d" % number] = number

    steps = 0
    while not buckets.free(100):
        steps += 1
        assert sum(sizes_of(buckets)) == 1_000 - 100 * steps

    assert steps in {9, 10}
